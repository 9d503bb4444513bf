/**
 * What follows when a node can no longer be trusted: it was stolen, or is given away. A manager
 * first loses its vote (`vote-removal.ts`). Then the node is removed, and everything that it knew
 * and others rely on is replaced. Without the `managerKeys` feature, only the join tokens are.
 */
import type { NodeRevocation } from '../../api/ports.ts'
import { SwarmError } from '../../base/errors.ts'
import { features } from '../../store/features.ts'
import { withoutPasswords } from '../../store/specs/local-volume.ts'
import { registryHost } from '../../formats/image-registry.ts'
import type { Requester } from '../../identity/requester.ts'
import { ACCOUNT } from '../../store/specs/spec.ts'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import { TRANSACTION_ACTIONS_MAX, onBehalf } from '../../store/transactions/transaction.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { ClusterKeys } from '../keys/cluster-keys.ts'
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import type { StoreView } from '../../store/view.ts'
import { isKeyContention, removeVote } from './vote-removal.ts'
import type { Managing, RevokeRequest, VoteRemover } from './vote-removal.ts'
import { votersOf } from './votes.ts'

/** A manager, as far as revoking concerns it. */
interface Revoker extends VoteRemover {
  readonly keys: Pick<ClusterKeys, 'rotateDataKey' | 'rotateTokens'>
  /** Specs are in clear text there. */
  readonly context: { readonly store: StoreView }
}

/**
 * Removes a node for good, whatever its role.
 * @throws NOT_FOUND; FAILED_PRECONDITION for this node itself; as {@link removeVote}
 */
export async function revokeNode(
  swarm: Managing<Revoker>,
  request: RevokeRequest,
): Promise<NodeRevocation> {
  const { id, asker } = request
  const member = swarm.manager()
  if (id === member.nodeId) {
    const message = `node ${id}: is this node itself; revoke it on another manager`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  const revocation = exposureOf(member, id)
  if (revocation.wasManager) await removeVote(swarm, request)
  await expel(swarm.manager(), id, asker)
  return revocation
}

/** What the node could read. @throws NOT_FOUND */
function exposureOf(member: Revoker, id: string): NodeRevocation {
  const { store, context } = member
  const node = store.get('nodes', id)
  if (node === undefined) throw new SwarmError('NOT_FOUND', `node ${id} not found`)
  const wasManager =
    node.spec.Role === 'manager' ||
    node.certificate !== undefined ||
    store.get('managerKeys', id) !== undefined ||
    votersOf(member).includes(id)
  // Until the log holds the managers' keys, every node stores every environment in clear text.
  const keepsKeys = !features(store).managerKeys
  const services = context.store.list('services').filter(({ id: serviceId }) => {
    if (wasManager || keepsKeys) return true
    return store.find('tasks', 'serviceId', serviceId).some((one) => one.nodeId === id)
  })
  const secrets = secretsOf(store, id, wasManager)
  const { hostname: name } = node.description
  return { name, wasManager, keepsKeys, secrets, services: services.flatMap(seenOf) }
}

/** Removes a node that the quorum does not need, and replaces the data key and the join tokens. */
export async function expel(
  member: Pick<Revoker, 'nodeId' | 'store' | 'keys' | 'proposer'>,
  id: string,
  asker: Requester | undefined,
): Promise<void> {
  const { store, keys, nodeId } = member
  const proposer = onBehalf(member.proposer, asker, nodeId)
  const removal: Action = { type: 'remove', table: 'nodes', id }
  if (features(store).managerKeys) {
    const renewal = { without: [id], tokens: true }
    const derive = (): readonly Action[] => [
      ...(store.get('nodes', id) === undefined ? [] : [removal]),
      ...keys.rotateDataKey(store, renewal),
    ]
    await proposeContended(proposer, derive, isKeyContention)
  } else {
    // The node may have the data key, which cannot be replaced, so it must not get the new tokens.
    await proposer.propose([removal])
    await proposeContended(proposer, () => [
      keys.rotateTokens(store, { worker: true, manager: true }),
    ])
  }
  // Only when it can give no more.
  while (imageNamesOf(store, id).length > 0) {
    await proposeContended(proposer, () => imageNamesOf(store, id))
  }
}

/** Removes what image names mean by the word of the node; a part at a time. */
function imageNamesOf(store: StoreView, node: string): readonly Action[] {
  const found = store.find('imageNames', 'nodeId', node).slice(0, TRANSACTION_ACTIONS_MAX)
  return found.map(({ id }) => ({ type: 'remove', table: 'imageNames', id }))
}

/** Names of the secrets that a node has keys for. */
function secretsOf(store: StoreView, nodeId: string, isManager: boolean): readonly string[] {
  const tasks = store.find('tasks', 'nodeId', nodeId)
  const given = new Set(tasks.flatMap(({ secretKeys = {} }) => Object.keys(secretKeys)))
  const known = store.list('secrets').filter(({ id }) => isManager || given.has(id))
  return known.map(({ spec }) => spec.Name).toSorted()
}

/** What of a service is secret, now and before its last change. */
function seenOf({ spec, previousSpec }: Service): NodeRevocation['services'] {
  const both = [spec, previousSpec].flatMap((one) => one?.TaskTemplate.ContainerSpec ?? [])
  const texts = both.flatMap(({ Env }) => Env ?? [])
  const variables = [...new Set(texts.map((text) => text.split('=')[0] ?? ''))]
  const withAccount = both.filter((container) => container[ACCOUNT] !== undefined)
  const registries = [...new Set(withAccount.map((one) => registryHost(one.Image) ?? 'docker.io'))]
  const mounts = both.flatMap(({ Mounts }) => Mounts ?? []).filter(hasPassword)
  const volumes = [...new Set(mounts.map(({ Source, Target }) => Source || Target))]
  if (variables.length + registries.length + volumes.length === 0) return []
  return [{ name: spec.Name, variables, registries, volumes }]
}

function hasPassword({ VolumeOptions }: MountSpec): boolean {
  const { o = '' } = VolumeOptions?.DriverConfig?.Options ?? {}
  return withoutPasswords(o) !== o
}
