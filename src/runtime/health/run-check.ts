/**
 * Runs one health check command until it exits or times out.
 *
 * At most `CHECK_OUTPUT_BYTES_MAX` bytes of output are kept. The rest is read and discarded, so
 * that the check never blocks on a full pipe. On timeout or cancellation, the whole process group
 * is killed. Background processes are also killed when the check exits, so that they do not pile
 * up.
 */
import { spawn } from 'node:child_process'
import type { ChildProcess } from 'node:child_process'
import { setImmediate } from 'node:timers/promises'
import type { Clock } from '../../base/clock.ts'
import { errorText } from '../../base/errors.ts'
import type { CheckResult } from '../executor.ts'
import { killGroup, killOrphanedGroup } from '../../host/process-identity.ts'

/** Maximum amount of output kept per check. Docker uses the same limit. */
const CHECK_OUTPUT_BYTES_MAX = 4096

/** How long to wait for the remaining output after the check has exited. */
const DRAIN_MS = 100

/** How long to wait for a killed check to exit before returning its result anyway. */
const KILL_WAIT_MS = 2_000

export interface CheckCommand {
  readonly argv: readonly string[]
  readonly env: Readonly<Record<string, string>>
  /** Kills any processes that the check started outside its process group. */
  readonly sweep?: () => Promise<void>
  readonly timeoutMs: number
  /** Cancels the check. The result of a cancelled check is meaningless. */
  readonly signal: AbortSignal
}

/** Runs a check. Never throws: a check that cannot be run counts as failed. */
export async function runCheck(clock: Clock, command: CheckCommand): Promise<CheckResult> {
  let child
  try {
    child = spawnCheck(command)
  } catch (error) {
    return { exitCode: undefined, output: errorText(error), hasExited: () => true }
  }
  // Use the bare PID, not a process identity: a check may exit before its start time can be read
  // and still leave children behind.
  const group = child.pid
  const output = new Output(child)
  const exited = waitForExit(child)
  let exitSeen = false
  const hasExited = (): boolean => exitSeen
  const reason = await waitForExitOrAbort(
    clock,
    exited.finally(() => (exitSeen = true)),
    command,
  )
  if (reason === undefined) {
    const { exitCode, startError } = await exited
    // If the event loop stalled, the timer fires before the buffered output has been read, so yield
    // once more to read it.
    if (!(await settlesWithin(clock, output.closed, DRAIN_MS))) await setImmediate()
    if (group !== undefined) killOrphanedGroup(group)
    await command.sweep?.()
    output.close()
    return { exitCode, output: output.text(startError), hasExited }
  }
  if (group !== undefined && !hasExited()) killGroup(group)
  await command.sweep?.()
  await settlesWithin(clock, exited, KILL_WAIT_MS)
  output.close()
  return { exitCode: undefined, output: output.text(reason), hasExited }
}

/** @throws TypeError if the arguments cannot be passed to a program */
function spawnCheck(command: CheckCommand): ChildProcess {
  const [file = '', ...args] = command.argv
  return spawn(file, args, {
    // In its own session, the check can be killed as a group and does not receive our signals.
    detached: true,
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { ...command.env },
  })
}

interface CheckExit {
  readonly exitCode: number | undefined
  /** Why the check could not be started. */
  readonly startError?: string
}

/** Waits for the process to exit, not for its pipes, which a background child may keep open. */
function waitForExit(child: ChildProcess): Promise<CheckExit> {
  return new Promise((resolve) => {
    child.once('error', (error) => resolve({ exitCode: undefined, startError: errorText(error) }))
    child.once('exit', (code) => resolve({ exitCode: code ?? undefined }))
  })
}

/** Returns undefined if the check exits in time, and otherwise the reason for killing it. */
async function waitForExitOrAbort(
  clock: Clock,
  exited: Promise<CheckExit>,
  { timeoutMs, signal }: CheckCommand,
): Promise<string | undefined> {
  const interrupted = Promise.withResolvers<string>()
  const cancel = (): void => interrupted.resolve('withdrawn')
  if (signal.aborted) cancel()
  signal.addEventListener('abort', cancel, { once: true })
  const timer = clock.after(timeoutMs, () => {
    interrupted.resolve(`health check exceeded timeout (${timeoutMs} ms)`)
  })
  try {
    return await Promise.race([exited.then(() => undefined), interrupted.promise])
  } finally {
    timer.cancel()
    signal.removeEventListener('abort', cancel)
  }
}

/** Whether `promise` settles within `limitMs`. */
async function settlesWithin(
  clock: Clock,
  promise: Promise<unknown>,
  limitMs: number,
): Promise<boolean> {
  const timedOut = Promise.withResolvers<boolean>()
  const timer = clock.after(limitMs, () => timedOut.resolve(false))
  try {
    return await Promise.race([promise.then(() => true), timedOut.promise])
  } finally {
    timer.cancel()
  }
}

/** Collects the first bytes of stdout and stderr in order of arrival. */
class Output {
  readonly #child: ChildProcess
  readonly #chunks: Buffer[] = []
  /** Resolves when no process can write any more output. */
  readonly closed: Promise<void>
  #size = 0

  constructor(child: ChildProcess) {
    this.#child = child
    this.closed = new Promise((resolve) => {
      child.once('close', () => resolve())
      child.once('error', () => resolve())
    })
    for (const stream of [child.stdout, child.stderr]) {
      stream?.on('data', (chunk: Buffer) => this.#add(chunk))
    }
  }

  close(): void {
    this.#child.stdout?.destroy()
    this.#child.stderr?.destroy()
  }

  /** Returns the output, preceded by `reason` if there is one. */
  text(reason = ''): string {
    const printed = Buffer.concat(this.#chunks).toString('utf8').trim()
    if (reason === '') return printed
    return printed === '' ? reason : `${reason}: ${printed}`
  }

  #add(chunk: Buffer): void {
    const remaining = CHECK_OUTPUT_BYTES_MAX - this.#size
    if (remaining <= 0) return
    this.#chunks.push(chunk.subarray(0, remaining))
    this.#size += Math.min(remaining, chunk.length)
  }
}
