/**
 * How often something is said on a link, and how long the peer may be silent: often on fast lines,
 * longer where answers are late, rarely where each byte costs.
 *
 * On a metered link an idle pair of nodes exchanges one question and its answer (about 290 bytes
 * with everything below them) in `beatMs`. A node with few links has them more often, so that all
 * of them together take half of 1 kbit/s; the overlay tries its tunnels with the rest.
 */

import type { QuietPace } from '../transport/idle-keepalive.ts'

/** Raft's heartbeats where links themselves show that members live. */
export const WATCHED_BEAT_MS = 20_000
/** The same on metered links, in beats of the link. */
export const WATCHED_BEATS = 10
/** On a quiet connection something comes in this part of the time after which there are pings. */
const QUIET_BEAT = 0.8
/** Silence of this part of what is left until a silent peer is dead ends the quiet. */
const QUIET_SILENCE = 0.4
/** What each link of a node adds to the time between two beats. */
const BEAT_EACH_MS = 5_000
/** Bounds of that time. */
const BEAT_MIN_MS = 10_000
const BEAT_MAX_MS = 300_000
/** Pings wait for Raft's heartbeats, which say the same, by this factor. */
const PING_FACTOR = 1.25
/** How long an answer may take on a metered link, beyond what is usual on its line. */
const METERED_ANSWER_MS = 10_000
/** How late a peer may be of which no answer has come yet. */
const UNKNOWN_LATE_MS = 5_000
/** Round trips are measured this often even when the peer is never silent. */
const RTT_INTERVAL_MS = 10_000
/** The same, while answers differ. */
const RTT_UNSETTLED_MS = 1_000

/** What a link knows of its line. */
interface LineKnowledge {
  /** Undefined before the first answer. */
  readonly lateMs: number | undefined
  readonly isSettled: boolean
  /** 0 on links that are not metered. */
  readonly beatMs: number
}

/** Limits of one link at this moment, milliseconds. */
export interface LinkPace {
  /** After so long without a word from either side there is a ping. */
  readonly pingIntervalMs: number
  readonly deadAfterMs: number
  /** After so long there is one in any case. */
  readonly measureAfterMs: number
}

/** Time between two beats on a metered link of a node with `links` links. */
export function meteredBeatMs(links: number): number {
  return Math.min(BEAT_MAX_MS, Math.max(BEAT_MIN_MS, links * BEAT_EACH_MS))
}

/** The limits that follow from those of a fast line, and this one. */
export function linkPace(
  timers: Pick<LinkPace, 'pingIntervalMs' | 'deadAfterMs'>,
  { lateMs = UNKNOWN_LATE_MS, isSettled, beatMs }: LineKnowledge,
): LinkPace {
  const measureAfterMs = isSettled ? RTT_INTERVAL_MS : RTT_UNSETTLED_MS
  const { pingIntervalMs, deadAfterMs } = timers
  if (beatMs === 0) return { pingIntervalMs, deadAfterMs: deadAfterMs + lateMs, measureAfterMs }
  const rareMs = PING_FACTOR * beatMs
  return {
    pingIntervalMs: rareMs,
    deadAfterMs: rareMs + METERED_ANSWER_MS + lateMs,
    measureAfterMs: isSettled ? Number.POSITIVE_INFINITY : rareMs,
  }
}

/** How a connection is kept while nobody has anything to say. */
export function quietPace({ pingIntervalMs, deadAfterMs }: LinkPace): QuietPace {
  return {
    beatMs: Math.round(QUIET_BEAT * pingIntervalMs),
    silentMs: Math.round(pingIntervalMs + QUIET_SILENCE * (deadAfterMs - pingIntervalMs)),
  }
}
