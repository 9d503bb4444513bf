import test from 'ava'
import { defined } from '../../base/assert.ts'
import { featuresAt } from '../../store/features.ts'
import { formatOf, LATEST_FORMAT } from '../../store/format.ts'
import { encodeTransaction } from '../../store/codec.ts'
import type { MountSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { StoreStateMachine } from '../../store/state-machine.ts'
import type { Store } from '../../store/store.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceSpec,
  taskDraft,
  taskSpec,
  transactionOf,
} from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import {
  createService,
  removeNode,
  removeService,
  serviceCounts,
  updateNode,
  updateService,
} from './commands.ts'
import { meetsConstraintExpressions, parseConstraints } from '../model/constraints.ts'
import { createNetwork } from './network-commands.ts'
import { taskWarnings } from './task-warnings.ts'

const AT = '2026-01-01T00:00:00.000Z'

/** Creates a store and a function that writes to it. */
function createFixture(): {
  readonly store: Store
  readonly write: (actions: readonly Action[]) => void
} {
  const machine = new StoreStateMachine()
  let index = 0
  const write = (actions: readonly Action[]): void => {
    index += 1
    const data = encodeTransaction(transactionOf(`r${index}`, actions), {
      format: formatOf(machine.store),
    })
    const [result] = machine.apply([{ index, term: 1, data }])
    if (result?.ok !== true) throw new Error(JSON.stringify(result))
  }
  return { store: machine.store, write }
}

function node(id: string, role: 'manager' | 'worker', state: 'ready' | 'down' = 'ready'): Action {
  const object = nodeDraft(id, {
    spec: { Role: role, Availability: 'active' },
    status: { state, message: '' },
  })
  return { type: 'create', table: 'nodes', object }
}

function withPublishedPort(
  port: number,
  mode: 'ingress' | 'host' = 'ingress',
): Partial<ServiceSpec> {
  const Ports = [{ TargetPort: 80, PublishedPort: port, PublishMode: mode }]
  return { EndpointSpec: { Ports } }
}

function scaled(store: Store, id: string, Replicas: number): Action[] {
  const { spec, specVersion: version } = defined(store.get('services', id), 'the service')
  const Mode = { Replicated: { Replicas } }
  return updateService(store, { id, version, spec: { ...spec, Mode }, at: AT })
}

test('creating a service with a taken name fails with Docker’s message', (t) => {
  const { store, write } = createFixture()
  write(createService(store, { id: 's1', spec: serviceSpec('web') }))
  t.throws(() => createService(store, { id: 's2', spec: serviceSpec('web') }), {
    code: 'ALREADY_EXISTS',
    message: 'name conflicts with an existing object: service web already exists',
  })
})

test('unsupported mounts are rejected unless the service already has them', (t) => {
  const { store, write } = createFixture()
  const mountSpec = (
    Image: string,
    driver: object,
    Type: MountSpec['Type'] = 'volume',
  ): ServiceSpec => {
    const mount = {
      Type,
      Source: 'db',
      Target: '/db',
      VolumeOptions: { DriverConfig: driver },
    }
    const ContainerSpec = { Image, Mounts: [mount] } as const
    return serviceSpec('db', 1, { TaskTemplate: taskSpec({ ContainerSpec }) })
  }
  const assertRejected = (spec: ServiceSpec, message: RegExp): void => {
    t.throws(() => createService(store, { id: 's', spec }), { code: 'INVALID_ARGUMENT', message })
  }
  assertRejected(
    mountSpec('a', { Name: 'nfs' }),
    /^service "db": mount at \/db: volume driver "nfs" is not sup/,
  )
  assertRejected(mountSpec('a', {}, 'npipe'), /Windows only/)
  assertRejected(mountSpec('a', {}, 'cluster'), /cluster volumes are not supported/)
  const share = { Name: 'local', Options: { type: 'nfs', device: ':/x', o: 'addr=nas' } }
  assertRejected(mountSpec('a', share), /not supported by every node yet/)
  write([{ type: 'create', table: 'cluster', object: clusterDraft() }])
  t.notThrows(() => createService(store, { id: 's', spec: mountSpec('a', share) }))
  assertRejected(mountSpec('a', { Options: { type: 'nfs' } }), /missing required option: "device"/)
  write(createService(store, { id: 's', spec: mountSpec('a', { Name: 'local' }) }))
  const old = { ...mountSpec('a', { Name: 'nfs' }) }
  write([
    {
      type: 'create',
      table: 'services',
      object: { id: 'o', spec: { ...old, Name: 'old' }, specVersion: 0 },
    },
  ])
  const change = { ...mountSpec('b', { Name: 'nfs' }), Name: 'old' }
  const version = store.get('services', 'o')?.specVersion ?? 0
  t.notThrows(() => updateService(store, { id: 'o', version, spec: change, at: AT }))
})

