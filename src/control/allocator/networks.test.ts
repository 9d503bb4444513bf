/** Tests network allocation against the real store and planner. */
import test from 'ava'
import { MTU_OPTION } from '../../store/specs/network-options.ts'
import { seededRandom } from '../../base/random.ts'
import type { Network } from '../../store/tables/networks.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { IpamConfig, NetworkSpec, PortConfig, ServiceSpec } from '../../store/specs/spec.ts'
import { Store } from '../../store/store.ts'
import { clusterDraft, nodeDraft, serviceSpec, writeTo } from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { createService, removeService, updateService } from '../commands/commands.ts'
import { networkWarnings } from '../commands/limitations.ts'
import { removeDefaultIngress } from './ingress.ts'
import { createNetwork, removeNetwork, unusedNetworks } from '../commands/network-commands.ts'
import { activeNetworks } from './networks.ts'
import { Planner } from '../planner/planner.ts'
import { ManualClock } from '../testing/manual-clock.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'

const AT = '2026-01-01T00:00:00Z'

const CLUSTER = clusterDraft({ addressPools: ['10.0.0.0/16'] })

/** A store with one node, and the leader's planner. */
class Fixture {
  readonly store = new Store()
  readonly #random = seededRandom(1)
  readonly #planner = new Planner(
    {
      store: this.store,
      clock: new ManualClock(),
      random: this.#random,
      reachability: { lastReachableMs: () => 0 },
    },
    { nodeId: 'n1' },
  )

  constructor() {
    this.write(
      { type: 'create', table: 'cluster', object: CLUSTER },
      { type: 'create', table: 'nodes', object: nodeDraft('n1') },
    )
    this.plan()
  }

  write(...actions: readonly Action[]): void {
    writeTo(this.store, ...actions)
  }

  plan(): void {
    const { actions } = this.#planner.plan()
    if (actions.length > 0) this.write(...actions)
  }

  network(spec: NetworkSpec): Network {
    this.write(...createNetwork(this.store, { id: spec.Name, spec }))
    this.plan()
    return this.store.get('networks', spec.Name) ?? fail(spec.Name)
  }

  service(name: string, fields: Partial<ServiceSpec>): Service {
    const spec = { ...serviceSpec(name), ...fields }
    this.write(...createService(this.store, { id: name, spec }))
    this.plan()
    return this.store.get('services', name) ?? fail(name)
  }

  tasks(serviceId: string): Task[] {
    return this.store.find('tasks', 'serviceId', serviceId)
  }
}

function fail(subject: string): never {
  throw new Error(`${subject} is missing`)
}

/** Returns spec fields that attach a service to these networks. */
function attachedTo(...targets: string[]): Partial<ServiceSpec> {
  const { TaskTemplate: template } = serviceSpec('x')
  return { TaskTemplate: { ...template, Networks: targets.map((Target) => ({ Target })) } }
}

test('a network gets its own range, and its services get addresses in it', (t) => {
  const fixture = new Fixture()
  const front = fixture.network({ Name: 'front' })
  const back = fixture.network({ Name: 'back' })
  const subnet = fixture.store.get('nodes', 'n1')?.subnet
  t.is(new Set([front.subnet, back.subnet, subnet]).size, 3)
  t.like(front, { subnet: '10.0.1.0/24', gateway: '10.0.1.1' })
  const web = fixture.service('web', attachedTo('front', 'back'))
  const addresses = web.endpoint?.virtualAddresses
  t.deepEqual(addresses, [
    { networkId: 'front', address: '10.0.1.2' },
    { networkId: 'back', address: '10.0.2.2' },
  ])
  const [task] = fixture.tasks('web')
  t.deepEqual(
    task?.networks?.map((entry) => entry.networkId),
    ['front', 'back'],
  )
  t.like(fixture.service('api', attachedTo('front')).endpoint?.virtualAddresses?.[0], {
    address: '10.0.1.3',
  })
})

