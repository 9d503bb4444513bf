/**
 * Revokes a node that can no longer be trusted, for example because it was stolen or given away. A
 * manager first loses its vote (`vote-removal.ts`). Then the node is removed, and the shared keys
 * and tokens that it knew are replaced. Without the `managerKeys` feature, only the join tokens are
 * replaced. The same transaction retires the SPIFFE roots, so any leader can finish their rotation.
 */
import type { NodeRevocation } from './node-revocation.ts'
import { preconditionError } from '../../base/errors.ts'
import { distrustVolumes } from '../../control/volumes/volume-choices.ts'
import { features } from '../../store/features.ts'
import { readAuthority, retireRoots, waitForUrgentRotation } from '../../store/spiffe-authority.ts'
import type { Requester } from '../../identity/requester.ts'
import { TRANSACTION_ACTIONS_MAX, onBehalfOf } from '../../store/transactions/transaction.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { ClusterKeys } from '../keys/cluster-keys.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import type { StoreView } from '../../store/view.ts'
import { assessExposure } from './exposure.ts'
import { isKeyContention, removeVote } from './vote-removal.ts'
import type { ManagerAccess, RevokeRequest, VoteRemover } from './vote-removal.ts'
import { votersOf } from './votes.ts'

/** The parts of a manager that are needed to revoke a node. */
interface Revoker extends VoteRemover {
  readonly keys: Pick<ClusterKeys, 'rotateDataKey' | 'rotateTokens'>
  /** The API's view of the store, which returns decrypted specs. */
  readonly context: { readonly store: StoreView }
}

/**
 * Permanently removes a node, whatever its role.
 * @throws NOT_FOUND; FAILED_PRECONDITION for this node itself; the errors of {@link removeVote}
 */
export async function revokeNode(
  swarm: ManagerAccess<Revoker>,
  request: RevokeRequest,
): Promise<NodeRevocation> {
  const { id, requester } = request
  const member = swarm.manager()
  if (id === member.nodeId) {
    throw preconditionError(`node ${id} cannot revoke itself; revoke it from another manager`)
  }
  const isVoter = votersOf(member).includes(id)
  const revocation = assessExposure(member.context.store, { id, isVoter })
  if (revocation.wasManager) await removeVote(swarm, request)
  await expel(swarm.manager(), { id, wasManager: revocation.wasManager }, requester)
  const { store } = swarm.manager()
  if (readAuthority(store) === undefined) return revocation
  const isRotated = await waitForUrgentRotation({ store, clock: swarm.clock })
  return { ...revocation, identities: isRotated ? 'rotated' : 'pending' }
}

/** Removes a node that the quorum does not need, and replaces the data key and the join tokens. */
export async function expel(
  member: Pick<Revoker, 'nodeId' | 'store' | 'keys' | 'proposer'>,
  { id, wasManager }: { readonly id: string; readonly wasManager: boolean },
  requester: Requester | undefined,
): Promise<void> {
  const { store, keys, nodeId } = member
  const proposer = onBehalfOf(member.proposer, requester, nodeId)
  const removal: Action = { type: 'remove', table: 'nodes', id }
  // This comes first, because a member could take over the volumes as soon as the node is gone.
  while (distrustVolumes(store, id).length > 0) {
    await proposeContended(proposer, () => distrustVolumes(store, id))
  }
  if (features(store).managerKeys) {
    const rotation = { without: [id], tokens: true }
    const buildActions = (): readonly Action[] => [
      ...(store.get('nodes', id) === undefined ? [] : [removal]),
      ...keys.rotateDataKey(store, rotation),
      ...retireRoots(store, { urgency: 'urgent', areKeysExposed: wasManager }),
    ]
    await proposeContended(proposer, buildActions, isKeyContention)
  } else {
    // The node may have the data key, which cannot be replaced, so remove it before rotating the
    // tokens.
    await proposer.propose([removal])
    await proposeContended(proposer, () => [
      keys.rotateTokens(store, { worker: true, manager: true }),
    ])
  }
  // Remove the node's image names last, when it can no longer define new ones.
  while (imageNameRemovals(store, id).length > 0) {
    await proposeContended(proposer, () => imageNameRemovals(store, id))
  }
}

/** Returns the actions that remove the image names that the node defined, one batch at a time. */
function imageNameRemovals(store: StoreView, node: string): readonly Action[] {
  const found = store.find('imageNames', 'nodeId', node).slice(0, TRANSACTION_ACTIONS_MAX)
  return found.map(({ id }) => ({ type: 'remove', table: 'imageNames', id }))
}
