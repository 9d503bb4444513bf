/** What a node tells the swarm when it leaves, and which managers it can name in its place. */
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { hostPortOf, hostPortText } from '../../mesh/addresses.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Mesh } from '../../mesh/ports.ts'
import { askerIn } from '../../store/audit/audit-event.ts'
import type { Requester } from '../../identity/requester.ts'
import { isOutOfSequence } from '../../store/transactions/contended-proposal.ts'
import { waitForDemotion } from '../../store/demotion.ts'
import { onBehalf } from '../../store/transactions/transaction.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { managerCannotLeave, voterCannotLeave } from '../membership-errors.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import { votersMissedWithout, votersOf } from '../roles/votes.ts'
import type { VotingMember } from '../roles/votes.ts'

/** A member, as far as leaving concerns it. */
interface Leaver {
  readonly nodeId: string
  readonly store: StoreView
  readonly proposer: Proposer
  readonly mesh: Mesh
  readonly raft: Pick<SwarmRaft, 'leader' | 'read'>
}

/**
 * Waits for a demotion that is under way, since a voter that leaves can take the quorum with it.
 * @throws FAILED_PRECONDITION without `force`, for a manager and for any other voter
 */
export async function prepareLeave(
  member: VotingMember,
  { force, clock }: { readonly force: boolean; readonly clock: Clock },
): Promise<void> {
  const { store, nodeId } = member
  const votes = (): boolean => votersOf(member).includes(nodeId)
  await waitForDemotion({ store, clock }, nodeId, votes)
  const isManager = store.get('nodes', nodeId)?.spec.Role === 'manager'
  if (force || (!isManager && !votes())) return
  const down = await votersMissedWithout(member, nodeId)
  throw isManager ? managerCannotLeave(store, down) : voterCannotLeave(store, down)
}

interface Retirement {
  readonly signal: AbortSignal
  readonly asker: Requester | undefined
  readonly clock: Clock
}

/**
 * Tells the swarm that this node leaves: down at once instead of after the grace period, and a
 * manager no longer a voter, so that the quorum shrinks with it (Swarm leaves a dead voter behind,
 * moby#26491). Best effort: without a leader the node leaves all the same.
 */
export async function retire(member: Leaver, retirement: Retirement): Promise<void> {
  const { signal, asker, clock } = retirement
  const node = member.store.get('nodes', member.nodeId)
  if (node === undefined) return
  const managers = member.store.list('nodes').filter((one) => one.spec.Role === 'manager')
  const last = managers.length === 1 && node.spec.Role === 'manager'
  if (last) return
  const { meta, ...draft } = node
  if (node.spec.Role === 'manager') {
    const actions: Action[] = [
      {
        type: 'update',
        table: 'nodes',
        object: {
          ...draft,
          spec: { ...node.spec, Role: 'worker', Availability: 'drain' },
          status: { state: 'down', message: 'left the swarm' },
        },
        version: meta.version,
      },
    ]
    try {
      await onBehalf(member.proposer, asker, node.id).propose(actions, { signal })
    } catch (error) {
      if (!isOutOfSequence(error) && !isSwarmError(error, 'PERMISSION_DENIED')) throw error
      // The record has changed, perhaps by a demotion that this replica has not seen yet.
      await member.raft.read(() => {}, { signal })
      await retire(member, retirement)
    }
    // The leader may need this node's answer to commit the removal of its vote.
    await waitForDemotion({ store: member.store, clock }, node.id)
    return
  }
  const { leader } = member.raft
  if (leader !== undefined) await member.mesh.request(leader, LEAVE_METHOD, asker, { signal })
}

/** A worker may not write its own status; it asks the leader to. */
export const LEAVE_METHOD = 'cluster.leave'

/** Marks `nodeId` as gone, for {@link LEAVE_METHOD}; `asker` is what the node says of who asked. */
export async function onLeave(
  member: Pick<Leaver, 'store' | 'proposer'>,
  nodeId: string,
  asker: unknown,
): Promise<void> {
  const node = member.store.get('nodes', nodeId)
  if (node === undefined) return
  const { meta, ...draft } = node
  const status = { state: 'down', message: 'left the swarm' } as const
  await onBehalf(member.proposer, askerIn(asker), nodeId).propose([
    { type: 'update', table: 'nodes', object: { ...draft, status }, version: meta.version },
  ])
}

/** Addresses of all managers, as `info` shows them. */
export function remoteManagers(
  store: StoreView,
): { readonly nodeId: string; readonly address: string }[] {
  return store
    .list('nodes')
    .filter((node) => node.spec.Role === 'manager')
    .map((node) => ({ nodeId: node.id, address: dialAddress(node) }))
}

function dialAddress(node: Node): string {
  const [first] = node.addresses
  return first === undefined ? node.advertiseHost : hostPortText(hostPortOf(first))
}
