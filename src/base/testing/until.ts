/**
 * Waits for events in real time. Only a failing test waits for the whole timeout, so the timeout is
 * set well above what even the slowest and busiest machine needs.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { systemClock, type Clock } from '../clock.ts'

/** Timeout for something that is expected to happen. */
export const WAIT_TIMEOUT_MS = 300_000
const POLL_MS = 5

/** Resolves when `condition` holds. @throws if it times out */
export async function until(
  condition: () => boolean | Promise<boolean>,
  description = condition.toString(),
): Promise<void> {
  const endMs = performance.now() + WAIT_TIMEOUT_MS
  while (!(await condition())) {
    if (performance.now() > endMs)
      throw new Error(`timed out after ${WAIT_TIMEOUT_MS} ms waiting for: ${description}`)
    await sleep(POLL_MS)
  }
}

/** Timers of at least this length are assumed to be timeouts. */
const SHORTEST_TIMEOUT_MS = 2_000

/** A system clock whose long timers never fire, so that slow work cannot time out. */
export const unlimitedClock: Clock = {
  ...systemClock,
  after: (delayMs, callback) =>
    delayMs < SHORTEST_TIMEOUT_MS ? systemClock.after(delayMs, callback) : { cancel: () => {} },
}

/** Returns a generous timeout signal, for calls that are expected to finish by themselves. */
export function timeoutSignal(): AbortSignal {
  return AbortSignal.timeout(WAIT_TIMEOUT_MS)
}
