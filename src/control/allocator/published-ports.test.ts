/** Tests port allocation against the real store and control plane. */
import test from 'ava'
import { formatForLabels } from '../../store/specs/service-labels.ts'
import type { PortConfig, ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { portAddressWarnings } from '../commands/port-addresses.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'

function specWithPorts(name: string, ...Ports: readonly PortConfig[]): ServiceSpec {
  return { ...serviceSpec(name), EndpointSpec: { Ports } }
}

test('an unspecified port gets a unique number from the dynamic range, even in host mode', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const unspecified = { TargetPort: 80 }
  const ids = [
    swarm.createService(specWithPorts('host', { ...unspecified, PublishMode: 'host' })),
    swarm.createService(specWithPorts('mesh', unspecified)),
  ]
  await swarm.settle()
  const allocated = (): (number | undefined)[] =>
    ids.map((id) => swarm.service(id).endpoint?.ports[0]?.publishedPort)
  t.deepEqual(allocated(), [30_000, 30_001])
  t.is(swarm.tasks(ids[0] ?? '')[0]?.ports[0]?.publishedPort, 30_000, 'the task gets the same port')
  swarm.updateService(ids[0] ?? '', (spec) => ({ ...spec, Labels: { a: 'b' } }))
  await swarm.settle()
  t.deepEqual(allocated(), [30_000, 30_001], 'the ports survive an update')
})

test('ports that nodes use to talk to each other are rejected', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  swarm.updateNode('n0', () => ({ addresses: ['/ip4/192.0.2.1/tcp/2399'] }))
  const create = (port: Partial<PortConfig>): string =>
    swarm.createService(specWithPorts('web', { TargetPort: 80, ...port }))
  t.throws(() => create({ PublishedPort: 2399 }), {
    code: 'INVALID_ARGUMENT',
    message: /^port '2399' is already in use by the swarm itself, for node /,
  })
  t.throws(() => create({ PublishedPort: 4789, Protocol: 'udp', PublishMode: 'host' }), {
    message: /for the tunnels between nodes/,
  })
  t.throws(() => create({ PublishedPort: 305 }), { message: /for the containers' DNS resolver/ })
  t.notThrows(() => create({ PublishedPort: 2399, Protocol: 'udp' }))
})

function withAddresses(spec: ServiceSpec, value: string): ServiceSpec {
  return { ...spec, Labels: { 'skein.publish': value } }
}

test('a port keeps its number when it gets an address, and its address until it is gone', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  swarm.createService(specWithPorts('first', { TargetPort: 80 }))
  const id = swarm.createService(specWithPorts('web', { TargetPort: 80 }))
  await swarm.settle()
  const [before] = swarm.service(id).endpoint?.ports ?? []
  swarm.updateService(id, (spec) => withAddresses(spec, ' [::1]::80/TCP,\n127.0.0.1:0:80'))
  await swarm.settle()
  const expected = [{ ...before, addresses: ['127.0.0.1', '::1'] }]
  t.deepEqual(swarm.service(id).endpoint?.ports, expected)
  swarm.updateService(id, () => specWithPorts('web'))
  t.deepEqual(swarm.service(id).endpoint?.ports, expected, 'the allocator has not run yet')
  await swarm.settle()
  t.deepEqual(swarm.service(id).endpoint?.ports, [])
})

test('an address does not free a port for other services, and SCTP cannot use loopback', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const create = (name: string, value: string, Protocol: 'tcp' | 'sctp' = 'tcp'): string => {
    const spec = specWithPorts(name, { TargetPort: 80, PublishedPort: 81, Protocol })
    return swarm.createService(withAddresses(spec, value))
  }
  create('a', '127.0.0.1:81:80')
  t.throws(() => create('b', '10.0.0.1:81:80'), { message: /even on different addresses$/ })
  t.throws(() => create('c', '[::1]:81:80/sctp', 'sctp'), { message: /SCTP cannot be published/ })
})

test('warnings name the nodes without a matching address, and older releases', async (t) => {
  const port = { TargetPort: 80, PublishedPort: 81 }
  const spec = withAddresses(specWithPorts('web', port), '192.168.10.0/24:81:80')
  const swarm = new FakeSwarm()
  await swarm.start(3)
  swarm.updateNode('n1', ({ description }) => ({
    description: { ...description, addresses: ['192.168.10.7'] },
  }))
  t.deepEqual(portAddressWarnings(swarm.store, spec), [
    'port 81:80 is not served on host-n0 and host-n2: no address matches 192.168.10.0/24',
  ])
  t.is(formatForLabels(spec.Labels), 3)
  t.regex(
    portAddressWarnings(new FakeSwarm(1, 24, 2).store, spec).join(),
    /has no effect while a node/,
  )
})