test('a service keeps its address across updates and releases it on removal', (t) => {
  const fixture = new Fixture()
  fixture.network({ Name: 'front' })
  const web = fixture.service('web', attachedTo('front'))
  fixture.service('api', attachedTo('front'))
  const spec = { ...web.spec, Labels: { a: 'b' } }
  const version = web.specVersion
  fixture.write(...updateService(fixture.store, { id: 'web', version, spec, at: AT }))
  fixture.plan()
  const after = fixture.store.get('services', 'web')
  t.deepEqual(after?.endpoint?.virtualAddresses, web.endpoint?.virtualAddresses)
  fixture.write(...removeService(fixture.store, 'web'))
  const next = fixture.service('next', attachedTo('front'))
  t.deepEqual(next.endpoint?.virtualAddresses, web.endpoint?.virtualAddresses)
})

test('a dnsrr service has no address, and changing its network replaces its tasks', (t) => {
  const fixture = new Fixture()
  fixture.network({ Name: 'front' })
  fixture.network({ Name: 'back' })
  const web = fixture.service('web', { ...attachedTo('front'), EndpointSpec: { Mode: 'dnsrr' } })
  t.is(web.endpoint?.virtualAddresses, undefined)
  const [before] = fixture.tasks('web')
  const spec = { ...web.spec, ...attachedTo('back') }
  const version = web.specVersion
  fixture.write(...updateService(fixture.store, { id: 'web', version, spec, at: AT }))
  fixture.plan()
  const replacements = fixture.tasks('web').filter((task) => task.id !== before?.id)
  t.deepEqual(
    replacements.map((task) => task.networks?.map((entry) => entry.networkId)),
    [['back']],
  )
})

test('tasks on a macvlan get their own addresses in its subnet', (t) => {
  const fixture = new Fixture()
  const network = fixture.network({
    Name: 'lan',
    Driver: 'macvlan',
    Options: { parent: 'eth0' },
    IPAM: { Config: [{ Subnet: '192.168.7.0/29', Gateway: '192.168.7.6' }] },
  })
  t.like(network, { subnet: '192.168.7.0/29', gateway: '192.168.7.6' })
  const web = fixture.service('web', {
    ...attachedTo('lan'),
    Mode: { Replicated: { Replicas: 6 } },
  })
  t.is(web.endpoint?.virtualAddresses, undefined)
  const addresses = fixture.tasks('web').map((task) => task.networks?.[0]?.address)
  const allocated = addresses.filter((address) => address !== undefined)
  t.is(new Set(allocated).size, allocated.length)
  t.is(allocated.length, 4, 'six host addresses, less the gateway and the first address')
  const waiting = fixture.tasks('web').filter((task) => task.nodeId === '')
  t.deepEqual(
    waiting.map(({ status }) => status.err),
    Array.from({ length: 2 }, () => 'network lan: no free address'),
  )
})

test('a task on a macvlan keeps its address while it waits to restart', (t) => {
  const fixture = new Fixture()
  const IPAM = { Config: [{ Subnet: '192.168.7.0/29', Gateway: '192.168.7.6' }] }
  fixture.network({ Name: 'lan', Driver: 'macvlan', Options: { parent: 'eth0' }, IPAM })
  fixture.service('web', attachedTo('lan'))
  const { id, networks } = fixture.tasks('web')[0] ?? fail('web.1')
  const status = { state: 'failed', timestamp: AT, message: 'failed' } as const
  fixture.write({ type: 'observeTask', id, nodeId: 'n1', status })
  fixture.service('other', attachedTo('lan'))
  t.is(networks?.[0]?.address, '192.168.7.2')
  t.is(fixture.tasks('other')[0]?.networks?.[0]?.address, '192.168.7.3')
})

test('addresses come from the configured IP range, skipping reserved ones', (t) => {
  const fixture = new Fixture()
  const reserved = { Gateway: '172.30.0.17', AuxiliaryAddresses: { printer: '172.30.0.18' } }
  const range = { Subnet: '172.30.0.0/24', IPRange: '172.30.0.16/30', ...reserved }
  fixture.network({ Name: 'front', IPAM: { Config: [range] } })
  const addresses = ['a', 'b', 'c'].map((name) => {
    return fixture.service(name, attachedTo('front')).endpoint?.virtualAddresses?.[0]?.address
  })
  t.deepEqual(addresses, ['172.30.0.16', '172.30.0.19', undefined])
})