test('unsupported options produce warnings', (t) => {
  const warningsFor = (part: object, format: number = LATEST_FORMAT) => {
    return taskWarnings(
      serviceSpec('web', 1, { TaskTemplate: { ...taskSpec(), ...part } }),
      featuresAt(format),
    )
  }
  t.deepEqual(warningsFor({ LogDriver: { Name: 'none' } }), [])
  const Networks = [{ Target: 'front', Aliases: ['db-{{.Task.Slot}}'] }]
  t.regex(warningsFor({ Networks }).join(), /^templates in network aliases: not supported/)
  t.regex(
    warningsFor({ LogDriver: { Name: 'syslog' } }).join(),
    /^log driver syslog: not supported/,
  )
  const journal = (Options: object, format: number = LATEST_FORMAT): string =>
    warningsFor({ LogDriver: { Name: 'journald', Options } }, format).join()
  const tag = '{{.Name}}/{{index .ContainerLabels "team"}}'
  t.is(journal({ tag, mode: 'blocking', 'max-size': '1m' }), '')
  t.regex(journal({ tag: '{{.Nme}}' }), /^log option tag: .*Nme.*the container's ID is used$/)
  t.regex(journal({ labels: 'team', mode: 'non-blocking' }), /labels: not supp.*mode: not supp/)
  t.regex(journal({}, 3), /^log driver journald: nodes with a release before 0\.4\.0/)
  const modeWarnings = (seccomp: string, appArmor: string): string => {
    const Privileges = { Seccomp: { Mode: seccomp }, AppArmor: { Mode: appArmor } }
    return warningsFor({ ContainerSpec: { Image: 'web', Privileges } }).join()
  }
  t.is(
    modeWarnings('unconfined', 'disabled') +
      modeWarnings('default', 'default') +
      modeWarnings('custom', ''),
    '',
  )
  t.regex(modeWarnings('own', 'mine'), /^seccomp mode own: .*,AppArmor mode mine: not supported/)
  const logWarnings = (Options: object): string =>
    warningsFor({ LogDriver: { Name: 'json-file', Options } }).join()
  t.is(logWarnings({ 'max-size': '10m', 'max-file': '3', compress: 'true' }), '')
  t.is(
    logWarnings({ 'max-size': '10x', tag: 'web' }).replaceAll(/: not[^,]*/g, ''),
    'log option tag,log options max-size and max-file',
  )
  const Reservations = { GenericResources: [{ DiscreteResourceSpec: { Kind: 'GPU', Value: 1 } }] }
  const options = { Resources: { Reservations }, RestartPolicy: { MaxAttempts: 2, Window: 1 } }
  t.deepEqual(warningsFor(options), [])
  t.is(
    warningsFor(options, 1).filter((warning) =>
      warning.includes('until all nodes have Skein 0.2.0'),
    ).length,
    2,
  )
  t.regex(
    warningsFor({ RestartPolicy: { MaxAttempts: 101, Window: 1 } }).join(),
    /^restart window: all/,
  )
})

test('creating a service rejects bad constraints, replica counts and unavailable modes', (t) => {
  const { store } = createFixture()
  const attempt = (spec: ServiceSpec) => () => createService(store, { id: 's', spec })
  const constrained = taskSpec({ Placement: { Constraints: ['node.role=manager'] } })
  t.throws(attempt(serviceSpec('web', 1, { TaskTemplate: constrained })), {
    code: 'INVALID_ARGUMENT',
  })
  t.throws(attempt(serviceSpec('web', -1)), { code: 'INVALID_ARGUMENT' })
  const long = taskSpec({ Placement: { Constraints: [`node.id==${'x'.repeat(1_024)}`] } })
  t.throws(attempt(serviceSpec('web', 1, { TaskTemplate: long })), { message: /is too long/ })
  t.throws(attempt({ ...serviceSpec('web'), Mode: { GlobalJob: {} } }), {
    message: /jobs need Skein 0.2.0 or later on every node/,
  })
})

test('an oversized spec is rejected, but one that is already stored may stay', (t) => {
  const { store, write } = createFixture()
  const specOfSize = (name: string, kilobytes: number): ServiceSpec => {
    const Env = [`A=${'x'.repeat(kilobytes * 1_000)}`]
    const TaskTemplate = taskSpec({ ContainerSpec: { Image: 'web:1', Env } })
    return serviceSpec(name, 1, { TaskTemplate })
  }
  t.throws(() => createService(store, { id: 's1', spec: specOfSize('web', 900) }), {
    code: 'INVALID_ARGUMENT',
    message:
      'service "web": spec is 901 KB, the limit is 500 KB; ' +
      'every node keeps a copy, so put large values into files',
  })
  write(createService(store, { id: 's1', spec: specOfSize('web', 499) }))
  const update = (id: string, spec: ServiceSpec): Action[] => {
    const version = store.get('services', id)?.specVersion ?? 0
    return updateService(store, { id, version, spec, at: AT })
  }
  t.throws(() => update('s1', specOfSize('web', 501)), {
    message: /spec is 502 KB, the limit is 500 KB/,
  })
  const old = { id: 's2', spec: specOfSize('old', 900), specVersion: 0 }
  write([{ type: 'create', table: 'services', object: old }])
  write(scaled(store, 's2', 300))
  t.throws(() => update('s2', specOfSize('old', 910)), { code: 'INVALID_ARGUMENT' })
  write(update('s2', specOfSize('old', 1)))
  const version = store.get('services', 's2')?.specVersion ?? 0
  const spec = serviceSpec('old')
  write(updateService(store, { id: 's2', version, spec, rollback: true, at: AT }))
  t.is(store.get('services', 's2')?.spec.Mode?.Replicated?.Replicas, 300)
})

test('the number of replicas is limited', (t) => {
  const { store, write } = createFixture()
  const create = (spec: ServiceSpec) => () => createService(store, { id: 'new', spec })
  const message = 'service "web": 1000000 replicas exceed the limit of 10000'
  t.throws(create(serviceSpec('web', 1_000_000)), { code: 'INVALID_ARGUMENT', message })
  t.notThrows(create(serviceSpec('web', 10_000)))
  const object = { id: 'old', spec: serviceSpec('old', 20_000), specVersion: 0 }
  write([{ type: 'create', table: 'services', object }])
  const scale = (replicas: number) => () => scaled(store, 'old', replicas)
  t.notThrows(scale(19_000), 'a stored count over the limit may stay or shrink')
  t.throws(scale(20_001), { code: 'INVALID_ARGUMENT' })
})

test('the spec size limit also applies to node and network labels', (t) => {
  const { store, write } = createFixture()
  write([node('n1', 'worker')])
  const Labels = { note: 'x'.repeat(600_000) }
  const spec = { Role: 'worker', Availability: 'active', Labels } as const
  t.throws(() => updateNode(store, { id: 'n1', version: 1, spec }), {
    message: /^node n1: spec is 601 KB, the limit is 500 KB/,
  })
  t.throws(() => createNetwork(store, { id: 'w', spec: { Name: 'back', Labels } }), {
    message: /^network back: spec is 601 KB, the limit is 500 KB/,
  })
})

test('a null in a spec means unset, as Go clients intend', (t) => {
  const { store, write } = createFixture()
  const Mode = { Replicated: { Replicas: 2 }, Global: null }
  const EndpointSpec = { Ports: null }
  const spec = { ...serviceSpec('web'), Mode, EndpointSpec } as unknown as ServiceSpec
  write(createService(store, { id: 's1', spec }))
  const service = store.get('services', 's1')
  t.is(service && serviceCounts(store, service).desiredTasks, 2)
})

test('ingress ports conflict with any port, host ports only with ingress, as in Docker', (t) => {
  const { store, write } = createFixture()
  write(createService(store, { id: 's1', spec: serviceSpec('web', 1, withPublishedPort(8080)) }))
  write(
    createService(store, { id: 's2', spec: serviceSpec('log', 1, withPublishedPort(514, 'host')) }),
  )
  const attempt = (fields: Partial<ServiceSpec>) => () =>
    createService(store, { id: 's3', spec: serviceSpec('new', 1, fields) })
  t.throws(attempt(withPublishedPort(8080)), {
    message: "port '8080' is already in use by service 'web' (s1) as an ingress port",
  })
  t.throws(attempt(withPublishedPort(8080, 'host')), {
    message: "port '8080' is already in use by service 'web' (s1) as an ingress port",
  })
  t.throws(attempt(withPublishedPort(514)), {
    message: "port '514' is already in use by service 'log' (s2) as a host-published port",
  })
  t.notThrows(attempt(withPublishedPort(514, 'host')))
  const udp = [{ TargetPort: 80, PublishedPort: 8080, Protocol: 'udp' as const }]
  t.notThrows(attempt({ EndpointSpec: { Ports: udp } }))
  const duplicate = [
    { TargetPort: 80, PublishedPort: 90 },
    { TargetPort: 81, PublishedPort: 90 },
  ]
  t.throws(attempt({ EndpointSpec: { Ports: duplicate } }), { code: 'INVALID_ARGUMENT' })
})

test('updating a service rejects stale versions, renames and mode changes', (t) => {
  const { store, write } = createFixture()
  write(createService(store, { id: 's1', spec: serviceSpec('web') }))
  const attempt = (version: number, spec: ServiceSpec) => () =>
    updateService(store, { id: 's1', version, spec, at: AT })
  t.throws(attempt(9, serviceSpec('web', 2)), {
    code: 'OUT_OF_SEQUENCE',
    message: 'update out of sequence',
  })
  t.throws(attempt(1, serviceSpec('other')), { message: 'renaming services is not supported' })
  t.throws(attempt(1, { ...serviceSpec('web'), Mode: { Global: {} } }), {
    message: 'service mode change is not allowed',
  })
  t.throws(() => updateService(store, { id: 'x', version: 1, spec: serviceSpec('x'), at: AT }), {
    code: 'NOT_FOUND',
    message: 'service x not found',
  })
})

test('a rollback restores the previous spec, and a second rollback undoes the first', (t) => {
  const { store, write } = createFixture()
  write(createService(store, { id: 's1', spec: serviceSpec('web', 1) }))
  const rollback = (): Action[] => {
    const version = store.get('services', 's1')?.specVersion ?? 0
    return updateService(store, {
      id: 's1',
      version,
      spec: serviceSpec('web'),
      rollback: true,
      at: AT,
    })
  }
  t.throws(rollback, { message: 'service s1 does not have a previous spec' })
  write(scaled(store, 's1', 7))
  write(rollback())
  t.is(store.get('services', 's1')?.spec.Mode?.Replicated?.Replicas, 1)
  t.is(store.get('services', 's1')?.updateStatus?.state, 'rollback_started')
  write(rollback())
  t.is(store.get('services', 's1')?.spec.Mode?.Replicated?.Replicas, 7)
})

test('the last manager cannot be demoted, and managers and ready nodes cannot be removed', (t) => {
  const { store, write } = createFixture()
  write([node('m1', 'manager'), node('w1', 'worker'), node('w2', 'worker', 'down')])
  const demote = (id: string) => () =>
    updateNode(store, { id, version: 1, spec: { Role: 'worker', Availability: 'active' } })
  t.throws(demote('m1'), {
    code: 'FAILED_PRECONDITION',
    message: 'attempting to demote the last manager of the swarm',
  })
  t.notThrows(demote('w1'))
  t.throws(() => removeNode(store, { id: 'm1', force: true }), {
    message: /It must be demoted to worker before removal$/,
  })
  t.throws(() => removeNode(store, { id: 'w1', force: false }), {
    message: "node w1 is not down and can't be removed",
  })
  t.throws(() => removeNode(store, { id: 'w9', force: true }), { code: 'NOT_FOUND' })
  write(removeNode(store, { id: 'w1', force: true }))
  write(removeNode(store, { id: 'w2', force: false }))
  write([node('m2', 'manager')])
  write(demote('m1')())
  t.is(store.get('nodes', 'm1')?.spec.Role, 'worker')
})

test('a task counts as running only if it should run and its node is not down', (t) => {
  const { store, write } = createFixture()
  write([node('n1', 'worker'), node('n2', 'worker', 'down')])
  write(createService(store, { id: 's1', spec: serviceSpec('web', 5) }))
  const task = (id: string, fields: Parameters<typeof taskDraft>[1]): Action => ({
    type: 'create',
    table: 'tasks',
    object: taskDraft(id, { serviceId: 's1', nodeId: 'n1', ...fields }),
  })
  write([
    task('t1', {}),
    task('t2', { nodeId: 'n2' }),
    task('t3', { desiredState: 'shutdown' }),
    task('t4', { status: { state: 'starting', timestamp: AT, message: '' } }),
  ])
  const service = store.get('services', 's1')
  t.deepEqual(service && serviceCounts(store, service), {
    runningTasks: 1,
    desiredTasks: 5,
    completedTasks: 0,
  })
  write(removeService(store, 's1'))
  t.throws(() => removeService(store, 's1'), { code: 'NOT_FOUND' })
})

test('constraints are case-insensitive, support every key, and never match unknown keys', (t) => {
  const { store, write } = createFixture()
  const base = nodeDraft('n1', {
    spec: { Role: 'manager', Availability: 'active', Labels: { Disk: 'SSD' } },
    advertiseHost: '10.1.2.3',
  })
  const description = { ...base.description, engineLabels: { gpu: 'yes' } }
  write([{ type: 'create', table: 'nodes', object: { ...base, description } }])
  const stored = store.get('nodes', 'n1')
  if (stored === undefined) throw new Error('no node')
  const meets = (text: string): boolean => meetsConstraintExpressions([text], stored)
  const met = [
    'node.id==n1',
    'node.hostname != other',
    'node.role==Manager',
    'NODE.ROLE==manager',
    'node.labels.Disk==ssd',
    'node.labels.none!=x',
    'NODE.Labels.Disk==SSD',
    'node.labels.constructor!=x',
    'engine.labels.__proto__!=x',
    'engine.labels.gpu == yes',
    'node.platform.os==linux',
    'node.platform.arch==x86_64',
    'node.ip==10.1.0.0/16',
    'node.ip!=10.2.0.0/16',
    'node.ip==10.1.2.3',
  ]
  const unmet = ['node.labels.disk==ssd', 'node.ip==10.1.2.4', 'node.color==red', 'color!=red']
  for (const text of met) t.true(meets(text), text)
  for (const text of unmet) t.false(meets(text), text)
})

test('malformed constraints are rejected with Docker’s messages', (t) => {
  const errors: Readonly<Record<string, string>> = {
    'node.role=manager': 'constraint expected one operator from ==, !=',
    'node role==x': "key 'node role' is invalid",
    'node.role==': "value '' is invalid",
    'node.role=={x}': "value '{x}' is invalid",
  }
  for (const [text, message] of Object.entries(errors)) {
    t.throws(() => parseConstraints([text]), { code: 'INVALID_ARGUMENT', message }, text)
  }
  t.deepEqual(parseConstraints(['a.b != c d']), [{ key: 'a.b', operator: '!=', value: 'c d' }])
})
