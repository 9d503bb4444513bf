/**
 * Deadlines on the injected clock, for calls that accept an `AbortSignal`. Every libp2p call gets
 * one, because libp2p's own timeouts are missing or cannot be extended.
 */
import { delay, type Clock, type Timer } from './clock.ts'
import { SwarmError } from './errors.ts'

/**
 * A signal that aborts after a timeout. Dispose of it when the work is done, to cancel the timer.
 */
export interface Deadline extends Disposable {
  readonly signal: AbortSignal
  /** Restarts the timeout, because the work has made progress. */
  readonly extend: () => void
}

/** Aborts with TIMED_OUT after `timeoutMs`, or with ABORTED when `parent` aborts. */
export function deadline(
  clock: Clock,
  timeoutMs: number,
  subject: string,
  parent?: AbortSignal,
): Deadline {
  return abortAfter(clock, timeoutMs, parent, (hasExpired) =>
    hasExpired ? timeoutError(subject, timeoutMs) : cancellationError(subject, parent),
  )
}

/** Like {@link deadline}, but the caller chooses the signal's reason. */
export function abortAfter(
  clock: Clock,
  timeoutMs: number,
  parent: AbortSignal | undefined,
  reason: (hasExpired: boolean) => unknown,
): Deadline {
  const controller = new AbortController()
  const start = (): Timer => clock.after(timeoutMs, () => controller.abort(reason(true)))
  let timer = start()
  let isDisposed = false
  const onParentAbort = (): void => controller.abort(reason(false))
  if (parent?.aborted === true) onParentAbort()
  else parent?.addEventListener('abort', onParentAbort, { once: true })
  return {
    signal: controller.signal,
    extend: () => {
      if (isDisposed) return
      timer.cancel()
      timer = start()
    },
    [Symbol.dispose]: () => {
      isDisposed = true
      timer.cancel()
      parent?.removeEventListener('abort', onParentAbort)
    },
  }
}

/** Number of steps in a timer of {@link discountingStalls}. */
const TIMER_STEPS = 6

/**
 * Returns a clock whose timers run in several steps, so that a stall of this process uses up only
 * one of them. A timeout then leaves a busy process time to read the response.
 */
export function discountingStalls(clock: Clock): Clock {
  return {
    monotonicMs: () => clock.monotonicMs(),
    wallMs: () => clock.wallMs(),
    after(delayMs, callback) {
      let remaining = TIMER_STEPS
      const step = (): void => {
        remaining -= 1
        if (remaining === 0) callback()
        else timer = clock.after(delayMs / TIMER_STEPS, step)
      }
      let timer = clock.after(delayMs / TIMER_STEPS, step)
      return { cancel: () => timer.cancel() }
    },
  }
}

/** Builds the error for an expired deadline. */
export function timeoutError(subject: string, timeoutMs: number): SwarmError {
  return new SwarmError('TIMED_OUT', `${subject}: no answer within ${timeoutMs} ms`)
}

/** Rejects with the signal's reason when it aborts before `work` is done. */
export function rejectOnAbort<T>(signal: AbortSignal, work: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const onAbort = (): void => reject(signal.reason as Error)
    if (signal.aborted) onAbort()
    signal.addEventListener('abort', onAbort, { once: true })
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', onAbort))
  })
}

/** Calls `listener` when `signal` aborts, or immediately if it already has. */
export function whenAborted(signal: AbortSignal | undefined, listener: () => void): Disposable {
  if (signal?.aborted === true) listener()
  signal?.addEventListener('abort', listener, { once: true })
  return { [Symbol.dispose]: () => signal?.removeEventListener('abort', listener) }
}

/** Settles like `work`, or resolves to undefined after `timeoutMs`. The work is not cancelled. */
export function within<T>(
  clock: Clock,
  timeoutMs: number,
  work: Promise<T>,
): Promise<T | undefined> {
  const { promise: timeout, resolve } = Promise.withResolvers<undefined>()
  const timer = clock.after(timeoutMs, () => resolve(undefined))
  return Promise.race([work, timeout]).finally(() => timer.cancel())
}

/** Builds the error for a deadline whose `parent` signal was aborted. */
export function cancellationError(subject: string, parent: AbortSignal | undefined): SwarmError {
  return new SwarmError('ABORTED', `${subject}: cancelled by the caller`, {
    cause: parent?.reason as unknown,
  })
}

/** Waits for `delayMs`. Returns false if `signal` aborted. */
export async function pause(clock: Clock, delayMs: number, signal?: AbortSignal): Promise<boolean> {
  try {
    await delay(clock, delayMs, signal)
    return true
  } catch (error) {
    if (signal?.aborted === true) return false
    throw error
  }
}
