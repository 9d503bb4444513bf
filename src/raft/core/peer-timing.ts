/**
 * Extends timeouts for individual peers. On a satellite or lossy link, a healthy member can be
 * silent for seconds, and on a metered link an idle leader sends heartbeats rarely. Each member
 * therefore extends its timeouts for peers behind such links, and keeps `electionTicks` for all
 * others.
 *
 * Invariant: timeouts are only ever lengthened. A member that has heard from a leader keeps
 * following that leader for at least `electionTicks`, whatever link properties it measures. Leases
 * rely on this (`reads.ts`).
 */
import type { ResolvedOptions } from './core-options.ts'
import { NO_PEER, type PeerId } from './log/entry.ts'
import type { Tracker } from './membership/tracker.ts'

/**
 * Liveness of a peer that the transport monitors itself. The peer counts as alive as long as any
 * traffic arrives, however rarely Raft exchanges messages with it.
 */
interface PeerLiveness {
  /** Minimum interval between heartbeats from the peer. */
  readonly idleHeartbeatTicks: number
  /** Ticks since any traffic arrived from the peer. */
  readonly silentTicks: number
  /** Whether the link is idle. The transport reports when that ends, so it is not polled. */
  readonly isIdle?: boolean
}

/** Timing of the link to one peer. Both tick counts default to 0. */
export interface PeerTiming {
  /** Extra delay to allow, compared with a fast link. */
  readonly extraDelayTicks: number
  /** Minimum interval between heartbeats to the peer while idle. */
  readonly idleHeartbeatTicks: number
  readonly watched?: PeerLiveness
}

/** The member state that timeouts depend on. */
interface MemberTimingState {
  readonly id: PeerId
  readonly lead: PeerId
  readonly options: Pick<ResolvedOptions, 'electionTicks'>
  readonly tracker: Pick<Tracker, 'membership'>
  /** Link timing by peer, where known. */
  readonly peerTimings: ReadonlyMap<PeerId, PeerTiming>
}

/**
 * Number of missed heartbeats to tolerate: one in flight, and one that a busy machine sends late.
 */
export const MISSED_HEARTBEATS_MAX = 2

/** Returns the number of ticks within which a live `peer` responds. */
export function responseTimeoutTicks(
  { options, peerTimings }: MemberTimingState,
  peer: PeerId,
): number {
  return options.electionTicks + (peerTimings.get(peer)?.extraDelayTicks ?? 0)
}

/** Returns the number of ticks that a live `peer` may go without sending a Raft message. */
export function allowedSilenceTicks(raft: MemberTimingState, peer: PeerId): number {
  const { idleHeartbeatTicks = 0, watched } = raft.peerTimings.get(peer) ?? {}
  return (
    responseTimeoutTicks(raft, peer) +
    MISSED_HEARTBEATS_MAX * Math.max(idleHeartbeatTicks, watched?.idleHeartbeatTicks ?? 0)
  )
}

/** Reports whether no traffic has arrived from `peer` for longer than its response timeout. */
export function isSilent(raft: MemberTimingState, peer: PeerId): boolean {
  return silentTicks(raft, peer) >= responseTimeoutTicks(raft, peer)
}

/** Reports whether `peer` can be assumed to be alive until its timing is replaced. */
export function isLinkIdle({ peerTimings }: MemberTimingState, peer: PeerId): boolean {
  return peerTimings.get(peer)?.watched?.isIdle === true
}

/** Returns the ticks since any traffic arrived from `peer`, or 0 if it is not monitored. */
export function silentTicks({ peerTimings }: MemberTimingState, peer: PeerId): number {
  return peerTimings.get(peer)?.watched?.silentTicks ?? 0
}

/**
 * Returns how many ticks this member waits for the leader's next message or, if there is no leader,
 * for votes. The randomised timeout before it campaigns is up to twice as long.
 */
export function leaderTimeoutTicks(raft: MemberTimingState): number {
  const { lead, id, options, peerTimings, tracker } = raft
  if (peerTimings.size === 0 || lead === id) return options.electionTicks
  if (lead !== NO_PEER) return allowedSilenceTicks(raft, lead)
  const { ids } = tracker.membership.voters
  return Math.max(options.electionTicks, ...ids.map((voter) => responseTimeoutTicks(raft, voter)))
}
