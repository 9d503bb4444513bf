/**
 * Computes how often a link sends heartbeats and how long its peer may stay silent. Heartbeats are
 * frequent on fast links and rare on metered ones, and the timeout grows when responses are slow.
 *
 * On a metered link, an idle pair of nodes exchanges one request and response (about 290 bytes
 * including all headers) every `beatMs`. The interval grows with the node's number of links, so
 * that all of them together use half of a 1 kbit/s budget. The overlay network uses the other half
 * to probe its tunnels.
 */

import type { KeepaliveIntervals } from '../transport/idle-keepalive.ts'

/** Raft's heartbeat interval when the link itself monitors the peer's liveness. */
export const MONITORED_HEARTBEAT_MS = 20_000
/**
 * Raft's heartbeat interval on metered links, as a multiple of the link's own heartbeat interval.
 */
export const MONITORED_HEARTBEAT_FACTOR = 10
/** Keepalive interval of an idle connection, as a fraction of the ping interval. */
const KEEPALIVE_FRACTION = 0.8
/**
 * Idle mode ends after a silence of one ping interval plus this fraction of the time left until the
 * peer is declared dead.
 */
const IDLE_SILENCE_FRACTION = 0.4
/** Each of a node's links lengthens its metered heartbeat interval by this much. */
const INTERVAL_PER_LINK_MS = 5_000
/** Bounds of the metered heartbeat interval. */
const MIN_METERED_INTERVAL_MS = 10_000
const MAX_METERED_INTERVAL_MS = 300_000
/**
 * Ping interval on a metered link, as a multiple of its heartbeat interval. Pings can be less
 * frequent than Raft's heartbeats, which already show liveness.
 */
const PING_FACTOR = 1.25
/** Time allowed for a response on a metered link, on top of the link's usual latency. */
const METERED_RESPONSE_MS = 10_000
/** Extra time allowed for responses from a peer whose latency has not been measured yet. */
const INITIAL_ALLOWANCE_MS = 5_000
/** Interval between RTT measurements, even if the peer is never silent. */
const RTT_INTERVAL_MS = 10_000
/** Interval between RTT measurements while the samples still vary. */
const UNSETTLED_RTT_INTERVAL_MS = 1_000
/**
 * In a large swarm, this fraction of a link's latency allowance is added to the intervals.
 * Otherwise a node that is short of CPU time would spend all of it on heartbeats.
 */
const BACKOFF_FRACTION = 0.25

/** The measured properties of a link. */
interface LinkMeasurements {
  /**
   * Extra time allowed for a response because of the link's latency. Undefined before the first
   * response.
   */
  readonly lateMs: number | undefined
  readonly isSettled: boolean
  /** False while `lateMs` rests on a single response. */
  readonly isConfirmed?: boolean
  /** The heartbeat interval of a metered link, or 0 if the link is not metered. */
  readonly beatMs: number
  readonly isInLargeSwarm?: boolean
}

/** The current heartbeat intervals and timeout of one link. */
export interface HeartbeatIntervals {
  /** A ping is sent after either side has been silent for this long. */
  readonly pingIntervalMs: number
  readonly deadAfterMs: number
  /** A ping is sent after this long even if there is other traffic, to measure the RTT. */
  readonly measureAfterMs: number
}

/** Returns the heartbeat interval on a metered link, given the node's number of links. */
export function meteredHeartbeatMs(linkCount: number): number {
  return Math.min(
    MAX_METERED_INTERVAL_MS,
    Math.max(MIN_METERED_INTERVAL_MS, linkCount * INTERVAL_PER_LINK_MS),
  )
}

/** Derives a link's intervals from the defaults for a fast link and its own measurements. */
export function heartbeatIntervals(
  timers: Pick<HeartbeatIntervals, 'pingIntervalMs' | 'deadAfterMs'>,
  measurements: LinkMeasurements,
): HeartbeatIntervals {
  const { lateMs: measuredMs, isSettled, isConfirmed = true } = measurements
  const { beatMs, isInLargeSwarm = false } = measurements
  const lateMs = measuredMs ?? INITIAL_ALLOWANCE_MS
  if (beatMs === 0) {
    const backoffMs = isInLargeSwarm ? BACKOFF_FRACTION * lateMs : 0
    // The minimum is unnecessary in a large swarm, which waits for peers whose kernel responds.
    const minimumMs = isConfirmed || isInLargeSwarm ? 0 : INITIAL_ALLOWANCE_MS
    return {
      pingIntervalMs: timers.pingIntervalMs + backoffMs,
      deadAfterMs: timers.deadAfterMs + Math.max(lateMs, minimumMs),
      measureAfterMs: isSettled ? RTT_INTERVAL_MS : UNSETTLED_RTT_INTERVAL_MS + 2 * backoffMs,
    }
  }
  const meteredPingMs = PING_FACTOR * beatMs
  return {
    pingIntervalMs: meteredPingMs,
    deadAfterMs: meteredPingMs + METERED_RESPONSE_MS + lateMs,
    measureAfterMs: isSettled ? Number.POSITIVE_INFINITY : meteredPingMs,
  }
}

/** Derives the keepalive intervals for an idle connection. */
export function keepaliveIntervals({
  pingIntervalMs,
  deadAfterMs,
}: HeartbeatIntervals): KeepaliveIntervals {
  return {
    beatMs: Math.round(KEEPALIVE_FRACTION * pingIntervalMs),
    silentMs: Math.round(pingIntervalMs + IDLE_SILENCE_FRACTION * (deadAfterMs - pingIntervalMs)),
  }
}
