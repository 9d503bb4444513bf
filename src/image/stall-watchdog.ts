/** Aborts a request or download that has stopped making progress. */
import type { Clock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import { abortAfter, type Deadline } from '../base/deadline.ts'

/** Time without data after which a download switches to another source. */
const STALL_TIMEOUT_MS = 15_000

/**
 * Time without progress after which a partial download is abandoned until the next attempt. It
 * allows for a connection that stalls and takes a few seconds to re-establish.
 */
export const RESUME_TIMEOUT_MS = 15_000

/**
 * How long a query waits while no other peer has what it asks for. Giving up on a busy peer only
 * adds searches and handshakes to its load. A dead one fails sooner, when its link times out.
 */
export const BUSY_PEER_TIMEOUT_MS = 10_000

export interface StallWatchdog extends Deadline {
  /** Whether the signal was aborted for lack of progress, and not by the parent. */
  readonly hasExpired: boolean
}

/** Aborts when there is no progress for `timeoutMs`, or with the reason of the parent signal. */
export function stallWatchdog(
  clock: Clock,
  parent: AbortSignal,
  { subject = 'peer', timeoutMs = STALL_TIMEOUT_MS } = {},
): StallWatchdog {
  const message = `${subject}: timed out waiting for a response`
  const limit = abortAfter(clock, timeoutMs, parent, (hasExpired) =>
    hasExpired ? new SwarmError('TIMED_OUT', message) : parent.reason,
  )
  return {
    ...limit,
    get hasExpired() {
      return limit.signal.aborted && !parent.aborted
    },
  }
}
