/**
 * A sample log for each released format. It covers the format's actions and tables, rejected
 * entries, repeated requests and corrupt entries. Tests apply the log and compare the results with
 * those recorded from the corresponding release.
 */
import type { encodeTransaction as Encode } from '../codec.ts'
import { FIRST_FORMAT, releaseOf } from '../format.ts'
import type { TaskStatus } from '../tables/tasks.ts'
import type { Action, Draft } from '../transactions/transaction.ts'
import {
  FIXTURE_TIME,
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  taskSpec,
  transactionOf,
  violationAction,
} from './fixtures.ts'
import type { OverrideReport } from '../audit/override-report.ts'
import type { Backup } from '../tables/backups.ts'
import type { Channel } from '../tables/channels.ts'
import type { Network } from '../tables/networks.ts'
import type { Node } from '../tables/nodes.ts'
import type { Service } from '../tables/services.ts'
import type { StoredVolume } from '../tables/volumes.ts'

const MANAGER = { Role: 'manager', Availability: 'active' } as const
const WORKER = { Role: 'worker', Availability: 'drain', Labels: { rack: 'é' } } as const
const POLICY = { Condition: 'on-failure', Delay: 2_000_000_000, MaxAttempts: 3 } as const

function status(state: TaskStatus['state'], fields: Partial<TaskStatus> = {}): TaskStatus {
  return { state, timestamp: '2026-01-02T03:04:05.678Z', message: state, ...fields }
}

function network(id: string, name: string): Draft<Network> {
  return { id, spec: { Name: name, Driver: 'overlay' }, subnet: '10.9.0.0/24', gateway: '10.9.0.1' }
}

const endpoint: Service['endpoint'] = {
  ports: [{ protocol: 'tcp', targetPort: 80, publishedPort: 8080, publishMode: 'ingress' }],
  allocatedFor: 2,
  virtualAddresses: [{ networkId: 'net1', address: '10.9.0.2' }],
  networks: [{ networkId: 'net1', aliases: ['www'] }],
}

const put = {
  node: (object: Draft<Node>, version: number): Action => ({
    type: 'update',
    table: 'nodes',
    object,
    version,
  }),
  service: (object: Draft<Service>, version: number): Action => ({
    type: 'update',
    table: 'services',
    object,
    version,
  }),
}

function newService(id: string, name: string): Action {
  return { type: 'create', table: 'services', object: serviceDraft(id, serviceSpec(name)) }
}

