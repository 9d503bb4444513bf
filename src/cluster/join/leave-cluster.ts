/** Notifies the swarm that this node is leaving, and lists the managers' addresses. */
import * as z from 'zod'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { parseMultiaddr, formatHostPort } from '../../mesh/addresses.ts'
import { LEFT_MESSAGE, type Node } from '../../store/tables/nodes.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import { parseRequester } from '../../store/audit/audit-event.ts'
import type { Requester } from '../../identity/requester.ts'
import { isOutOfSequence, proposeContended } from '../../store/transactions/contended-proposal.ts'
import { waitForDemotion } from '../../store/demotion.ts'
import { onBehalfOf, type Action, type Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { managerCannotLeave, voterCannotLeave } from '../membership-errors.ts'
import type { DuplicateNotices } from '../links/duplicate-notices.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import { downVotersNeeded, votersOf, type VotingMember } from '../roles/votes.ts'
import { absentOr, ignored, meshMethod } from '../../base/mesh-method.ts'
import { demotedSpec } from '../../store/specs/node-labels.ts'

/** The parts of a member that are needed to leave. */
interface LeavingMember {
  readonly nodeId: string
  readonly store: StoreView
  readonly proposer: Proposer
  readonly mesh: Mesh
  readonly raft: Pick<SwarmRaft, 'leader' | 'read'>
  readonly duplicates: Pick<DuplicateNotices, 'locationsOf'>
}

/**
 * Checks that this node may leave. It first waits for any demotion in progress, because a voter
 * that leaves can break the quorum.
 * @throws FAILED_PRECONDITION if this node is a manager or still a voter, and `force` is not set
 */
export async function prepareLeave(
  member: VotingMember,
  { force, clock }: { readonly force: boolean; readonly clock: Clock },
): Promise<void> {
  const { store, nodeId } = member
  const isVoter = (): boolean => votersOf(member).includes(nodeId)
  await waitForDemotion({ store, clock }, nodeId, isVoter)
  const isManager = store.get('nodes', nodeId)?.spec.Role === 'manager'
  if (force || (!isManager && !isVoter())) return
  const down = await downVotersNeeded(member, nodeId)
  throw isManager ? managerCannotLeave(store, down) : voterCannotLeave(store, down)
}

interface AnnounceLeaveOptions {
  readonly signal: AbortSignal
  readonly requester: Requester | undefined
  readonly clock: Clock
}

/**
 * Notifies the swarm that this node is leaving. The node is marked down immediately instead of
 * after the grace period. A manager also gives up its vote, so that the quorum shrinks (Swarm
 * leaves a dead voter behind, moby#26491). This is best effort: the node leaves even if there is no
 * leader.
 */
export async function announceLeave(
  member: LeavingMember,
  options: AnnounceLeaveOptions,
): Promise<void> {
  const { signal, requester, clock } = options
  const node = member.store.get('nodes', member.nodeId)
  // The node stays in the swarm if a second machine runs as it.
  if (node === undefined || member.duplicates.locationsOf(node.id) !== undefined) return
  const managers = member.store.list('nodes').filter((other) => other.spec.Role === 'manager')
  const isLastManager = managers.length === 1 && node.spec.Role === 'manager'
  if (isLastManager) return
  const { meta, ...draft } = node
  if (node.spec.Role === 'manager') {
    const actions: Action[] = [
      {
        type: 'update',
        table: 'nodes',
        object: {
          ...draft,
          spec: { ...demotedSpec(node.spec), Availability: 'drain' },
          status: { state: 'down', message: LEFT_MESSAGE },
        },
        version: meta.version,
      },
    ]
    try {
      await onBehalfOf(member.proposer, requester, node.id).propose(actions, { signal })
    } catch (error) {
      if (!isOutOfSequence(error) && !isSwarmError(error, 'PERMISSION_DENIED')) throw error
      // The node's record has changed, perhaps through a demotion that this replica has not seen
      // yet. Catch up and try again.
      await member.raft.read(() => {}, { signal })
      await announceLeave(member, options)
    }
    // Wait for the demotion, because the leader may need this node's acknowledgement to commit the
    // removal of its vote.
    await waitForDemotion({ store: member.store, clock }, node.id)
    return
  }
  const { leader } = member.raft
  if (leader !== undefined) await member.mesh.request(leader, LEAVE_METHOD, requester, { signal })
}

/**
 * The mesh method with which a leaving worker asks the leader to mark it as down. A worker may not
 * write its own status.
 */
export const LEAVE_METHOD = meshMethod({
  name: 'cluster.leave',
  callers: 'members',
  request: () => absentOr(z.object({ user: z.string(), command: z.string() })),
  response: ignored,
})

/**
 * Handles {@link LEAVE_METHOD} by marking `nodeId` as down. `requester` is the user who ran the
 * command, as claimed by the leaving node.
 */
export async function handleLeaveRequest(
  member: Pick<LeavingMember, 'store' | 'proposer'>,
  nodeId: string,
  requester: Requester | undefined,
): Promise<void> {
  const status = { state: 'down', message: LEFT_MESSAGE } as const
  const derive = (): Action[] => {
    const node = member.store.get('nodes', nodeId)
    if (node === undefined) return []
    const { meta, ...draft } = node
    return [{ type: 'update', table: 'nodes', object: { ...draft, status }, version: meta.version }]
  }
  if (derive().length === 0) return
  await proposeContended(onBehalfOf(member.proposer, parseRequester(requester), nodeId), derive)
}

/** Returns the addresses of all managers, as `info` shows them. */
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
  return first === undefined ? node.advertiseHost : formatHostPort(parseMultiaddr(first))
}
