/**
 * An injectable clock. Safety and liveness never depend on wall time, because single-board
 * computers without a clock battery start up with the date set to 1970. `monotonicMs` drives timers
 * and leases; `wallMs` is for display only. Only the composition root should refer to
 * `systemClock`.
 */
import { performance } from 'node:perf_hooks'

/** A handle to a pending timer. */
export interface Timer {
  /** Cancels the timer. Has no effect if it has already fired or been cancelled. */
  cancel(): void
}

/** The source of time and timers. */
export interface Clock {
  /** Returns milliseconds since an arbitrary origin. The value never decreases. */
  monotonicMs(): number
  /** Returns milliseconds since the Unix epoch. For display only. */
  wallMs(): number
  /** Calls `callback` once, `delayMs` from now. */
  after(delayMs: number, callback: () => void): Timer
}

/** Maximum timer delay, about 24 days. Node fires a timer with a longer delay immediately. */
const MAX_TIMER_DELAY_MS = 2 ** 31 - 1

/** The system clock. */
export const systemClock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  after(delayMs, callback) {
    const handle = setTimeout(callback, Math.min(delayMs, MAX_TIMER_DELAY_MS))
    return { cancel: () => clearTimeout(handle) }
  },
}

/** Resolves after `delayMs`, or rejects with `signal.reason` when `signal` aborts first. */
export function delay(clock: Clock, delayMs: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted === true) {
      reject(signal.reason as Error)
      return
    }
    const timer = clock.after(delayMs, () => {
      signal?.removeEventListener('abort', onAbort)
      resolve()
    })
    const onAbort = (): void => {
      timer.cancel()
      reject(signal?.reason as Error)
    }
    signal?.addEventListener('abort', onAbort, { once: true })
  })
}
