/** Queries about Raft's voters, for the commands that remove a manager. */
import { isSwarmError } from '../../base/errors.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import type { StoreView } from '../../store/view.ts'
import { CERTIFICATE_METHOD } from './manager-proofs.ts'
import type { MemberFormats } from '../upgrade/member-formats.ts'
import type { SwarmRaft } from '../swarm-raft.ts'

/** The parts of a member that these queries need. */
export interface VotingMember {
  readonly nodeId: string
  readonly store: StoreView
  readonly raft: Pick<SwarmRaft, 'configuration'>
  readonly mesh: Pick<Mesh, 'request'>
  readonly formats: Pick<MemberFormats, 'isBehind'>
}

/** Returns the IDs of the voters in this member's current configuration. */
export function votersOf({ raft }: Pick<VotingMember, 'raft'>): readonly string[] {
  return raft.configuration.servers.flatMap(({ id, suffrage }) => (suffrage === 'voter' ? id : []))
}

/**
 * If the swarm would have no quorum without `leaving`, returns the remaining voters that are down.
 * Otherwise, returns an empty list.
 */
export async function downVotersNeeded(
  member: VotingMember,
  leaving: string,
): Promise<readonly string[]> {
  const staying = [...new Set([...votersOf(member), member.nodeId])].filter((id) => id !== leaving)
  const down = await filterDown(member, staying)
  return down.length * 2 >= staying.length ? down : []
}

/** Whether a majority of the voters is up, with `assumedDown` counted as down. */
export async function isMajorityUp(member: VotingMember, assumedDown?: string): Promise<boolean> {
  const voters = votersOf(member)
  const others = voters.filter((id) => id !== assumedDown)
  return (others.length - (await filterDown(member, others)).length) * 2 > voters.length
}

/** Formats the nodes' host names for a message. */
export function formatNodeNames(store: StoreView, ids: readonly string[]): string {
  const names = ids.map((id) => store.get('nodes', id)?.description.hostname ?? id)
  return names.toSorted().join(', ')
}

async function filterDown(
  member: VotingMember,
  ids: readonly string[],
): Promise<readonly string[]> {
  const areUp = await Promise.all(ids.map((id) => isUp(member, id)))
  return ids.filter((_, position) => areUp[position] === false)
}

/**
 * Probes the node with a request, because a link that was just cut still appears to be up for a few
 * seconds.
 */
async function isUp({ nodeId, mesh, formats }: VotingMember, id: string): Promise<boolean> {
  if (id === nodeId) return true
  if (formats.isBehind(id)) return false
  try {
    await mesh.request(id, CERTIFICATE_METHOD, undefined)
    return true
  } catch (error) {
    if (!isSwarmError(error)) throw error
    // An older node may not know the method, but it has still replied.
    return error.code === 'UNIMPLEMENTED'
  }
}
