/**
 * The first half of revoking a manager. Removing a node cuts its links, so a voter must lose its
 * vote before that, while it can still help to commit the change. The node is demoted by changing
 * its role in the store, because leaders of all releases act on that.
 *
 *   a majority of the other voters is up       ─► demote it
 *   no such majority is up                     ─► --force: also demote the voters that are down,
 *   then
 *                                                 promote them again, which waits for their return
 *   no quorum, and it is the only other voter  ─► --force: force a new cluster here
 *   no quorum otherwise                        ─► fail, since the others may have one elsewhere
 */
import type { Requester } from '../../identity/requester.ts'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError, preconditionError, SwarmError } from '../../base/errors.ts'
import { features } from '../../store/features.ts'
import { isOutOfSequence, proposeContended } from '../../store/transactions/contended-proposal.ts'
import { waitForDemotion, withRole } from '../../store/demotion.ts'
import { retireRoots } from '../../store/spiffe-authority.ts'
import { onBehalfOf, type Action, type Proposer } from '../../store/transactions/transaction.ts'
import type { ClusterKeys } from '../keys/cluster-keys.ts'
import { PROPOSE_TIMEOUT_MS } from '../limits.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import { isMajorityUp, formatNodeNames, downVotersNeeded, votersOf } from './votes.ts'
import type { VotingMember } from './votes.ts'

/** The parts of a manager that are needed to remove another manager's vote. */
export interface VoteRemover extends VotingMember {
  readonly raft: Pick<SwarmRaft, 'configuration' | 'read'>
  readonly keys: Pick<ClusterKeys, 'rotateDataKey'>
  readonly proposer: Proposer
}

/** Access to this node's membership for manager operations. */
export interface ManagerAccess<M> {
  /**
   * Returns the running member. `forceNewCluster` replaces it with a new instance.
   * @throws NOT_MANAGER
   */
  readonly manager: () => M
  /** Forces a new cluster on this node. */
  readonly forceNewCluster: (requester: Requester | undefined) => Promise<unknown>
  readonly clock: Clock
}

/** The node to revoke and the user who requested it. */
export interface RevokeRequest {
  readonly id: string
  readonly force: boolean
  readonly requester: Requester | undefined
}

/**
 * Demotes a manager and replaces the root key. Resolves once the swarm no longer needs the node.
 * @throws FAILED_PRECONDITION if `force` is required but not set; UNAVAILABLE, TIMED_OUT
 */
export async function removeVote(
  swarm: ManagerAccess<VoteRemover>,
  request: RevokeRequest,
): Promise<void> {
  const { id, force, requester } = request
  if (!(await hasQuorum(swarm.manager()))) {
    assertMayForceNewCluster(swarm.manager(), request)
    await swarm.forceNewCluster(requester)
  }
  const member = swarm.manager()
  const { store } = member
  const isVoter = (): boolean => votersOf(member).includes(id)
  const down = isVoter() ? await downVotersNeeded(member, id) : []
  if (down.length > 0 && !force) throw quorumLossError(member, id, down)
  const suspended = down.filter((voter) => store.get('nodes', voter)?.spec.Role === 'manager')
  await demote(member, [id, ...suspended], requester)
  await waitForDemotion({ store, clock: swarm.clock }, id, isVoter)
  if (suspended.length > 0) await promoteAgain(member, suspended, requester)
  if (!isVoter()) return
  if (!force || !(await isMajorityUp(member, id))) throw stillVoterError(member, request)
}

async function hasQuorum(member: VoteRemover): Promise<boolean> {
  if (!(await isMajorityUp(member))) return false
  try {
    return await member.raft.read(() => true, { timeoutMs: PROPOSE_TIMEOUT_MS })
  } catch (error) {
    if (isSwarmError(error, 'TIMED_OUT')) return false
    throw error
  }
}

/**
 * Throws unless `force` is set and this node and `id` are the only voters. With two voters, this
 * node has every committed entry, so forcing a new cluster loses nothing.
 */
function assertMayForceNewCluster(member: VoteRemover, { id, force }: RevokeRequest): void {
  const voters = votersOf(member)
  const name = formatNodeNames(member.store, [id])
  if (voters.length !== 2 || !voters.includes(id) || !voters.includes(member.nodeId)) {
    // Avoid NO_LEADER, because the API replaces that error's message with Docker's.
    throw new SwarmError(
      'UNAVAILABLE',
      `node ${name} cannot be revoked while the swarm has no leader. Bring a majority of the ` +
        'managers back. If they are lost, run `skein swarm init --force-new-cluster`, revoke the ' +
        'node, and run `skein swarm ca --rotate`',
    )
  }
  if (force) return
  throw preconditionError(
    `node ${name}: its vote cannot be removed, because the swarm has no quorum without it. With ` +
      '--force, this node first forces a new cluster and becomes the only manager',
  )
}

/**
 * Demotes the nodes, replaces the root key and retires the SPIFFE roots in the same transaction.
 * This cannot be done later, because a retried command would see the revoked node as a worker.
 */
function demote(
  { store, keys, proposer, nodeId }: VoteRemover,
  ids: readonly string[],
  requester: Requester | undefined,
): Promise<void> {
  const derive = (): readonly Action[] => [
    ...ids.flatMap((id) => store.get('nodes', id) ?? []).map((node) => withRole(node, 'worker')),
    ...(features(store).managerKeys
      ? keys.rotateDataKey(store, { without: ids, root: true, tokens: true })
      : []),
    ...retireRoots(store, { urgency: 'urgent', areKeysExposed: true }),
  ]
  return proposeContended(onBehalfOf(proposer, requester, nodeId), derive, isKeyContention)
}

/**
 * Whether the error may be a conflict with the leader, which creates and removes the managers'
 * copies of the data key as roles change.
 */
export function isKeyContention(error: unknown): boolean {
  return isOutOfSequence(error) || isSwarmError(error, 'ALREADY_EXISTS', 'NOT_FOUND')
}

/**
 * Makes the nodes managers again and drops their certificates, which the old root key signed. The
 * leader issues new certificates.
 */
function promoteAgain(
  { store, proposer, nodeId }: VoteRemover,
  ids: readonly string[],
  requester: Requester | undefined,
): Promise<void> {
  return proposeContended(onBehalfOf(proposer, requester, nodeId), () =>
    ids
      .flatMap((id) => store.get('nodes', id) ?? [])
      .map(({ certificate: _old, ...node }) => withRole(node, 'manager')),
  )
}

function quorumLossError({ store }: VoteRemover, id: string, down: readonly string[]): SwarmError {
  return preconditionError(
    `node ${formatNodeNames(store, [id])}: removing its vote would leave the swarm without a quorum, ` +
      `because these managers are down: ${formatNodeNames(store, down)}. Bring them back first, or use ` +
      '--force: they then lose their votes until they return, and the swarm depends on the ' +
      'managers that are up',
  )
}

function stillVoterError({ store }: VoteRemover, { id, force }: RevokeRequest): SwarmError {
  const advice = force
    ? 'The swarm would have no quorum without it; bring the other managers back and try again'
    : 'Try again, or use --force to cut it off while it still has its vote'
  return new SwarmError(
    'TIMED_OUT',
    `node ${formatNodeNames(store, [id])} is demoted but not revoked yet, because the leader has not ` +
      `removed its vote. As a manager it could read every secret. ${advice}`,
  )
}
