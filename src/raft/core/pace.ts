/**
 * How long a silence must last before it means something. Over a satellite, or where one line loses
 * packets, living members are silent for seconds; where each message costs, a leader that has
 * nothing to say beats rarely. So each member allows more for those that it reaches so, and
 * `electionTicks` stays what it is for all others.
 *
 * Invariant: allowances only lengthen. Whoever heard a leader supports it for at least
 * `electionTicks`, on which leases count (`reads.ts`), whatever each member measures.
 */
import type { ResolvedOptions } from './core-options.ts'
import { NO_PEER, type PeerId } from './log/entry.ts'
import type { Tracker } from './membership/tracker.ts'

/**
 * A member whose silence the transport notices by itself, however rarely Raft has something to say
 * to it: it lives as long as anything comes.
 */
interface Watched {
  /** Least time between two heartbeats that may come from there. */
  readonly beatTicks: number
  /** For how long nothing at all has come from there. */
  readonly silentTicks: number
}

/** How one member is reached. Both are 0 for those that no pace is known of. */
export interface Pace {
  /** How much later than over a fast line something may come from there. */
  readonly lateTicks: number
  /** Least time between two heartbeats there while there is nothing else to say. */
  readonly beatTicks: number
  readonly watched?: Watched
}

/** What of a member its patience depends on. */
interface PacedMember {
  readonly id: PeerId
  readonly lead: PeerId
  readonly options: Pick<ResolvedOptions, 'electionTicks'>
  readonly tracker: Pick<Tracker, 'membership'>
  /** How others are reached, as far as known. */
  readonly paces: ReadonlyMap<PeerId, Pace>
}

/** Beats that may be missing: the one under way, and one that a busy machine sends late. */
export const BEATS_AWAITED = 2

/** Within how many ticks `peer` answers, if it lives. */
export function answerTicks({ options, paces }: PacedMember, peer: PeerId): number {
  return options.electionTicks + (paces.get(peer)?.lateTicks ?? 0)
}

/** For how many ticks the Raft of `peer` may say nothing. */
export function silenceTicks(raft: PacedMember, peer: PeerId): number {
  const { beatTicks = 0, watched } = raft.paces.get(peer) ?? {}
  return answerTicks(raft, peer) + BEATS_AWAITED * Math.max(beatTicks, watched?.beatTicks ?? 0)
}

/** Whether nothing at all has come from `peer` for longer than a living member is silent. */
export function isSilent(raft: PacedMember, peer: PeerId): boolean {
  return silentTicks(raft, peer) >= answerTicks(raft, peer)
}

/** For how many ticks nothing has come from `peer`, as far as that is watched. */
export function silentTicks({ paces }: PacedMember, peer: PeerId): number {
  return paces.get(peer)?.watched?.silentTicks ?? 0
}

/**
 * For how many ticks this member waits, for its leader's next word or, without a leader, for votes;
 * up to twice as long before it campaigns.
 */
export function patienceTicks(raft: PacedMember): number {
  const { lead, id, options, paces, tracker } = raft
  if (paces.size === 0 || lead === id) return options.electionTicks
  if (lead !== NO_PEER) return silenceTicks(raft, lead)
  const { ids } = tracker.membership.voters
  return Math.max(options.electionTicks, ...ids.map((voter) => answerTicks(raft, voter)))
}
