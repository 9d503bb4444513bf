/** Runs the steps of one side of a copy in the background, while a manager polls for the result. */
import type { Clock } from '../../base/clock.ts'
import { within } from '../../base/deadline.ts'
import { SwarmError, isSwarmError, hasErrno } from '../../base/errors.ts'
import type { Message, Step, StepContext } from './messages.ts'

/** How long a poll waits for the step to end. Progress is reported at this interval. */
const POLL_MS = 1_000

export interface CopySide extends AsyncDisposable {
  run(step: Step, context: StepContext): Promise<unknown>
}

interface RunningStep {
  readonly progress: StepContext['progress']
  /** Never rejects. */
  readonly ended: Promise<void>
  outcome?: PromiseSettledResult<unknown>
}

export class CopySession implements AsyncDisposable {
  readonly side: CopySide
  readonly #clock: Clock
  readonly #closing = new AbortController()
  #step: RunningStep | undefined

  constructor(clock: Clock, side: CopySide) {
    this.#clock = clock
    this.side = side
  }

  /** @throws FAILED_PRECONDITION unless the previous step has succeeded */
  start(step: Step): void {
    if (this.#step !== undefined && this.#step.outcome?.status !== 'fulfilled')
      throw new SwarmError('FAILED_PRECONDITION', 'copy: the previous step has not succeeded')
    const progress = { doneBytes: 0, totalBytes: 0 }
    const run = async (): Promise<unknown> =>
      await this.side.run(step, { signal: this.#closing.signal, progress })
    const ended = Promise.allSettled([run()]).then(([outcome]) => void (running.outcome = outcome))
    const running: RunningStep = { progress, ended }
    this.#step = running
  }

  /** @throws the step's error */
  async poll(): Promise<Message<'status'>> {
    const step = this.#step
    if (step === undefined) throw new SwarmError('FAILED_PRECONDITION', 'copy: it has not started')
    await within(this.#clock, POLL_MS, step.ended)
    const { outcome, progress } = step
    if (outcome?.status !== 'rejected')
      return { isDone: outcome !== undefined, progress, result: outcome?.value ?? null }
    throw this.#closing.signal.aborted ? interruptedError() : explain(outcome.reason)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closing.abort(interruptedError())
    await this.#step?.ended
    await this.side[Symbol.asyncDispose]()
  }
}

export function interruptedError(): SwarmError {
  return new SwarmError('UNAVAILABLE', 'the copy was interrupted')
}

/** The disk reserve and the chunk exchange word their errors for images. */
function explain(error: unknown): unknown {
  const isAboutImages = isSwarmError(error) && /^(?:images|layer)\b/.test(error.message)
  if (hasErrno(error, 'ENOSPC') || (isAboutImages && error.code === 'STORAGE_FULL'))
    return new SwarmError('STORAGE_FULL', 'not enough disk space for the copy')
  return isAboutImages && error.code === 'UNAVAILABLE' ? interruptedError() : error
}