/** Each list of actions is one transaction. The comments explain why some are rejected. */
const TRANSACTIONS: readonly (readonly Action[])[] = [
  [
    { type: 'create', table: 'cluster', object: clusterDraft({ format: FIRST_FORMAT }) },
    { type: 'create', table: 'nodes', object: nodeDraft('n1', { spec: MANAGER }) },
    { type: 'create', table: 'nodes', object: nodeDraft('n2', { certificate: Uint8Array.of(7) }) },
  ],
  [
    { type: 'create', table: 'networks', object: network('net1', 'front') },
    newService('s1', 'web'),
    newService('s2', 'db'),
  ],
  // Duplicate names and keys.
  [newService('s3', 'web')],
  [newService('s1', 'other')],
  [{ type: 'create', table: 'networks', object: network('net2', 'front') }],
  [{ type: 'create', table: 'nodes', object: nodeDraft('n3', { peerId: 'peer-n1' }) }],
  // Every action is invalid. Which error is reported first is part of the format.
  [
    newService('s4', 'web'),
    { type: 'create', table: 'networks', object: network('net3', 'front') },
    { type: 'create', table: 'nodes', object: nodeDraft('n4', { peerId: 'peer-n1' }) },
    put.node(nodeDraft('n1', { spec: WORKER }), 1),
  ],
  // The last manager cannot be demoted or removed.
  [put.node(nodeDraft('n1', { spec: WORKER }), 1)],
  [{ type: 'remove', table: 'nodes', id: 'n1' }],
  // The spec version only changes when the spec does.
  [put.service({ ...serviceDraft('s1', serviceSpec('web')), endpoint }, 2)],
  [
    put.service(
      {
        ...serviceDraft('s1', serviceSpec('web', 3)),
        endpoint,
        updateStatus: { state: 'updating', startedAt: 'then', message: 'm' },
      },
      10,
    ),
  ],
  [put.service(serviceDraft('s1', serviceSpec('www', 3)), 10)],
  [put.service(serviceDraft('s9', serviceSpec('www', 3)), 10)],
  [
    {
      type: 'create',
      table: 'tasks',
      object: taskDraft('t1', {
        serviceId: 's1',
        nodeId: 'n2',
        spec: taskSpec({ RestartPolicy: POLICY }),
        status: status('assigned'),
        address: '10.0.1.2',
        networks: [{ networkId: 'net1', aliases: [] }],
        ports: endpoint.ports,
      }),
    },
    { type: 'create', table: 'tasks', object: taskDraft('t2', { serviceId: 's2', nodeId: 'n2' }) },
    { type: 'create', table: 'tasks', object: taskDraft('t3', { serviceId: 'gone' }) },
  ],
  [{ type: 'observeTask', id: 't1', nodeId: 'n2', status: status('running') }],
  [{ type: 'observeTask', id: 't1', nodeId: 'n2', status: status('preparing') }],
  [{ type: 'observeTask', id: 't1', nodeId: 'n1', status: status('failed') }],
  [{ type: 'observeTask', id: 't1', nodeId: 'n2', status: status('orphaned') }],
  [{ type: 'observeTask', id: 't9', nodeId: 'n2', status: status('running') }],
  [
    {
      type: 'restartTask',
      predecessor: 't1',
      nodeId: 'n2',
      ...restartStatuses('failed', 'accepted'),
    },
  ],
  [
    {
      type: 'restartTask',
      predecessor: 't1',
      nodeId: 'n2',
      ...restartStatuses('failed', 'accepted'),
    },
  ],
  [
    {
      type: 'restartTask',
      predecessor: 't2',
      nodeId: 'n2',
      ...restartStatuses('running', 'accepted'),
    },
  ],
  [
    {
      type: 'restartTask',
      predecessor: 't2',
      nodeId: 'n2',
      ...restartStatuses('complete', 'starting'),
    },
  ],
  [
    {
      type: 'restartTask',
      predecessor: 't3',
      nodeId: 'node',
      ...restartStatuses('failed', 'accepted'),
    },
  ],
  [
    {
      type: 'restartTask',
      predecessor: 't9',
      nodeId: 'n2',
      ...restartStatuses('failed', 'accepted'),
    },
  ],
  [
    { type: 'desireTask', id: 't2', desiredState: 'remove' },
    { type: 'desireTask', id: 't2', desiredState: 'running' },
    { type: 'desireTask', id: 't9', desiredState: 'shutdown' },
  ],
  [{ type: 'update', table: 'tasks', object: taskDraft('t2'), version: 26 }],
  [
    {
      type: 'observeNode',
      id: 'n2',
      description: { ...nodeDraft('n2').description, hostname: 'pi', addresses: ['192.0.2.7'] },
      addresses: ['/ip4/192.0.2.7/tcp/2377'],
      advertiseHost: '192.0.2.7',
    },
  ],
  // A name that is released in the same transaction can be reused.
  [newService('s5', 'db'), { type: 'remove', table: 'services', id: 's2', version: 2 }],
  [{ type: 'remove', table: 'networks', id: 'net9' }],
  [{ type: 'remove', table: 'networks', id: 'net1', version: 9 }],
  [],
]

function restartStatuses(
  state: TaskStatus['state'],
  next: TaskStatus['state'],
): { readonly status: TaskStatus; readonly successorStatus: TaskStatus } {
  const container = { id: 'c', pid: 5, exitCode: 1 }
  return { status: status(state, { err: 'exit (1)', container }), successorStatus: status(next) }
}

const CIPHERTEXT = Uint8Array.of(1, 2, 3)

/** The actions and tables that format 2 added, applied after {@link TRANSACTIONS}. */
const SINCE_FORMAT_2: readonly (readonly Action[])[] = [
  [
    { type: 'create', table: 'managerKeys', object: { id: 'n1', box: CIPHERTEXT } },
    { type: 'create', table: 'keys', object: { id: 'k1', box: CIPHERTEXT, under: 'mark' } },
    {
      type: 'create',
      table: 'configs',
      object: { id: 'c1', spec: { Name: 'site' }, data: CIPHERTEXT },
    },
  ],
  [newSecret('x1')],
  // The name is taken.
  [newSecret('x2')],
  [
    {
      type: 'create',
      table: 'imageNames',
      object: { id: 'i1', name: 'web:1', nodeId: 'n1', digest: 'd', platforms: [], generation: 1 },
    },
    {
      type: 'create',
      table: 'imageCopies',
      object: { id: 'i2', nodeId: 'n2', image: 'web:1', state: 'wanted', message: '' },
    },
  ],
  [{ type: 'observeCopy', id: 'i2', nodeId: 'n1', state: 'full', message: 'no room' }],
  [{ type: 'observeCopy', id: 'i2', nodeId: 'n2', state: 'present', message: '' }],
  [{ type: 'reloadTask', id: 't3', configs: [], reload: { specVersion: 9, signal: 'HUP' } }],
  [{ type: 'useTask', id: 't3' }],
  [attachTo('net1')],
  [attachTo('net9')],
  [{ type: 'seal', service: 's1', version: 1, part: 'SealedEnv', boxes: [], taskKeys: {} }],
]

function newSecret(id: string): Action {
  const object = { id, spec: { Name: 'password' }, keyId: 'k1', box: CIPHERTEXT }
  return { type: 'create', table: 'secrets', object }
}

function attachTo(networkId: string): Action {
  const container = { containerId: 'c', name: 'shell', address: '10.0.1.9', nameservers: [] }
  const networks = [{ networkId, aliases: ['sh'] }]
  return { type: 'attachContainer', nodeId: 'n2', ...container, networks }
}

