/**
 * The first half of revoking a manager. Removing a node cuts its links, so a voter must lose its
 * vote before that, while it can still help to commit the change. It is demoted through the store,
 * which a leader of any release understands.
 *
 *   the other voters have a majority that is up ─► demote it
 *   they do not                                 ─► --force: first demote those that are down, and
 *                                                  promote them again, which waits for their return
 *   no quorum, and it is the only other voter   ─► --force: force a new cluster here
 *   no quorum otherwise                         ─► refuse, since the others may have one elsewhere
 */
import type { Requester } from '../../identity/requester.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { features } from '../../store/features.ts'
import { isOutOfSequence, proposeContended } from '../../store/transactions/contended-proposal.ts'
import { waitForDemotion, withRole } from '../../store/demotion.ts'
import { onBehalf } from '../../store/transactions/transaction.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { ClusterKeys } from '../keys/cluster-keys.ts'
import { PROPOSE_TIMEOUT_MS } from '../limits.ts'
import type { SwarmRaft } from '../swarm-raft.ts'
import { isMajorityUp, namesOf, votersMissedWithout, votersOf } from './votes.ts'
import type { VotingMember } from './votes.ts'

/** A manager, as far as removing another one's vote concerns it. */
export interface VoteRemover extends VotingMember {
  readonly raft: Pick<SwarmRaft, 'configuration' | 'read'>
  readonly keys: Pick<ClusterKeys, 'rotateDataKey'>
  readonly proposer: Proposer
}

/** This node's membership. */
export interface Managing<M> {
  /** The running member, which is a new one after `forceNewCluster`. @throws NOT_MANAGER */
  readonly manager: () => M
  /** Forces a new cluster on this node. */
  readonly goOnAlone: (asker: Requester | undefined) => Promise<unknown>
  readonly clock: Clock
}

/** Which node to revoke, and on whose behalf. */
export interface RevokeRequest {
  readonly id: string
  readonly force: boolean
  readonly asker: Requester | undefined
}

/**
 * Demotes a manager and replaces the root key. Resolves when the swarm no longer needs the node.
 * @throws FAILED_PRECONDITION without `force` where it is needed, UNAVAILABLE, TIMED_OUT
 */
export async function removeVote(
  swarm: Managing<VoteRemover>,
  request: RevokeRequest,
): Promise<void> {
  const { id, force, asker } = request
  if (!(await hasQuorum(swarm.manager()))) {
    assertMayGoOnAlone(swarm.manager(), request)
    await swarm.goOnAlone(asker)
  }
  const member = swarm.manager()
  const { store } = member
  const votes = (): boolean => votersOf(member).includes(id)
  const down = votes() ? await votersMissedWithout(member, id) : []
  if (down.length > 0 && !force) throw quorumAtStake(member, id, down)
  const suspended = down.filter((one) => store.get('nodes', one)?.spec.Role === 'manager')
  await demote(member, [id, ...suspended], asker)
  await waitForDemotion({ store, clock: swarm.clock }, id, votes)
  if (suspended.length > 0) await promoteAgain(member, suspended, asker)
  if (!votes()) return
  if (!force || !(await isMajorityUp(member, id))) throw stillVotes(member, request)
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

/** With two voters this one has every committed entry, so forcing a cluster loses nothing. */
function assertMayGoOnAlone(member: VoteRemover, { id, force }: RevokeRequest): void {
  const voters = votersOf(member)
  const name = namesOf(member.store, [id])
  if (voters.length !== 2 || !voters.includes(id) || !voters.includes(member.nodeId)) {
    // Not NO_LEADER, whose message the API replaces with Docker's.
    throw new SwarmError(
      'UNAVAILABLE',
      `node ${name}: cannot be revoked while the swarm has no leader. Bring a majority of the ` +
        'managers back. If they are lost, run `skein swarm init --force-new-cluster`, revoke the ' +
        'node, and run `skein swarm ca --rotate`',
    )
  }
  if (force) return
  throw new SwarmError(
    'FAILED_PRECONDITION',
    `node ${name}: its vote cannot be removed, because the swarm has no quorum without it. With ` +
      '--force, this node first forces a new cluster and becomes the only manager',
  )
}

/** The root key is replaced here, because a repeated command would take the node for a worker. */
function demote(
  { store, keys, proposer, nodeId }: VoteRemover,
  ids: readonly string[],
  asker: Requester | undefined,
): Promise<void> {
  const derive = (): readonly Action[] => [
    ...ids.flatMap((id) => store.get('nodes', id) ?? []).map((node) => withRole(node, 'worker')),
    ...(features(store).managerKeys
      ? keys.rotateDataKey(store, { without: ids, root: true, tokens: true })
      : []),
  ]
  return proposeContended(onBehalf(proposer, asker, nodeId), derive, isKeyContention)
}

/** While managers change, the leader also creates and removes their copies of the data key. */
export function isKeyContention(error: unknown): boolean {
  return (
    isOutOfSequence(error) ||
    isSwarmError(error, 'ALREADY_EXISTS') ||
    isSwarmError(error, 'NOT_FOUND')
  )
}

/** Without their certificates, which the old root key signed: the leader issues new ones. */
function promoteAgain(
  { store, proposer, nodeId }: VoteRemover,
  ids: readonly string[],
  asker: Requester | undefined,
): Promise<void> {
  return proposeContended(onBehalf(proposer, asker, nodeId), () =>
    ids
      .flatMap((id) => store.get('nodes', id) ?? [])
      .map(({ certificate: _old, ...node }) => withRole(node, 'manager')),
  )
}

function quorumAtStake({ store }: VoteRemover, id: string, down: readonly string[]): SwarmError {
  return new SwarmError(
    'FAILED_PRECONDITION',
    `node ${namesOf(store, [id])}: removing its vote would leave the swarm without a quorum, ` +
      `because these managers are down: ${namesOf(store, down)}. Bring them back first, or use ` +
      '--force: they then lose their votes until they return, and the swarm depends on the ' +
      'managers that are up',
  )
}

function stillVotes({ store }: VoteRemover, { id, force }: RevokeRequest): SwarmError {
  const advice = force
    ? 'The swarm would have no quorum without it; bring the other managers back and try again'
    : 'Try again, or use --force to cut it off while it still has its vote'
  return new SwarmError(
    'TIMED_OUT',
    `node ${namesOf(store, [id])}: is demoted but not revoked yet, because the leader has not ` +
      `removed its vote. As a manager it could read every secret. ${advice}`,
  )
}
