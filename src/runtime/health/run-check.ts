/**
 * Runs one health check command until it exits or times out.
 *
 * At most `CHECK_OUTPUT_BYTES_MAX` bytes of output are kept. The rest is read and discarded, so
 * that the check never blocks on a full pipe. On timeout or cancellation, the whole process group
 * is killed. Background processes are also killed when the check exits, so that they do not pile
 * up. Under runc, one that keeps the check's output open makes the check last until its timeout.
 */
import type { ChildProcess } from 'node:child_process'
import type { Readable } from 'node:stream'
import { finished } from 'node:stream/promises'
import { setImmediate } from 'node:timers/promises'
import type { Clock } from '../../base/clock.ts'
import { whenAborted, within } from '../../base/deadline.ts'
import { errorText } from '../../base/errors.ts'
import type { CheckResult } from '../task-plan.ts'
import { killGroup, killOrphanedGroup } from '../../host/process-identity.ts'
import { spawnWithPipes } from '../../host/spawn-with-pipes.ts'

/** @limit logs Output that is kept for each health check, as in Docker. */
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
  let spawned
  try {
    spawned = spawnWithPipes(command.argv, { env: command.env, hasInput: false })
  } catch (error) {
    return { exitCode: undefined, output: errorText(error), hasExited: () => true }
  }
  const { child } = spawned
  // Use the bare PID, not a process identity: a check may exit before its start time can be read
  // and still leave children behind.
  const group = child.pid
  const output = new CheckOutput()
  output.collect([spawned.stdout, spawned.stderr])
  const kill = (hasExited: boolean): void => {
    if (group !== undefined) (hasExited ? killOrphanedGroup : killGroup)(group)
  }
  return superviseCheck(clock, { exited: waitForExit(child), output, kill }, command)
}

/** A check that has been started, by whatever means. */
interface StartedCheck {
  readonly exited: Promise<CheckExit>
  readonly output: CheckOutput
  /** Kills the check or, if it has exited, the processes that it has left behind. */
  readonly kill: (hasExited: boolean) => void
}

type CheckLimits = Pick<CheckCommand, 'sweep' | 'timeoutMs' | 'signal'>

/** Waits for a check, kills it if it times out or is cancelled, and returns its result. */
export async function superviseCheck(
  clock: Clock,
  { exited, output, kill }: StartedCheck,
  limits: CheckLimits,
): Promise<CheckResult> {
  let exitSeen = false
  const hasExited = (): boolean => exitSeen
  const reason = await waitForExitOrAbort(
    clock,
    exited.finally(() => (exitSeen = true)),
    limits,
  )
  if (reason === undefined) {
    const { exitCode, startError } = await exited
    // If the event loop stalled, the timer fires before the buffered output has been read, so yield
    // once more to read it.
    const closed = output.closed.then(() => true)
    if (!(await within(clock, DRAIN_MS, closed))) await setImmediate()
    kill(true)
    await limits.sweep?.()
    output.close()
    return { exitCode, output: output.text(startError), hasExited }
  }
  kill(hasExited())
  await limits.sweep?.()
  await within(clock, KILL_WAIT_MS, exited)
  output.close()
  return { exitCode: undefined, output: output.text(reason), hasExited }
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
  { timeoutMs, signal }: CheckLimits,
): Promise<string | undefined> {
  const interrupted = Promise.withResolvers<string>()
  using held = new DisposableStack()
  held.use(whenAborted(signal, () => interrupted.resolve('withdrawn')))
  const timer = clock.after(timeoutMs, () => {
    const limit = timeoutMs < 1000 ? `${timeoutMs}ms` : `${timeoutMs / 1000}s`
    interrupted.resolve(`Health check exceeded timeout (${limit})`)
  })
  held.defer(() => timer.cancel())
  return await Promise.race([exited.then(() => undefined), interrupted.promise])
}

/** Collects the first bytes of stdout and stderr in order of arrival. */
export class CheckOutput {
  #streams: readonly Readable[] = []
  readonly #chunks: Buffer[] = []
  /** Resolves when no process can write any more output. */
  closed: Promise<unknown> = Promise.resolve()
  #size = 0
  #isTruncated = false

  collect(streams: readonly Readable[]): void {
    this.#streams = streams
    this.closed = Promise.allSettled(this.#streams.map((stream) => finished(stream)))
    for (const stream of this.#streams) stream.on('data', (chunk: Buffer) => this.#add(chunk))
  }

  close(): void {
    for (const stream of this.#streams) stream.destroy()
  }

  /** Returns the output, preceded by `reason`. As in Docker, `...` marks truncated output. */
  text(reason = ''): string {
    const printed = Buffer.concat(this.#chunks).toString('utf8') + (this.#isTruncated ? '...' : '')
    if (reason === '') return printed
    return printed === '' ? reason : `${reason}: ${printed}`
  }

  #add(chunk: Buffer): void {
    const remaining = CHECK_OUTPUT_BYTES_MAX - this.#size
    this.#isTruncated ||= chunk.length > remaining
    if (remaining <= 0) return
    this.#chunks.push(chunk.subarray(0, remaining))
    this.#size += Math.min(remaining, chunk.length)
  }
}
