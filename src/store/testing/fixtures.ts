/**
 * Small valid objects for tests of the store and of the code that reads it. Each function takes the
 * fields that matter to the test, and gives the rest the simplest values that real nodes would
 * write.
 */
import { FIRST_FORMAT, LATEST_FORMAT } from '../format.ts'
import type { Cluster } from '../tables/cluster.ts'
import type { Node } from '../tables/nodes.ts'
import { ROLLOUT_ID, type ReleaseRollout } from '../tables/release-rollout.ts'
import type { Service } from '../tables/services.ts'
import type { Task } from '../tables/tasks.ts'
import type { ServiceSpec, TaskSpec } from '../specs/spec.ts'
import type { Store } from '../store.ts'
import type {
  Action,
  Draft,
  ReportViolationAction,
  Transaction,
  TransactionResult,
} from '../transactions/transaction.ts'

/** A timestamp for drafts. No logic depends on it. */
export const FIXTURE_TIME = '2026-01-01T00:00:00.000Z'

/** A ready, active worker with 4 CPUs and 4 GiB. */
export function nodeDraft(id: string, fields: Partial<Draft<Node>> = {}): Draft<Node> {
  return {
    id,
    spec: { Role: 'worker', Availability: 'active' },
    peerId: `peer-${id}`,
    addresses: ['/ip4/127.0.0.1/tcp/2377'],
    advertiseHost: '127.0.0.1',
    description: {
      hostname: `host-${id}`,
      platform: { os: 'linux', architecture: 'x86_64' },
      resources: { nanoCpus: 4e9, memoryBytes: 4 * 1024 ** 3 },
      engineVersion: '0.1.0',
      engineLabels: {},
      executor: { name: 'process', isolation: 'process', reason: 'fixture' },
      balancer: { name: 'nftables', reason: 'fixture' },
    },
    status: { state: 'ready', message: '' },
    ...fields,
  }
}

/** A running rollout of release 0.4.0. */
export function rolloutDraft(fields: Partial<Draft<ReleaseRollout>> = {}): Draft<ReleaseRollout> {
  return {
    id: ROLLOUT_ID,
    version: '0.4.0',
    digests: { x64: `sha256:${'a'.repeat(64)}` },
    state: 'running',
    trialTimeoutMs: 60_000,
    monitorMs: 1_000,
    skipped: [],
    handovers: 0,
    ...fields,
  }
}

/** A template that runs `web:1`. */
export function taskSpec(fields: Partial<TaskSpec> = {}): TaskSpec {
  return { ContainerSpec: { Image: 'web:1' }, ...fields }
}

/** A replicated service spec. */
export function serviceSpec(
  name: string,
  replicas = 1,
  fields: Partial<ServiceSpec> = {},
): ServiceSpec {
  return {
    Name: name,
    TaskTemplate: taskSpec(),
    Mode: { Replicated: { Replicas: replicas } },
    ...fields,
  }
}

export function serviceDraft(id: string, spec: ServiceSpec): Draft<Service> {
  return { id, spec, specVersion: 0 }
}

/** A running task in slot 1. */
export function taskDraft(id: string, fields: Partial<Draft<Task>> = {}): Draft<Task> {
  return {
    id,
    serviceId: 'service',
    slot: 1,
    nodeId: 'node',
    spec: taskSpec(),
    specVersion: 1,
    serviceName: 'web',
    desiredState: 'running',
    status: { state: 'running', timestamp: FIXTURE_TIME, message: 'started' },
    ports: [],
    attempt: 0,
    ...fields,
  }
}

/** A cluster with an address pool for node subnets, by default in the format of a new swarm. */
export function clusterDraft({
  format = LATEST_FORMAT,
  ...fields
}: Partial<Draft<Cluster>> = {}): Draft<Cluster> {
  return {
    id: 'cluster',
    spec: { Name: 'default' },
    rootPublicKey: new Uint8Array(32),
    sealedSecrets: new Uint8Array(8),
    addressPools: ['10.0.0.0/8'],
    subnetSize: 24,
    // Release 0.1.0 did not store its format.
    ...(format === FIRST_FORMAT ? {} : { format }),
    ...fields,
  }
}

export function transactionOf(requestId: string, actions: readonly Action[]): Transaction {
  return { requestId, at: FIXTURE_TIME, actions }
}

/** Applies `actions` as one log entry. Returns whether the store accepted them. */
export function maybeWriteTo(store: Store, ...actions: readonly Action[]): boolean {
  return applyNext(store, actions).ok
}

/** Applies `actions` as one log entry. Throws if the store rejects them. */
export function writeTo(store: Store, ...actions: readonly Action[]): void {
  const result = applyNext(store, actions)
  if (!result.ok) throw new Error(result.message)
}

function applyNext(store: Store, actions: readonly Action[]): TransactionResult {
  const index = store.index + 1
  return store.applyTransaction(transactionOf(`r${index}`, actions), index)
}

/** A node's report that it refused the container `name`. */
export function violationAction(nodeId: string, name = 'probe'): ReportViolationAction {
  const rules = [{ rule: 'privileged', field: 'HostConfig.Privileged', reason: 'not allowed' }]
  const who = { at: FIXTURE_TIME, user: 'ann', command: 'run' }
  const what = { outcome: 'refused', kind: 'container', name, rules } as const
  return { type: 'reportViolation', nodeId, report: { ...who, ...what, count: 1, dropped: 0 } }
}
