/** Tests port allocation against the real store and control plane. */
import test from 'ava'
import type { PortConfig, ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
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
