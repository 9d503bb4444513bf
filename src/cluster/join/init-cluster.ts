/**
 * `swarm init`: creates a single-node cluster. The Raft group is bootstrapped with this node as its
 * only voter, and the first transaction writes the cluster object and this node's record. The
 * membership file is written last, and keeps the node in the cluster across restarts.
 */
import type { InitRequest } from '../interfaces.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { Requester } from '../../identity/requester.ts'
import { onBehalfOf } from '../../store/transactions/transaction.ts'
import type { Action, Draft, Proposer } from '../../store/transactions/transaction.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { ClusterSpec } from '../../store/specs/cluster-spec.ts'
import { defaultPool } from './address-pool.ts'
import { raiseFormat } from '../upgrade/format-switch.ts'
import { buildNode } from './join-authority.ts'
import { INIT_TIMEOUT_MS, SUBNET_SIZE_DEFAULT } from '../limits.ts'
import type { SwarmMember } from '../member.ts'
import type { NewClusterKeys } from '../keys/cluster-keys.ts'
import { writeMembership } from '../membership-file.ts'
import { membershipRecord, openMember, buildJoinDetails, type StartContext } from './start.ts'

/** Docker's defaults. */
const CLUSTER_SPEC_DEFAULT: ClusterSpec = {
  Name: 'default',
  Labels: {},
  Orchestration: { TaskHistoryRetentionLimit: 5 },
  Raft: {
    SnapshotInterval: 10_000,
    KeepOldSnapshots: 0,
    LogEntriesForSlowFollowers: 500,
    ElectionTick: 10,
    HeartbeatTick: 1,
  },
  Dispatcher: { HeartbeatPeriod: 5_000_000_000 },
  CAConfig: { NodeCertExpiry: 7_776_000_000_000_000 },
  TaskDefaults: {},
  EncryptionConfig: { AutoLockManagers: false },
}

/** Creates a cluster with this node as its first manager. */
export async function initCluster(
  start: StartContext,
  request: InitRequest,
  requester: Requester | undefined,
): Promise<SwarmMember> {
  const { random } = start.components
  const clusterId = newIdentifier(random)
  const keys = await start.keys.create(start.key.peerId)
  const node = buildFirstNode(start, keys, request)
  const { id: nodeId, peerId, addresses } = node
  const record = membershipRecord(start, {
    clusterId,
    members: [{ nodeId, peerId, addresses }],
    rootPublicKey: keys.rootPublicKey,
  })
  const requestedPools = request.addressPools
  const addressPools = requestedPools.length > 0 ? requestedPools : [await defaultPool(random)]
  const cluster = buildClusterObject(clusterId, keys, { ...request, addressPools })
  const member = await openMember(start, record, { bootstrap: true })
  try {
    const proposer = onBehalfOf(member.proposer, requester, nodeId)
    await proposeFirstTransaction(proposer, cluster, { self: node, dataKey: keys.dataKey })
    await writeMembership(start.directory, record)
  } catch (error) {
    await member.close({ transfer: false })
    throw error
  }
  return member
}

function buildFirstNode(
  start: StartContext,
  keys: NewClusterKeys,
  request: InitRequest,
): Draft<Node> {
  const { nodeId, peerId } = start.key
  const details = buildJoinDetails(start, request.availability)
  return {
    ...buildNode({ nodeId, peerId, role: 'manager' }, details),
    status: { state: 'ready', message: '' },
    certificate: keys.certificate,
  }
}

function buildClusterObject(
  id: string,
  keys: NewClusterKeys,
  request: InitRequest,
): Draft<Cluster> {
  return {
    id,
    spec: { ...CLUSTER_SPEC_DEFAULT, ...request.spec },
    rootPublicKey: keys.rootPublicKey,
    sealedSecrets: keys.sealedSecrets,
    clearUntil: 0,
    addressPools: request.addressPools,
    ...(request.dataPathPort === undefined ? {} : { dataPathPort: request.dataPathPort }),
    subnetSize: request.subnetSize > 0 ? request.subnetSize : SUBNET_SIZE_DEFAULT,
  }
}

async function proposeFirstTransaction(
  proposer: Proposer,
  cluster: Draft<Cluster>,
  { self, dataKey }: { readonly self: Draft<Node>; readonly dataKey: Uint8Array },
): Promise<void> {
  const actions: Action[] = [
    { type: 'create', table: 'cluster', object: cluster },
    { type: 'create', table: 'nodes', object: self },
    { type: 'create', table: 'managerKeys', object: { id: self.id, box: dataKey } },
    raiseFormat(cluster.id),
  ]
  await proposer.propose(actions, { signal: AbortSignal.timeout(INIT_TIMEOUT_MS) })
}
