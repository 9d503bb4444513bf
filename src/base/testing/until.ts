/**
 * Waits for events in real time. Only a failing test waits for the whole timeout, so the timeout is
 * set well above what even the slowest and busiest machine needs.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { systemClock, type Clock } from '../clock.ts'

/** Timeout for something that is expected to happen. */
export const WAIT_TIMEOUT_MS = 300_000
const POLL_MS = 5

type Condition = () => boolean | Promise<boolean>

/**
 * Resolves when the condition holds. Unlike the `until` for daemons in `scripts/daemon-process.ts`,
 * it fails as soon as the condition throws.
 * @throws if it times out
 */
export async function until(
  ...args: [Condition] | [description: string, Condition]
): Promise<void> {
  const [description, condition] = args.length === 2 ? args : [args[0].toString(), args[0]]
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
