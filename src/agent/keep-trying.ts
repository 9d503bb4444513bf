/** Repeats a step of a task's life cycle that must not be skipped, such as recording its end. */
import { backoffMs } from '../base/backoff.ts'
import type { ClockAndLog } from '../base/components.ts'
import { pause } from '../base/deadline.ts'

const BACKOFF = { minMs: 100, maxMs: 10_000 }

interface Retry {
  readonly task: string
  /** Once this aborts, the step gets one last try immediately. */
  readonly giveUp: AbortSignal
}

/**
 * Runs `step` until it succeeds, and logs its first failure.
 * @throws the step's error after the last try, or any error once `components.signal` has aborted
 */
export async function keepTrying<T>(
  { clock, log, signal }: ClockAndLog & { readonly signal: AbortSignal },
  { task, giveUp }: Retry,
  step: () => Promise<T>,
): Promise<T> {
  for (let failures = 0; ; failures += 1) {
    const isLast = giveUp.aborted
    try {
      return await step()
    } catch (error) {
      if (isLast || signal.aborted) throw error
      if (failures === 0) log.warn({ err: error, task }, 'a step of a task failed; retrying')
      await pause(clock, backoffMs(failures, BACKOFF), AbortSignal.any([signal, giveUp]))
      signal.throwIfAborted()
    }
  }
}
