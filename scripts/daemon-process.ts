/**
 * Runs real daemons for tests, benchmarks and the quickstart. Each is a separate `./skein daemon`
 * process with its own data directory, address and socket.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { errorText } from '../src/base/errors.ts'
import { closeSync, mkdirSync, openSync, readFileSync } from 'node:fs'
import { request } from 'node:http'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'

/** Root of the repository. */
export const ROOT = resolve(import.meta.dirname, '..')

/** The binary under test. */
export const SKEIN = process.env['SKEIN_TEST_PROGRAM'] ?? join(ROOT, 'skein')

/** Slowdown factor of this machine. Everything takes longer under emulation. */
export const SLOWDOWN_FACTOR = Number(process.env['SKEIN_TEST_PATIENCE'] ?? 1)
/**
 * Timeouts are generous, because a busy machine is several times slower and only a failing test
 * waits for the full timeout.
 */
const TIMEOUT_FACTOR = Math.max(3, SLOWDOWN_FACTOR)
const START_TIMEOUT_MS = 120_000
const COMMAND_TIMEOUT_MS = 60_000
const PING_INTERVAL_MS = 50
const PROBE_INTERVAL_MS = 50
const RESTART_DELAY_MS = 100

/** The command that runs a daemon. */
export interface Program {
  readonly command: readonly string[]
  /** Flags in addition to those for the data directory, socket, address and hostname. */
  readonly flags: readonly string[]
  /** If set, a daemon that exits is started again, unless `kill` stopped it. */
  readonly beforeRestart?: (status: number | NodeJS.Signals) => void
}

/** `--isolation copy` lets tests and the quickstart run even where mounts are not permitted. */
const THIS_RELEASE: Program = { command: [SKEIN], flags: ['--isolation', 'copy'] }

/**
 * Sends requests for outside registries to a proxy that does not exist, so that even an explicit
 * pull fails immediately. Loopback addresses and the networks of simulated hosts stay reachable.
 */
const NO_OUTSIDE_REGISTRIES = {
  HTTPS_PROXY: 'http://127.0.0.1:1',
  NO_PROXY: '10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,198.51.100.0/24,fd00::/8',
}

export interface DaemonOptions {
  readonly name: string
  readonly directory: string
  /** `host:port` */
  readonly listenAddress: string
  /** Prefix for the command, such as `['ip', 'netns', 'exec', 'a']`. */
  readonly wrapper?: readonly string[]
  readonly env?: Readonly<Record<string, string>>
  /** Whether the daemon can contact outside registries. Tests must not set this. */
  readonly allowsOutsideRegistries?: boolean
  /** Default: `<directory>/<name>`. */
  readonly dataDirectory?: string
  /** Default: this release. */
  readonly program?: Program
}

export class Daemon {
  readonly options: DaemonOptions
  #program: Program
  readonly socket: string
  readonly dataDirectory: string
  #child: ChildProcess | undefined

  constructor(options: DaemonOptions) {
    this.options = options
    this.#program = options.program ?? THIS_RELEASE
    this.dataDirectory = options.dataDirectory ?? join(options.directory, options.name)
    this.socket = join(this.dataDirectory, 'skein.sock')
  }

  get host(): string {
    return this.options.listenAddress.slice(0, this.options.listenAddress.lastIndexOf(':'))
  }

  get pid(): number {
    const pid = this.#child?.pid
    if (pid === undefined) throw new Error(`daemon ${this.options.name}: not running`)
    return pid
  }

  get running(): boolean {
    return this.#child !== undefined && exitStatus(this.#child) === null && !this.#child.killed
  }

  get logPath(): string {
    return join(this.options.directory, `${this.options.name}.log`)
  }

  /**
   * Starts the process and waits until its API responds.
   * @throws if the process exits first
   */
  async start(): Promise<void> {
    mkdirSync(this.dataDirectory, { recursive: true })
    await this.#waitUntilReady(this.#spawn())
  }

  #spawn(): ChildProcess {
    const { command, flags, beforeRestart } = this.#program
    const arguments_ = [
      ...['daemon', '--data-dir', this.dataDirectory, '--socket', this.socket],
      ...['--listen-addr', this.options.listenAddress, '--hostname', this.options.name],
      ...flags,
    ]
    const argv = [...(this.options.wrapper ?? []), ...command, ...arguments_]
    const [file = '', ...args] = argv
    const log = openSync(this.logPath, 'a')
    // Disable the registry by default, or all daemons on this machine would compete for its
    // address. Run offline so that a missing image is never looked up on Docker Hub. These are
    // variables because earlier releases would reject the flags.
    const defaults = { SKEIN_REGISTRY_LISTEN: 'off', SKEIN_OFFLINE: 'true' }
    const proxy = this.options.allowsOutsideRegistries === true ? {} : NO_OUTSIDE_REGISTRIES
    const env = { ...defaults, ...process.env, ...proxy, ...this.options.env }
    const child = spawn(file, args, {
      stdio: ['ignore', log, log],
      detached: true,
      env,
    })
    this.#child = child
    closeSync(log)
    child.once('exit', () => {
      if (beforeRestart === undefined || this.#child !== child) return
      beforeRestart(exitStatus(child) ?? 0)
      setTimeout(() => this.#child === child && this.#spawn(), RESTART_DELAY_MS)
    })
    return child
  }

  /**
   * Stops the daemon gracefully and starts it again on the same data, optionally with another
   * program.
   */
  async restart(program: Program = this.#program): Promise<void> {
    await this.kill('SIGTERM')
    this.#program = program
    await this.start()
  }

  /** Restarts the daemon with the release in this checkout, as a package upgrade would. */
  upgrade(): Promise<void> {
    return this.restart(THIS_RELEASE)
  }

  /** Sends `signal` and waits for the process to exit. */
  async kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    const child = this.#child
    this.#child = undefined
    if (child === undefined || exitStatus(child) !== null) return
    const exited = new Promise((done) => child.once('exit', done))
    child.kill(signal)
    await exited
  }

