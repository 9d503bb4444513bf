/** Works out how long a leader that has just been lost was still leading. */
import type { Clock } from '../../base/clock.ts'
import type { PeerId } from '../../core/log/entry.ts'
import type { Members } from '../membership/members.ts'
import type { ServerId, Transport } from '../interfaces.ts'
import type { PeerContacts } from './peer-contacts.ts'

export interface ContactSources {
  readonly clock: Clock
  readonly transport: Pick<Transport, 'line'>
  readonly members: Pick<Members, 'self' | 'membership' | 'nameOf'>
  readonly contacts: Pick<PeerContacts, 'lastMs'>
}

/** Returns the last monotonic time at which `leader` appeared to be leading. */
export function lastLedMs(sources: ContactSources, leader: ServerId): number {
  const { members } = sources
  if (leader !== members.nameOf(members.self)) return lastHeardMs(sources, leader)
  const { voters, votersOutgoing } = members.membership.conf
  const halves = [voters, votersOutgoing].filter((half) => half.length > 0)
  return Math.min(
    sources.clock.monotonicMs(),
    ...halves.map((half) => lastMajorityMs(sources, half)),
  )
}

/** Returns when this member was last in contact with a majority of `voters`. */
function lastMajorityMs(sources: ContactSources, voters: readonly PeerId[]): number {
  const { clock, members } = sources
  const times = voters.map((voter) => {
    if (voter === members.self) return clock.monotonicMs()
    return lastHeardMs(sources, members.nameOf(voter) ?? '')
  })
  return times.toSorted((a, b) => b - a)[Math.floor(voters.length / 2)] ?? Number.NEGATIVE_INFINITY
}

/**
 * Raft messages are rare on a monitored link, so any traffic counts as contact. It stops counting
 * once a heartbeat is overdue, because a former leader keeps its links.
 */
function lastHeardMs({ clock, transport, contacts }: ContactSources, peer: ServerId): number {
  const messageMs = contacts.lastMs(peer) ?? Number.NEGATIVE_INFINITY
  const watched = transport.line?.(peer)?.watched
  if (watched === undefined) return messageMs
  const trafficMs = clock.monotonicMs() - (watched.totalSilentMs ?? watched.silentMs)
  return Math.max(messageMs, Math.min(trafficMs, messageMs + watched.beatMs))
}