test('services waiting for an address are written once and get the next free one', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const spec = { Name: 'tiny', IPAM: { Config: [{ Subnet: '172.30.7.0/29' }] } }
  swarm.write(createNetwork(swarm.store, { id: 'tiny', spec }))
  const ids: string[] = []
  for (const name of ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']) {
    ids.push(swarm.createService({ ...serviceSpec(name), ...attachedTo('tiny') }))
    await swarm.settle()
  }
  const waiting = (): (string | undefined)[] =>
    ids
      .filter((id) => swarm.store.get('services', id) !== undefined)
      .flatMap((id) => {
        const [task] = swarm.store.find('tasks', 'serviceId', id)
        return task?.nodeId === '' ? [task.status.err] : []
      })
  t.deepEqual(
    waiting(),
    Array.from({ length: 3 }, () => 'network tiny: no free address'),
  )
  const before = swarm.controlTransactions
  await swarm.settle(5_000)
  t.is(swarm.controlTransactions, before, 'nothing changed, so nothing is written')

  swarm.write(removeService(swarm.store, ids[0] ?? ''))
  await swarm.settle()
  t.is(waiting().length, 2, 'the removed service freed an address')
  swarm.updateService(ids[1] ?? '', (current) => ({ ...current, ...attachedTo() }))
  await swarm.settle()
  t.is(waiting().length, 1, 'the service that left the network freed another')
})

test('tasks on the host or none network get no swarm address', (t) => {
  const fixture = new Fixture()
  for (const name of ['host', 'none', 'bridge']) fixture.service(name, attachedTo(name))
  const addresses = ['host', 'none', 'bridge'].map((name) => fixture.tasks(name)[0]?.address)
  t.deepEqual(addresses, [undefined, undefined, '10.0.0.2'])
})

test('invalid specs, unknown networks and the removal of a network in use are rejected', (t) => {
  const fixture = new Fixture()
  const front = fixture.network({ Name: 'front' })
  fixture.service('web', attachedTo('front'))
  const { store } = fixture
  t.throws(() => removeNetwork(store, front), { message: /in use by service web/ })
  fixture.service('db', attachedTo('front'))
  t.throws(() => removeNetwork(store, front), { message: /service db \(db\), service web \(web\)/ })
  t.deepEqual(unusedNetworks(store, [front]), [])
  const idle = fixture.network({ Name: 'idle' })
  t.deepEqual(unusedNetworks(store, [front, idle]), [idle])
  const assertRejected = (spec: NetworkSpec, message: RegExp): void => {
    t.throws(() => createNetwork(store, { id: 'new', spec }), { message })
  }
  const subnet = (text: string): NetworkSpec => ({
    Name: 'new',
    IPAM: { Config: [{ Subnet: text }] },
  })
  assertRejected({ Name: 'front' }, /already exists/)
  assertRejected({ Name: 'my net' }, /invalid name "my net"/)
  assertRejected({ Name: 'host' }, /predefined/)
  assertRejected({ Name: 'new', Driver: 'carrier-pigeon' }, /unknown driver/)
  assertRejected({ Name: 'new', Driver: 'macvlan' }, /option parent/)
  assertRejected({ Name: 'new', Options: { 'com.docker.network.driver.mtu': '12' } }, /MTU/)
  assertRejected({ Name: 'new', Options: { secret: '' } }, /overlay has no option "secret"/)
  const lan = { Name: 'new', Driver: 'macvlan', IPAM: { Config: [{ Subnet: '192.168.7.0/24' }] } }
  const parent = 'eth0'
  assertRejected(
    { ...lan, Options: { parent, macvlan_mode: 'sideways' } },
    /must be one of bridge, private/,
  )
  assertRejected({ ...lan, Options: { parent }, Internal: true }, /cannot be internal/)
  const withIpamConfig = (fields: IpamConfig): NetworkSpec => ({
    Name: 'new',
    IPAM: { Config: [{ Subnet: '172.30.0.0/24', ...fields }] },
  })
  assertRejected(
    withIpamConfig({ Gateway: '172.31.0.1' }),
    /gateway 172.31.0.1 is not in 172.30.0.0.24/,
  )
  assertRejected(withIpamConfig({ IPRange: '172.30.1.0/25' }), /ip-range/)
  assertRejected(withIpamConfig({ IPRange: '172.30.0.0/16' }), /ip-range/)
  assertRejected(
    withIpamConfig({ AuxiliaryAddresses: { a: '172.30.9.9' } }),
    /aux-address a=172.30.9.9/,
  )
  assertRejected({ Name: 'new', IPAM: { Config: [{ Gateway: '172.30.0.1' }] } }, /require a subnet/)
  assertRejected(subnet('10.0.200.0/24'), /overlaps/)
  assertRejected(subnet('fd00::/64'), /invalid subnet fd00::\/64: IPv6 addresses are derived/)
  assertRejected(subnet('172.30.0.0/30'), /invalid subnet/)
  t.notThrows(() => createNetwork(store, { id: 'new', spec: subnet('172.30.0.0/24') }))
  const create = (...targets: string[]): void => {
    const spec = { ...serviceSpec('x'), ...attachedTo(...targets) }
    createService(store, { id: 'x', spec })
  }
  t.throws(() => create('nowhere'), { message: 'network nowhere not found', code: 'NOT_FOUND' })
  t.throws(() => create('ingress'), { message: /cannot be explicitly attached/ })
  t.throws(() => create('host', 'front'), { message: /cannot be combined/ })
  t.notThrows(() => create('host'))
})