/** The actions that format 3 added, and tasks that it encodes as a run. */
const SINCE_FORMAT_3: readonly (readonly Action[])[] = [
  [1, 2, 3].map((slot) => ({
    type: 'create',
    table: 'tasks',
    object: taskDraft(`run${slot}`, { serviceId: 's1', slot }),
  })),
  [{ type: 'recordRepositories', ids: ['r1', 'r2', 'r1'] }],
  [violationAction('n2')],
]

const BACKUP: Draft<Backup> = {
  id: 'b1',
  serviceId: 's1',
  nodeId: 'n2',
  slot: 1,
  volumes: ['data'],
  schedule: '0 3 * * *',
  secretId: 'x1',
  secretKey: 'key',
  assignedIndex: 1,
  status: { dueMs: 1_000, overdueMs: 2_000 },
}

const VOLUME: Draft<StoredVolume> = {
  id: 'v1',
  nodeId: 'n2',
  name: 'data',
  version: {
    volumeId: 'v',
    branch: 'b',
    generation: 4,
    ancestors: [{ branch: 'a', generation: 3 }],
  },
  state: 'copy',
  otherNodeId: 'n1',
  takenMs: 1_000,
}

const CHANNEL: Draft<Channel> = {
  id: 'h1',
  keyId: 'k1',
  box: CIPHERTEXT,
  spec: {
    Name: 'shop',
    Source: '/mnt/shop',
    Schedule: '0 3 * * *',
    Timezone: 'UTC',
    MaxSizeBytes: 1_000,
    AlertAfterMs: 0,
    TimeoutMs: 0,
    Prune: false,
    SkipRelease: false,
    Paused: false,
  },
  revision: 1,
  request: { serial: 1, isDownloadOnly: false },
  status: { answered: 0, revision: 0, failed: [] },
}

const OVERRIDE: OverrideReport = {
  at: FIXTURE_TIME,
  user: 'ann',
  command: 'task take-over',
  override: 'take-over',
  taskId: 'run1',
  name: 'web.1',
  acceptsStale: true,
}

/** The actions, tables and rules that format 4 added. */
const SINCE_FORMAT_4: readonly (readonly Action[])[] = [
  [
    { type: 'create', table: 'channels', object: CHANNEL },
    { type: 'create', table: 'rollbackPoints', object: { id: 'h1', keyId: 'k1', box: CIPHERTEXT } },
  ],
  [newToken('j1')],
  // The name is taken.
  [newToken('j2')],
  [{ type: 'create', table: 'backups', object: BACKUP }],
  [{ type: 'observeBackup', id: 'b1', nodeId: 'n2', status: { dueMs: 3_000, overdueMs: 4_000 } }],
  // A report from another node is ignored.
  [{ type: 'observeBackup', id: 'b1', nodeId: 'n1', status: { dueMs: 5_000, overdueMs: 6_000 } }],
  [{ type: 'create', table: 'volumes', object: VOLUME }],
  [{ type: 'useVolume', nodeId: 'n2', name: 'data', action: 'remove' }],
  [{ type: 'reportOverride', nodeId: 'n2', report: OVERRIDE }],
  // An amendment keeps the previous spec, and gives it the new number of replicas.
  [put.service({ ...serviceDraft('s1', serviceSpec('web', 5)), amendsUpdate: 'replicas' }, 11)],
]

function newToken(id: string): Action {
  const spec = { Name: 'north', Labels: { 'skein.site': 'north' }, MaxUses: 2 }
  return { type: 'create', table: 'labelledTokens', object: { id, spec, uses: 0 } }
}

function transactionsForFormat(format: number): readonly (readonly Action[])[] {
  if (format === 1) return TRANSACTIONS
  const [initial = [], ...rest] = TRANSACTIONS
  const raise: Action = {
    type: 'raiseFormat',
    cluster: 'cluster',
    format,
    release: releaseOf(format),
  }
  const additions = [SINCE_FORMAT_2, SINCE_FORMAT_3, SINCE_FORMAT_4].slice(0, format - 1)
  return [[...initial, raise], ...rest, ...additions.flat()]
}

/** Returns the sample log of `format`, encoded with a release's own `encodeTransaction`. */
export function sampleLog(encodeTransaction: typeof Encode, format: number): Uint8Array[] {
  // Release 0.1.0 ignores the second argument.
  const encode = (position: number, actions: readonly Action[]): Uint8Array =>
    encodeTransaction(transactionOf(`request-${position}`, actions), { format })
  const entries = transactionsForFormat(format).map((actions, position) =>
    encode(position, actions),
  )
  const first = encode(0, [])
  const rejected = encode(2, [])
  const truncated = first.subarray(0, 9)
  const unknownFormat = Uint8Array.from(first)
  unknownFormat[0] = 99
  return [...entries, first, rejected, truncated, unknownFormat, new Uint8Array(0)]
}
