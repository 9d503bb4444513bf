/** Repeats a step of a task's life cycle that must not be skipped, such as recording its end. */
import { backoffMs } from '../base/backoff.ts'
import type { ClockAndLog } from '../base/components.ts'
import { pause } from '../base/deadline.ts'
import { isDiskFullError, isSwarmError, systemErrorCode } from '../base/errors.ts'
import { failureOf, type LimitationReporter } from '../store/tables/node-limitations.ts'

const BACKOFF = { minMs: 100, maxMs: 10_000 }

/** A step is reported as a failure of the node after this many attempts, or about 40 seconds. */
const REPORTED_FAILURES = 10

const STUCK = {
  effect: 'a task or container cannot be started, stopped or cleaned up',
  advice: "the node keeps retrying; see the daemon's log on it",
}

interface Components extends ClockAndLog {
  readonly signal: AbortSignal
  readonly limitations?: LimitationReporter | undefined
}

interface Retry {
  readonly task: string
  /** Once this aborts, the step gets one last try immediately. */
  readonly giveUp: AbortSignal
}

/**
 * Runs `step` until it succeeds, logs its first failure, and reports a lasting one.
 * @throws the step's error after the last try, or any error once `components.signal` has aborted
 */
export async function keepTrying<T>(
  { clock, log, signal, limitations }: Components,
  { task, giveUp }: Retry,
  step: () => Promise<T>,
): Promise<T> {
  let cause: string | undefined
  try {
    for (let failures = 0; ; failures += 1) {
      const isLast = giveUp.aborted
      try {
        return await step()
      } catch (error) {
        if (isLast || signal.aborted) throw error
        if (failures === 0) log.warn({ err: error, task }, 'a step of a task failed; retrying')
        // A full disk has its own problem. Tasks with the same cause share one report.
        if (failures >= REPORTED_FAILURES && !isDiskFullError(error)) cause ??= causeOf(error)
        if (cause !== undefined) limitations?.set(`tasks: ${cause}`, failureOf([cause], STUCK))
        await pause(clock, backoffMs(failures, BACKOFF), AbortSignal.any([signal, giveUp]))
        signal.throwIfAborted()
      }
    }
  } finally {
    if (cause !== undefined) limitations?.set(`tasks: ${cause}`, undefined)
  }
}

function causeOf(error: unknown): string {
  return isSwarmError(error) ? error.code : (systemErrorCode(error) ?? 'an unexpected error')
}