test('a network can be removed while its last tasks stop, freeing its name and range', (t) => {
  const fixture = new Fixture()
  const range = { IPAM: { Config: [{ Subnet: '172.30.0.0/24' }] } }
  const front = fixture.network({ Name: 'front', ...range })
  fixture.service('web', attachedTo('front'))
  fixture.write(...removeService(fixture.store, 'web'))
  const [task] = fixture.tasks('web')
  fixture.write(...removeNetwork(fixture.store, front))
  t.deepEqual(activeNetworks(fixture.store), [])
  const spec = { Name: 'front', ...range }
  fixture.write(...createNetwork(fixture.store, { id: 'next', spec }))
  fixture.plan()
  t.is(fixture.store.get('networks', 'next')?.subnet, '172.30.0.0/24')
  t.truthy(fixture.store.get('networks', 'front'), 'the task keeps its connections')
  t.is(fixture.service('api', attachedTo('front')).spec.TaskTemplate.Networks?.[0]?.Target, 'next')
  const status = { state: 'shutdown', timestamp: AT, message: '' } as const
  fixture.write({ type: 'observeTask', id: task?.id ?? '', nodeId: 'n1', status })
  fixture.plan()
  fixture.plan()
  t.is(fixture.store.get('networks', 'front'), undefined)
})

test('the ingress network can be removed and recreated; tasks wait while there is none', (t) => {
  const fixture = new Fixture()
  const { store } = fixture
  const published = { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] } }
  const ingress = { Name: 'front', Ingress: true, Options: { [MTU_OPTION]: '1300' } }
  fixture.service('old', published)
  t.throws(() => removeDefaultIngress(store), { message: /service old depends on it/ })
  t.throws(() => createNetwork(store, { id: 'x', spec: ingress }), { message: /already present/ })
  fixture.write(...removeService(store, 'old'))
  fixture.write(...removeDefaultIngress(store))
  fixture.service('web', published)
  t.regex(fixture.tasks('web')[0]?.status.err ?? '', /there is no ingress network/)
  const custom = fixture.network(ingress)
  t.is(store.get('services', 'web')?.endpoint?.ports.length, 1)
  t.throws(() => removeNetwork(store, custom), { message: /service web depends on it/ })
  t.throws(() => fixture.service('api', attachedTo('front')), { message: /explicitly attached/ })
})

test('invalid values of load-balancing labels are rejected', (t) => {
  const fixture = new Fixture()
  const create = (label: string, value: string): void => {
    const spec = { ...serviceSpec('web'), Labels: { [label]: value } }
    createService(fixture.store, { id: 'web', spec })
  }
  const assertRejected = (label: string, value: string, message: RegExp): void => {
    t.throws(() => create(label, value), { code: 'INVALID_ARGUMENT', message })
  }
  assertRejected('skein.proxy-protocol', 'v1', /"web": label skein.proxy-protocol "v1" is not "v2"/)
  assertRejected('skein.affinity', 'cookie', /label skein.affinity "cookie" is not "client-ip"/)
  assertRejected(
    'skein.scheduler',
    'best',
    /label skein.scheduler "best" is not one of "rr", "wrr"/,
  )
  t.notThrows(() => create('skein.proxy-protocol', 'v2'))
  t.notThrows(() => create('skein.affinity', 'client-ip'))
  t.notThrows(() => create('skein.scheduler', 'wlc'))
  t.notThrows(() => create('somebody.else', 'anything'))
})

