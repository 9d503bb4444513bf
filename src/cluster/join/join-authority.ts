/**
 * Admits a joining node that has proved it knows a join secret. The manager proposes a node record
 * with the role and labels that the secret grants, and returns the data that a member needs to
 * start. If the node is already a member (the first reply was lost), its addresses are refreshed
 * and it gets the same reply.
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { JoinSecrets } from '../../identity/join-proof.ts'
import { isUsedBy } from '../../identity/one-time-secrets.ts'
import type { Member } from '../../mesh/interfaces.ts'
import type { JoinAuthority, JoiningNode } from '../../mesh/join/join-server.ts'
import type { LabelledTokenSpec } from '../../store/tables/labelled-tokens.ts'
import type { Node, NodeDescription } from '../../store/tables/nodes.ts'
import { onBehalfOf } from '../../store/transactions/transaction.ts'
import type { Action, Draft, Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { dataKeyForNewManager } from '../upgrade/data-key-exchange.ts'
import { assertCanReadLog } from '../upgrade/format-checks.ts'
import { formatOf } from '../../store/format.ts'
import { currentCluster, type ClusterKeys } from '../keys/cluster-keys.ts'
import { isOutOfSequence, proposeContended } from '../../store/transactions/contended-proposal.ts'
import { labelledAdmission, labelledSecrets } from './labelled-admission.ts'
import { membersOf } from '../links/members.ts'
import type { AdmissionRecord } from '../membership-file.ts'

/**
 * The data that a new member receives. It is encrypted for the node that authenticated with the
 * join secret.
 */
export interface Admission {
  readonly clusterId: string
  readonly rootPublicKey: Uint8Array
  readonly members: readonly Member[]
  readonly role: 'manager' | 'worker'
  /** The swarm's format and its managers. Managers that only read format 1 send neither. */
  readonly format?: number
  readonly admission?: AdmissionRecord
  /** Only sent to managers, and only while the swarm lacks the `managerKeys` feature. */
  readonly dataKey?: Uint8Array
}

/** The details that a joining node sends about itself. */
export interface JoinDetails {
  readonly addresses: readonly string[]
  readonly advertiseHost: string
  readonly availability: 'active' | 'pause' | 'drain'
  readonly description: NodeDescription
  /** The newest log format that the node reads. Nodes that only read format 1 omit it. */
  readonly format?: number
  /** Set by a node that joins with a token file. */
  readonly isWorkerOnly?: boolean
}

interface Components {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly keys: ClusterKeys
}

/**
 * The requester recorded for joins. The user is empty because a join is only identified by its
 * token.
 */
const JOIN_REQUESTER = { user: '', command: 'swarm join' }

/** Builds the join authority of the manager `nodeId`. */
export function joinAuthority(components: Components, nodeId: string): JoinAuthority {
  const { store, keys } = components
  const labelled = labelledSecrets(components)
  return {
    rootPublicKey: () => currentCluster(store).rootPublicKey,
    certificate: () => store.get('nodes', nodeId)?.certificate,
    secrets: (): JoinSecrets => {
      const { workerSecret, managerSecret, once } = keys.secrets(store)
      return { worker: workerSecret, manager: managerSecret, once, labelled: labelled() }
    },
    admit: (joining) =>
      admit(
        { ...components, proposer: onBehalfOf(components.proposer, JOIN_REQUESTER, nodeId) },
        joining,
      ),
  }
}

export function managerTokenRefused(): SwarmError {
  return new SwarmError(
    'UNAUTHENTICATED',
    "a token file cannot hold a manager's token; use a worker's token, and promote the node later",
  )
}

function certifiedNodeIds(store: StoreView): readonly string[] {
  return store.list('nodes').flatMap(({ id, certificate }) => (certificate === undefined ? [] : id))
}

async function admit(components: Components, joining: JoiningNode): Promise<Admission> {
  const { store, keys } = components
  const details = joining.details as JoinDetails
  assertCanReadLog(store, details)
  if (details.isWorkerOnly === true && joining.role === 'manager') throw managerTokenRefused()
  await recordJoin(components, joining)
  const { id, rootPublicKey } = currentCluster(store)
  const base = {
    clusterId: id,
    rootPublicKey,
    members: membersOf(store),
    role: joining.role,
    format: formatOf(store),
    admission: { index: store.index, managers: certifiedNodeIds(store) },
  }
  if (joining.role === 'worker') return base
  const dataKey = dataKeyForNewManager(store, keys)
  return { ...base, ...withoutUndefined({ dataKey }) }
}

/** Writes the node record with its labels and counts the token's use in a single transaction. */
async function recordJoin(components: Components, joining: JoiningNode): Promise<void> {
  const { store, proposer } = components
  await proposeContended(
    proposer,
    () => {
      const { labels, actions } = labelledAdmission(components, joining)
      const record = nodeRecordActions(components, joining, labels)
      return [...record, ...actions, ...tokenUseActions(components, joining)]
    },
    (error) =>
      isOutOfSequence(error) ||
      recordChanged(error, store, joining) ||
      // The token was removed, which the next attempt reports.
      (joining.labelled !== undefined && isSwarmError(error, 'NOT_FOUND')),
  )
}

function nodeRecordActions(
  { store, keys }: Components,
  joining: JoiningNode,
  Labels: LabelledTokenSpec['Labels'],
): readonly Action[] {
  const details = joining.details as JoinDetails
  const existing = store.get('nodes', joining.nodeId)
  if (existing === undefined) {
    const node = buildNode(joining, details)
    const object = { ...node, spec: { ...node.spec, Labels } }
    const keyActions = joining.role === 'manager' ? keys.grantDataKey(store, object) : []
    return [{ type: 'create', table: 'nodes', object }, ...keyActions]
  }
  if (existing.spec.Role !== joining.role) {
    const problem = `node ${joining.nodeId} is already a member with the role ${existing.spec.Role}`
    throw new SwarmError('ALREADY_EXISTS', `${problem}; promote or demote it instead`)
  }
  const { addresses, advertiseHost, description } = details
  return [{ type: 'observeNode', id: joining.nodeId, addresses, advertiseHost, description }]
}

/**
 * Returns the actions that consume a one-time token. A member may rejoin with the token that it
 * used before. A removed node may not, because the token has already admitted it once.
 */
function tokenUseActions({ store, keys }: Components, joining: JoiningNode): readonly Action[] {
  const { oneTimeSecret, nodeId, peerId } = joining
  if (oneTimeSecret === undefined) return []
  const isMember = store.get('nodes', nodeId) !== undefined
  if (isMember && isUsedBy(keys.secrets(store).once, oneTimeSecret, peerId)) return []
  return [keys.useOneTimeToken(store, oneTimeSecret, peerId)]
}

/**
 * Whether the node's record was created by a concurrent join or removed in the meantime. The
 * actions must then be rebuilt.
 */
function recordChanged(error: unknown, store: StoreView, { nodeId }: JoiningNode): boolean {
  const exists = store.get('nodes', nodeId) !== undefined
  return isSwarmError(error, exists ? 'ALREADY_EXISTS' : 'NOT_FOUND')
}

/** Builds the record of a new member. */
export function buildNode(
  identity: {
    readonly nodeId: string
    readonly peerId: string
    readonly role: 'manager' | 'worker'
  },
  details: JoinDetails,
): Draft<Node> {
  return {
    id: identity.nodeId,
    spec: { Role: identity.role, Availability: details.availability, Labels: {} },
    peerId: identity.peerId,
    addresses: details.addresses,
    advertiseHost: details.advertiseHost,
    description: details.description,
    status: { state: 'unknown', message: 'joining' },
  }
}
