/** Tests deriving virtual servers and their backends from a real store. */
import test from 'ava'
import { nodeDraft, serviceDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { LOOPBACK } from '../testing/conformance-peers.ts'
import type { Backend } from '../interfaces.ts'
import { desiredServers } from '../testing/full-derivation.ts'
import type { LinkState } from './usable-links.ts'
import { OPTIONS, ServiceFixture, fail, port, running, ended } from '../testing/service-fixture.ts'

function backendsIn(fixture: ServiceFixture): string[] {
  const [server] = desiredServers(fixture, OPTIONS)
  return (server?.backends ?? []).map(
    (b) =>
      `${b.taskId}@${b.nodeId} ${b.local ? 'local' : 'remote'} ${b.address}:${b.port} w${b.weight}`,
  )
}

test('a published port’s backends are the running replicas on nodes that are up', (t) => {
  const fixture = new ServiceFixture()
  fixture.node('here')
  fixture.node('there')
  fixture.node('gone', 'down')
  fixture.service([port(8080)])
  fixture.task('a')
  fixture.task('b', { nodeId: 'there', address: '10.0.1.2' })
  fixture.task('c', { nodeId: 'gone' })
  fixture.task('d', { nodeId: 'unknown' })
  fixture.task('e', { status: { ...running(), state: 'starting' } })
  fixture.task('f', { status: ended() })
  fixture.task('g', { desiredState: 'shutdown' })
  t.deepEqual(backendsIn(fixture), [
    'a@here local 10.0.0.2:80 w4',
    'b@there remote 10.0.1.2:80 w4',
    'g@here local 10.0.0.2:80 w0',
  ])
  const [server] = desiredServers(fixture, OPTIONS)
  t.like(server, { id: 'web/tcp/8080', protocol: 'tcp', address: LOOPBACK, port: 8080 })
})

test('replicas on nodes with a data plane are reached by routing, and others over the mesh', (t) => {
  const fixture = new ServiceFixture()
  const { description } = nodeDraft('bare')
  const balancer = { name: 'userspace', reason: 'no nftables' }
  for (const id of ['here', 'there']) fixture.node(id)
  fixture.node('bare', 'ready', { description: { ...description, balancer } })
  fixture.service([port(8080)])
  fixture.task('a')
  fixture.task('b', { nodeId: 'there', address: '10.0.1.2' })
  fixture.task('c', { nodeId: 'bare', address: '10.0.2.2' })
  const routed = (isRouted: boolean): (boolean | undefined)[] =>
    desiredServers({ store: fixture.store, routed: isRouted }, OPTIONS).flatMap(({ backends }) =>
      backends.map((backend) => backend.routed),
    )
  t.deepEqual(routed(true), [true, true, false])
  t.deepEqual(routed(false), [true, false, false])
})

test('replicas are reached over the mesh if no tunnel to their node is possible', (t) => {
  const fixture = new ServiceFixture()
  const hosts = { here: '10.9.0.1', there: '10.9.0.2', named: 'site.example', other: 'fd09::3' }
  for (const [id, advertiseHost] of Object.entries(hosts))
    fixture.node(id, 'ready', { advertiseHost })
  fixture.service([port(8080)])
  for (const nodeId of Object.keys(hosts)) fixture.task(nodeId, { nodeId, address: '10.0.1.2' })
  const [server] = desiredServers({ store: fixture.store, routed: true }, OPTIONS)
  const routed = server?.backends.map((backend) => [backend.nodeId, backend.routed])
  t.deepEqual(Object.fromEntries(routed ?? []), {
    here: true,
    there: true,
    named: false,
    other: false,
  })
})

test('a replica behind a silent tunnel is used only if no other has a better path', (t) => {
  const fixture = new ServiceFixture()
  for (const id of ['here', 'a', 'b']) fixture.node(id)
  fixture.service([port(8080)])
  for (const nodeId of ['a', 'b']) fixture.task(nodeId, { nodeId })
  const backends = (a: LinkState, b: LinkState): string[] => {
    const linkTo = (id: string): LinkState => (id === 'a' ? a : b)
    return desiredServers({ store: fixture.store, routed: true, linkTo }, OPTIONS)
      .flatMap((server) => server.backends.filter(({ weight }) => weight > 0))
      .map(({ taskId, routed }) => `${taskId} ${routed === true ? 'routed' : 'proxied'}`)
  }
  t.deepEqual(backends('joining', 'relayed'), ['b routed'])
  t.deepEqual(backends('silent', 'direct'), ['b routed'])
  t.deepEqual(backends('silent', 'none'), ['a routed'])
  t.deepEqual(backends('joining', 'none'), ['a proxied'])
})

test('a process task is reached only on the loopback ports that its node reported', (t) => {
  const fixture = new ServiceFixture()
  fixture.node('here')
  fixture.service([port(8080)])
  fixture.task('a', { status: running([{ targetPort: 80, hostPort: 40_001 }]) })
  fixture.task('b', { status: running([{ targetPort: 81, hostPort: 40_002 }]) })
  t.deepEqual(backendsIn(fixture), [`a@here local ${LOOPBACK}:40001 w4`])
})

test('a node that the leader has marked down still serves its own replicas', (t) => {
  const fixture = new ServiceFixture()
  fixture.node('here', 'down')
  fixture.service([port(8080)])
  fixture.task('a')
  t.is(backendsIn(fixture).length, 1)
})

test('a node trusts its own view of local replicas, and the store for remote replicas', (t) => {
  const fixture = new ServiceFixture()
  fixture.node('here')
  fixture.node('there')
  fixture.service([port(8080)])
  fixture.task('unreported', { status: { ...running(), state: 'starting' } })
  fixture.task('ended', { address: '10.0.0.3' })
  fixture.task('stopping', { address: '10.0.0.4', desiredState: 'shutdown' })
  fixture.task('gone', { address: '10.0.0.5' })
  fixture.task('other', { nodeId: 'there', address: '10.0.1.2' })
  const stored = (id: string): Task => fixture.store.get('tasks', id) ?? fail(id)
  const own = [
    { ...stored('unreported'), status: running() },
    { ...stored('ended'), status: ended() },
    { ...stored('stopping'), desiredState: 'running' as const },
    { ...stored('ended'), id: 'successor', status: running() },
  ]
  const [server] = desiredServers({ store: fixture.store, own }, OPTIONS)
  const backends = (server?.backends ?? []).map((backend) => `${backend.taskId} ${backend.weight}`)
  t.deepEqual(backends, ['other 4', 'unreported 4', 'stopping 0', 'successor 4'])
})

test('a replica that is not ready is not a backend, and an unhealthy one is drained', (t) => {
  const fixture = new ServiceFixture()
  fixture.node('here')
  fixture.node('there')
  fixture.service([port(8080)])
  for (const nodeId of ['here', 'there']) {
    const task = (id: string, status: Partial<Task['status']>): void => {
      fixture.task(`${id}-${nodeId}`, { nodeId, status: { ...running(), ...status } })
    }
    task('starting', { state: 'starting', health: 'starting' })
    task('healthy', { health: 'healthy' })
    task('unhealthy', { health: 'unhealthy' })
  }
  t.deepEqual(
    backendsIn(fixture).map((text) => [text.split('@')[0], text.split(' ').at(-1)].join(' ')),
    ['healthy-here w4', 'healthy-there w4', 'unhealthy-here w0', 'unhealthy-there w0'],
  )
})

test('a host-mode port has only local replicas as backends', (t) => {
  const fixture = new ServiceFixture()
  fixture.node('here')
  fixture.node('there')
  fixture.service([port(8080, { publishMode: 'host' })])
  fixture.task('a', { nodeId: 'there' })
  t.deepEqual(desiredServers(fixture, OPTIONS), [])
  fixture.task('b')
  t.deepEqual(backendsIn(fixture), ['b@here local 10.0.0.2:80 w4'])
})

test('a port without replicas has a virtual server, but an unallocated port does not', (t) => {
  const fixture = new ServiceFixture()
  fixture.service([port(0)])
  t.deepEqual(desiredServers(fixture, OPTIONS), [])
  fixture.service([port(8081, { protocol: 'udp' })], 'dns')
  t.deepEqual(
    desiredServers(fixture, OPTIONS).map((server) => [server.id, server.backends.length]),
    [['dns/udp/8081', 0]],
  )
})

test('replicas behind dead links are marked lost unless no others remain, and relayed ones get less weight', (t) => {
  const fixture = new ServiceFixture()
  for (const id of ['here', 'near', 'far', 'dead']) fixture.node(id)
  fixture.service([port(8080), port(8053, { protocol: 'udp' })])
  for (const nodeId of ['near', 'far', 'dead']) fixture.task(nodeId, { nodeId })
  const states = new Map<string, LinkState>([
    ['near', 'direct'],
    ['far', 'relayed'],
    ['dead', 'none'],
  ])
  const linkTo = (id: string): LinkState => states.get(id) ?? 'none'
  const describe = ({ taskId, weight, lost }: Backend): string =>
    `${taskId} ${weight}${lost === true ? ' lost' : ''}`
  const weights = (): string[] =>
    desiredServers({ store: fixture.store, linkTo }, OPTIONS).map(({ protocol, backends }) =>
      [protocol, ...backends.map(describe)].join(', '),
    )
  t.deepEqual(weights(), ['tcp, dead 0 lost, far 1, near 4', 'udp, far 1, near 4'])
  for (const id of states.keys()) states.set(id, 'none')
  t.deepEqual(weights(), ['tcp, dead 4, far 4, near 4', 'udp, dead 4, far 4, near 4'])
  states.set('near', 'direct')
  fixture.task('drains', { nodeId: 'dead', desiredState: 'shutdown' })
  fixture.task('drains-here', { nodeId: 'near', desiredState: 'shutdown' })
  const [tcp] = weights()
  t.is(tcp, 'tcp, dead 0 lost, drains 0 lost, drains-here 0, far 0 lost, near 4')
})

test('a virtual address balances every port across the replicas on its network', (t) => {
  const fixture = new ServiceFixture()
  fixture.node('here')
  const virtualAddresses = [{ networkId: 'net', address: '10.96.0.2' }]
  const endpoint = { ports: [], allocatedFor: 0, virtualAddresses }
  const labels = { 'skein.affinity': 'client-ip' }
  const object = { ...serviceDraft('web', { ...serviceSpec('web'), Labels: labels }), endpoint }
  fixture.write({ type: 'create', table: 'services', object })
  fixture.task('a', { networks: [{ networkId: 'net', aliases: [] }] })
  fixture.task('b', { networks: [{ networkId: 'other', aliases: [] }] })
  const { store } = fixture
  t.deepEqual(desiredServers({ store }, OPTIONS), [])
  const [server, ...more] = desiredServers({ store, hasVirtualAddresses: true }, OPTIONS)
  t.deepEqual(more, [])
  t.like(server, { id: 'web/net', protocol: 'any', address: '10.96.0.2', port: 0, scheduler: 'mh' })
  t.deepEqual(
    server?.backends.map(({ taskId, address, port: backendPort }) => [
      taskId,
      address,
      backendPort,
    ]),
    [['a', '10.0.0.2', 0]],
  )
})