test('ports cannot be published for replicas on the host or none network', (t) => {
  const fixture = new Fixture()
  const create = (network: string, port: PortConfig): void => {
    const spec = { ...serviceSpec('web'), ...attachedTo(network), EndpointSpec: { Ports: [port] } }
    createService(fixture.store, { id: 'web', spec })
  }
  const ingressPort = { TargetPort: 80, PublishedPort: 8080 }
  const hostPort = { TargetPort: 80, PublishedPort: 80, PublishMode: 'host' } as const
  t.throws(() => create('host', ingressPort), {
    message: /port 80 .* on network host replicas listen/,
  })
  t.throws(() => create('host', { ...ingressPort, PublishMode: 'host' }), {
    message: /network host/,
  })
  t.throws(() => create('none', hostPort), {
    message: /on network none replicas cannot be reached/,
  })
  t.notThrows(
    () => create('host', hostPort),
    'the replica listens on this port anyway; publishing only reserves it',
  )
})

test("special-purpose ranges and ranges that contain a node's address are rejected", (t) => {
  const fixture = new Fixture()
  const node = nodeDraft('n2', { advertiseHost: '192.168.7.20' })
  const description = {
    ...node.description,
    hostname: 'shop',
    addresses: ['172.20.0.9', 'fd00::1'],
  }
  fixture.write({ type: 'create', table: 'nodes', object: { ...node, description } })
  const create = (range: string, fields: Partial<NetworkSpec> = {}): void => {
    const spec = { Name: 'new', IPAM: { Config: [{ Subnet: range }] }, ...fields }
    createNetwork(fixture.store, { id: 'new', spec })
  }
  const assertRejected = (range: string, message: RegExp): void => {
    t.throws(() => create(range), { code: 'INVALID_ARGUMENT', message })
  }
  assertRejected(
    '127.0.5.0/24',
    /subnet 127.0.5.0.24 overlaps the reserved range 127.0.0.0.8 \(loopback\)/,
  )
  assertRejected('169.254.0.0/16', /link-local/)
  assertRejected('224.0.1.0/24', /multicast/)
  assertRejected('250.0.0.0/8', /reserved/)
  assertRejected(
    '172.20.0.0/16',
    /subnet 172.20.0.0.16 contains 172.20.0.9, an address of node shop/,
  )
  assertRejected('192.168.7.16/28', /contains 192.168.7.20/)
  t.notThrows(() => create('192.168.7.0/28'))
  const parent = { Driver: 'macvlan', Options: { parent: 'eth0' } }
  t.notThrows(() => create('192.168.7.0/24', parent), "the parent's network may contain nodes")
})

test('a service on an overlay gets a warning about nodes without a data plane', (t) => {
  const fixture = new Fixture()
  fixture.network({ Name: 'front' })
  fixture.network({ Name: 'local', Driver: 'bridge' })
  const warningsFor = (fields: Partial<ServiceSpec>, constraint?: string): readonly string[] => {
    const spec = { ...serviceSpec('web'), ...fields }
    const placement = constraint === undefined ? {} : { Placement: { Constraints: [constraint] } }
    const TaskTemplate = { ...spec.TaskTemplate, ...placement }
    return networkWarnings(fixture.store, { ...spec, TaskTemplate })
  }
  t.deepEqual(warningsFor(attachedTo('front')), [], 'all nodes have a data plane')
  const { description } = nodeDraft('n2')
  const userspaceDescription = {
    ...description,
    hostname: 'board',
    balancer: { name: 'userspace', reason: '' },
  }
  const object = nodeDraft('n2', { description: userspaceDescription })
  fixture.write({ type: 'create', table: 'nodes', object })
  t.deepEqual(warningsFor(attachedTo('front', 'local')), [
    'networks: tasks on board (userspace balancer) cannot join front; run skein doctor to see why',
  ])
  t.deepEqual(
    warningsFor(attachedTo('front'), 'node.hostname!=board'),
    [],
    'the node will run no tasks',
  )
  t.deepEqual(warningsFor(attachedTo('local')), [])
  t.deepEqual(warningsFor({}), [])
})