  /** Sends a signal without waiting, e.g. SIGSTOP. */
  signal(signal: NodeJS.Signals): void {
    process.kill(this.pid, signal)
  }

  /** Returns the contents of the daemon's log file. */
  log(): string {
    return readFileSync(this.logPath, 'utf8')
  }

  async #waitUntilReady(child: ChildProcess): Promise<void> {
    const deadline = Date.now() + START_TIMEOUT_MS * TIMEOUT_FACTOR
    while (Date.now() < deadline) {
      const status = exitStatus(child)
      if (status !== null && this.#program.beforeRestart === undefined) {
        throw new Error(
          `daemon ${this.options.name}: exited during startup (${status}):\n${this.log()}`,
        )
      }
      if (await this.#ping()) return
      await sleep(PING_INTERVAL_MS * SLOWDOWN_FACTOR)
    }
    throw new Error(
      `daemon ${this.options.name}: no response after ${START_TIMEOUT_MS * TIMEOUT_FACTOR} ms:\n${this.log()}`,
    )
  }

  #ping(): Promise<boolean> {
    return new Promise((done) => {
      const ping = request({ socketPath: this.socket, path: '/_ping' }, (response) => {
        response.resume()
        done(response.statusCode === 200)
      })
      ping.on('error', () => done(false))
      ping.end()
    })
  }
}

/** Returns the exit code or the terminating signal, or null while the process is running. */
function exitStatus({ exitCode, signalCode }: ChildProcess): number | NodeJS.Signals | null {
  return exitCode ?? signalCode
}

export interface CommandResult {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

/** Runs a command to completion and collects its output. */
export function run(
  command: string,
  arguments_: readonly string[],
  options: {
    readonly env?: Readonly<Record<string, string>>
    readonly timeoutMs?: number
    /** Sends SIGKILL when it aborts. */
    readonly kill?: AbortSignal | undefined
  } = {},
): Promise<CommandResult> {
  return new Promise((done, fail) => {
    const child = spawn(command, arguments_, {
      env: { ...process.env, ...options.env },
      stdio: ['ignore', 'pipe', 'pipe'],
      timeout: (options.timeoutMs ?? COMMAND_TIMEOUT_MS) * TIMEOUT_FACTOR,
    })
    options.kill?.addEventListener('abort', () => child.kill('SIGKILL'))
    const output = { stdout: '', stderr: '' }
    child.stdout.on('data', (chunk: Buffer) => (output.stdout += chunk.toString()))
    child.stderr.on('data', (chunk: Buffer) => (output.stderr += chunk.toString()))
    child.once('error', fail)
    child.once('close', (code, signal) => {
      done({ code: code ?? (signal === null ? 1 : 128), ...output })
    })
  })
}

/** Runs `./skein ARGUMENTS` against a daemon. */
export function skein(daemon: Daemon, ...arguments_: readonly string[]): Promise<CommandResult> {
  return run(SKEIN, arguments_, { env: { SKEIN_HOST: `unix://${daemon.socket}` } })
}

/** Like {@link skein}, but returns the trimmed standard output and throws on a non-zero exit. */
export async function skeinOk(daemon: Daemon, ...arguments_: readonly string[]): Promise<string> {
  const result = await skein(daemon, ...arguments_)
  if (result.code !== 0) {
    const description = `skein ${arguments_.join(' ')}: exit ${result.code}`
    throw new Error(`${description}\n${result.stdout}${result.stderr}`)
  }
  return result.stdout.trim()
}

/** Polls `probe` until it returns something other than undefined or false. */
export async function until<T>(
  description: string,
  probe: () => Promise<T | undefined | false>,
  timeoutMs = 30_000,
): Promise<T> {
  const deadline = Date.now() + timeoutMs * TIMEOUT_FACTOR
  let failure: unknown
  while (Date.now() < deadline) {
    try {
      const value = await probe()
      if (value !== undefined && value !== false) return value
    } catch (error) {
      failure = error
    }
    await sleep(PROBE_INTERVAL_MS * SLOWDOWN_FACTOR)
  }
  const last = failure === undefined ? '' : `; last: ${errorText(failure)}`
  throw new Error(
    `timed out after ${timeoutMs * TIMEOUT_FACTOR} ms waiting for: ${description}${last}`,
    {
      cause: failure,
    },
  )
}

/**
 * Sends an API request and returns the parsed JSON response, or undefined if it has no body.
 * @throws if the status is 400 or above
 */
export function api(
  socketPath: string,
  method: string,
  path: string,
  body?: unknown,
): Promise<unknown> {
  return new Promise((done, fail) => {
    const text = body === undefined ? undefined : JSON.stringify(body)
    const headers = text === undefined ? {} : { 'content-type': 'application/json' }
    const call = request({ socketPath, method, path, headers }, (response) => {
      let responseBody = ''
      response.setEncoding('utf8')
      response.on('data', (chunk: string) => (responseBody += chunk))
      response.on('end', () => {
        const status = response.statusCode ?? 0
        if (status >= 400) fail(new Error(`${method} ${path}: ${status} ${responseBody.trim()}`))
        else done(responseBody === '' ? undefined : (JSON.parse(responseBody) as unknown))
      })
      response.on('error', fail)
    })
    call.on('error', fail)
    call.end(text)
  })
}
