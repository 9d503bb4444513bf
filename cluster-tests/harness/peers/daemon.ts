/**
 * Starts, stops and cleans up after a peer's daemon. It only ever touches processes whose command
 * line contains the peer's own directory.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { openSync, closeSync, readFileSync, rmSync } from 'node:fs'
import { basename, join } from 'node:path'
import { SLOWDOWN_FACTOR } from '../../../scripts/daemon-process.ts'
import { EngineClient, poll } from './engine-client.ts'
import { findProcesses, removeCgroups, unmountBelow } from './process-table.ts'

const START_TIMEOUT_MS = 60_000 * SLOWDOWN_FACTOR
const STOP_TIMEOUT_MS = 60_000
/**
 * Polling interval during startup, and therefore the resolution of startup times. It is much
 * longer on an emulated machine, where each poll is expensive.
 */
const START_POLL_MS = 5 * SLOWDOWN_FACTOR ** 2

interface DaemonCommand {
  readonly file: string
  readonly args: readonly string[]
  readonly env?: Readonly<Record<string, string>>
}

/** A daemon that serves the Engine API on a Unix socket. */
export class Daemon {
  readonly client: EngineClient
  readonly #directory: string
  readonly #command: DaemonCommand
  #child: ChildProcess | undefined
  #startupMs = 0

  constructor(directory: string, socketPath: string, command: DaemonCommand) {
    this.#directory = directory
    this.#command = command
    this.client = new EngineClient(socketPath)
  }

  /** @throws if the daemon has not been started */
  get pid(): number {
    const pid = this.#child?.pid
    if (pid === undefined) throw new Error(`${this.#command.file}: not running`)
    return pid
  }

  /** Duration of the most recent startup. */
  get startupMs(): number {
    return this.#startupMs
  }

  /** @throws if the daemon exits or does not respond; the message includes the tail of its log */
  async start(): Promise<void> {
    const log = openSync(this.#logPath, 'a')
    const startMs = performance.now()
    const child = spawn(this.#command.file, this.#command.args, {
      stdio: ['ignore', log, log],
      env: { ...process.env, ...this.#command.env },
    })
    closeSync(log)
    this.#child = child
    await once(child, 'spawn')
    try {
      const timing = { intervalMs: START_POLL_MS, timeoutMs: START_TIMEOUT_MS }
      await poll('daemon startup', timing, async () => {
        if (hasExited(child)) throw new Error('the daemon exited during startup')
        return (await this.client.ping()) || undefined
      })
    } catch (error) {
      throw new Error(`${this.#command.file}: failed to start:\n${this.#logTail()}`, {
        cause: error,
      })
    }
    this.#startupMs = performance.now() - startMs
  }

  /** Sends SIGTERM, then SIGKILL if the daemon is still running at the deadline. */
  async stop(): Promise<void> {
    const child = this.#child
    this.#child = undefined
    if (child === undefined || hasExited(child)) return
    child.kill('SIGTERM')
    const killTimer = setTimeout(() => child.kill('SIGKILL'), STOP_TIMEOUT_MS)
    await once(child, 'exit')
    clearTimeout(killTimer)
  }

  /** Stops the daemon, then removes its leftover processes, mounts, cgroups and directory. */
  async remove(): Promise<void> {
    await this.stop()
    this.client.close()
    const leftovers = findProcesses(this.#directory)
    for (const { pid } of leftovers) killIfRunning(pid)
    await poll('exit of leftover processes', { intervalMs: 50, timeoutMs: 10_000 }, () =>
      Promise.resolve(findProcesses(this.#directory).length === 0 || undefined),
    )
    unmountBelow(this.#directory)
    removeCgroups(basename(this.#directory))
    rmSync(this.#directory, { recursive: true, force: true, maxRetries: 5, retryDelay: 200 })
  }

  get #logPath(): string {
    return join(this.#directory, 'daemon.log')
  }

  #logTail(): string {
    return readFileSync(this.#logPath, 'utf8').split('\n').slice(-20).join('\n')
  }
}

/** Sends SIGKILL to a process that may already have exited. */
export function killIfRunning(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL')
  } catch (error) {
    if (!(error instanceof Error && 'code' in error && error.code === 'ESRCH')) throw error
  }
}

function hasExited(child: ChildProcess): boolean {
  return child.exitCode !== null || child.signalCode !== null
}
