/**
 * Tests the nftables driver against this machine's kernel in temporary namespaces: the load
 * balancer conformance suite, and the guarantees specific to kernel drivers. Requires root and the
 * built addon.
 */
import { at } from '../../base/assert.ts'
import { systemClock } from '../../base/clock.ts'
import { testUnless } from '../../base/testing/needs.ts'
import { until } from '../../base/testing/until.ts'
import {
  TestBackend,
  TestClient,
  requestOnce,
  countResponses,
  datagramClient,
  freePort,
  udpBackend,
  virtualServer,
} from '../testing/conformance-peers.ts'
import { testLoadBalancer } from '../testing/conformance.ts'
import { missingKernelSupport } from '../netlink/testing/sandbox.ts'
import type { Backend } from '../interfaces.ts'
import { NODE_ADDRESS } from '../testing/kernel-topology.ts'
import { netnsHost, rawSocket } from '../testing/netns-sockets.ts'
import { IPPROTO_SCTP, requestOverSctp, serveSctp } from '../testing/sctp.ts'
import type { NftablesBalancer } from './balancer.ts'
import {
  TABLE,
  VIP,
  flowsToVip,
  fakeBackend,
  kernelTest,
  openDriver,
  portServer,
  sharedTopology,
  vipServer,
} from './testing/kernel-fixture.ts'

const topology = sharedTopology()
const open = (target = topology()): Promise<NftablesBalancer> => openDriver(target)

const declareKernelTest = testUnless(missingKernelSupport)
testLoadBalancer(declareKernelTest, () => open(), { driver: 'kernel', topology })
testLoadBalancer(declareKernelTest, () => open(), {
  driver: 'kernel',
  topology: () => topology().ipv6,
  suffix: ', in IPv6',
})

kernelTest('a draining replica keeps its connections but not its UDP flows', async (t) => {
  const balancer = await open()
  t.teardown(() => balancer.close())
  const first = await TestBackend.start('p0', undefined, at(topology().backends, 0))
  const echo = await udpBackend('datagrams', at(topology().backends, 1))
  t.teardown(() => [first.stop(), echo.close()])
  const second = { ...echo.backend, port: 0, taskId: 'second' }
  const others = (weight: number): Backend[] => [{ ...first.backend(weight), port: 0 }, second]
  await balancer.apply([vipServer([{ ...first.backend(), port: 0 }])])
  const vip = { ...topology().clients, dialAddress: VIP }
  const connection = await TestClient.open(first.port, { from: vip })
  const flow = await datagramClient(echo.backend.port, vip)
  t.teardown(() => [connection.socket.destroy(), flow.close()])
  t.is(await connection.request(), 'p0')
  flow.send('nothing listens on this port at p0')
  const flowTargets = async (): Promise<string[]> =>
    (await flowsToVip(topology()))
      .filter(({ original }) => original.destinationPort === echo.backend.port)
      .map(({ reply }) => reply.source)
  await until(async () => (await flowTargets()).length === 1)
  t.deepEqual(await flowTargets(), [first.address])
  await balancer.apply([vipServer(others(0))])
  t.is(await flow.request('1'), 'datagrams 1', 'the next datagram goes to the active replica')
  t.is(await connection.request(), 'p0', 'the connection survives')
})

for (const family of ['ipv4', 'ipv6'] as const) {
  kernelTest(`SCTP is balanced, with its ports and checksums rewritten (${family})`, async (t) => {
    const balancer = await open()
    t.teardown(() => balancer.close())
    const { backends, clients, listenAddress, neighbours } =
      family === 'ipv4' ? topology() : topology().ipv6
    const replicas = backends.map((endpoint, index): Backend => {
      const socket = rawSocket(at(topology().taskNetns, index), endpoint.address, IPPROTO_SCTP)
      t.teardown(() => socket.close())
      void serveSctp(socket, `s${index}`, 9_100)
      const { address } = endpoint
      return { taskId: `s${index}`, nodeId: 'here', local: true, address, port: 9_100, weight: 1 }
    })
    const server = virtualServer(9_000, replicas, 'sctp', listenAddress)
    t.deepEqual(await balancer.apply([server]), [])
    const client = rawSocket(topology().clientNetns, clients.address, IPPROTO_SCTP)
    t.teardown(() => client.close())
    const seen = new Set<string>()
    for (let port = 20_000; port < 20_000 + neighbours.length; port += 1) {
      const to = { host: clients.dialAddress, port: 9_000 }
      const [first = '', second = ''] = await requestOverSctp(client, port, to)
      t.is(first, second, 'an association stays with its replica')
      seen.add(first)
    }
    t.deepEqual([...seen].toSorted(), [`s0 ${clients.address}`, `s1 ${clients.address}`])
    await balancer.apply([{ ...server, backends: replicas.slice(1) }])
    const [only] = await requestOverSctp(client, 21_000, { host: clients.dialAddress, port: 9_000 })
    t.is(only, `s1 ${clients.address}`)
  })
}

kernelTest('a virtual address answers clients and the node itself, on every port', async (t) => {
  const balancer = await open()
  t.teardown(() => balancer.close())
  const peers = await Promise.all(
    topology().backends.map((endpoint, index) =>
      TestBackend.start(`p${index}`, undefined, endpoint),
    ),
  )
  t.teardown(() => peers.forEach((peer) => peer.stop()))
  const clients = { ...topology().clients, dialAddress: VIP }
  const node = { ...netnsHost(topology().netns, NODE_ADDRESS), dialAddress: VIP }
  for (const peer of peers) {
    await balancer.apply([vipServer([{ ...peer.backend(), port: 0 }])])
    t.is(await requestOnce(peer.port, clients), peer.name)
    t.is(await requestOnce(peer.port, node), peer.name)
  }
  const published = portServer(
    8_080,
    peers.map((peer) => peer.backend()),
  )
  await balancer.apply([published])
  const self = { ...node, dialAddress: NODE_ADDRESS }
  t.deepEqual([...(await countResponses(8_080, 40, self)).keys()].toSorted(), ['p0', 'p1'])
  await t.throwsAsync(requestOnce(8_080, { ...node, dialAddress: '127.0.0.1' }))
})

kernelTest('a server without replicas refuses clients and the node immediately', async (t) => {
  const balancer = await open()
  t.teardown(() => balancer.close())
  await balancer.apply([vipServer([]), portServer(8_081, [])])
  const node = netnsHost(topology().netns, NODE_ADDRESS)
  for (const from of [topology().clients, node]) {
    for (const dialAddress of [VIP, NODE_ADDRESS]) {
      await t.throwsAsync(requestOnce(8_081, { ...from, dialAddress }), { message: /refused$/ })
    }
  }
})

for (const family of ['ipv4', 'ipv6'] as const) {
  kernelTest(`a UDP flow moves away from a draining or dead replica (${family})`, async (t) => {
    const balancer = await open()
    t.teardown(() => balancer.close())
    const { backends, clients, listenAddress } = family === 'ipv4' ? topology() : topology().ipv6
    const peers = await Promise.all(
      backends.map((endpoint, index) => udpBackend(`u${index}`, endpoint)),
    )
    t.teardown(() => peers.forEach((peer) => peer.close()))
    const port = await freePort()
    const apply = (alive: readonly Backend[]): Promise<unknown> =>
      balancer.apply([virtualServer(port, alive, 'udp', listenAddress)])
    const [a, b] = [at(peers, 0).backend, at(peers, 1).backend]
    await apply([a])
    const client = await datagramClient(port, clients)
    t.teardown(() => client.close())
    t.is(await client.request('1'), 'u0 1')
    await apply([{ ...a, weight: 0 }])
    t.is(await client.request('2'), 'u0 2', 'the flow stays while there is no other replica')
    await apply([{ ...a, weight: 0 }, b])
    t.is(await client.request('3'), 'u1 3')
    await apply([a])
    t.is(await client.request('4'), 'u0 4')
  })
}

kernelTest(
  'a new driver adopts the table and keeps open connections, except those to removed backends',
  async (t) => {
    const peers = await Promise.all(
      topology().backends.map((endpoint, index) =>
        TestBackend.start(`p${index}`, undefined, endpoint),
      ),
    )
    t.teardown(() => peers.forEach((peer) => peer.stop()))
    const [staying, leaving] = [at(peers, 0), at(peers, 1)]
    const desired = [
      portServer(8_082, [staying.backend(), leaving.backend(0)]),
      portServer(8_083, [leaving.backend()]),
    ]
    const before = await open()
    await before.apply(desired)
    const clients = [
      await TestClient.open(8_082, { from: topology().clients }),
      await TestClient.open(8_083, { from: topology().clients }),
    ]
    for (const client of clients) await client.request()
    await before.apply([at(desired, 0), portServer(8_083, [leaving.backend(0), staying.backend()])])
    const table = topology().run(`nft -a list table ip ${TABLE}`)
    await before.close()
    const after = await open()
    t.teardown(() => after.close())
    t.is(await after.verify(), 0)
    t.is(topology().run(`nft -a list table ip ${TABLE}`), table)
    t.is(await at(clients, 0).request(), 'p0')
    t.is(await at(clients, 1).request(), 'p1')
    await after.apply([
      portServer(8_082, [staying.backend()]),
      portServer(8_083, [staying.backend()]),
    ])
    t.is(await at(clients, 0).request(), 'p0')
    await t.throwsAsync(at(clients, 1).request())
    t.is(await requestOnce(8_083, topology().clients), 'p0')
    for (const client of clients) client.socket.destroy()
  },
)

kernelTest(
  'external changes are repaired, other tables are untouched, and remove cleans up',
  async (t) => {
    const { run } = topology()
    run('nft add table ip foreign; nft add chain ip foreign theirs')
    const balancer = await open()
    await balancer.apply([
      vipServer([fakeBackend(0), fakeBackend(1)]),
      portServer(80, [fakeBackend(2)]),
    ])
    t.is(await balancer.verify(), 0)
    run(`nft delete element ip ${TABLE} sk_vip_slots '{ ${VIP} . 1 }'`)
    run(`nft add element ip ${TABLE} sk_port_servers '{ tcp . 99 : goto sk_port_spread_1 }'`)
    t.is(await balancer.verify(), 2)
    t.is(await balancer.verify(), 0)
    // After an unnoticed external change, the next write fails, so the table is read again.
    run(`nft flush map ip ${TABLE} sk_vip_slots`)
    await balancer.apply([vipServer([fakeBackend(1)]), portServer(80, [fakeBackend(2)])])
    t.is(await balancer.verify(), 0)
    run(`nft flush chain ip ${TABLE} sk_prerouting`)
    t.is(await balancer.verify(), 2)
    t.regex(run(`nft list chain ip ${TABLE} sk_prerouting`), /jump sk_balance/)
    run(`nft delete table ip ${TABLE}`)
    await balancer.apply([
      vipServer([fakeBackend(0), fakeBackend(1)]),
      portServer(80, [fakeBackend(3)]),
    ])
    t.is(await balancer.verify(), 0)
    t.regex(run(`nft list map ip ${TABLE} sk_port_slots`), /tcp \. 80 \. 0 : 10\.32\.1\.23 \. 0/)
    await balancer.remove()
    await t.throwsAsync(balancer.apply([]), { code: 'SHUTTING_DOWN' })
    t.is(run('nft list tables').trim(), 'table ip foreign')
    run('nft delete table ip foreign')
  },
)

kernelTest('the periodic check repairs a change made after several quiet minutes', async (t) => {
  const { run } = topology()
  const checks: (() => void)[] = []
  const after = (delayMs: number, callback: () => void) => {
    if (delayMs < 60_000) return systemClock.after(delayMs, callback)
    checks.push(callback)
    return { cancel: () => {} }
  }
  const runCheck = async (): Promise<void> => {
    checks.pop()?.()
    await until('the next check to be scheduled', () => checks.length > 0)
  }
  const balancer = await openDriver(topology(), { ...systemClock, after })
  await balancer.apply([vipServer([fakeBackend(0)])])
  for (let minute = 0; minute < 3; minute += 1) await runCheck()
  run(`nft flush map ip ${TABLE} sk_vip_slots`)
  await runCheck()
  t.regex(run(`nft list map ip ${TABLE} sk_vip_slots`), /10\.32\.0\.20/)
  await balancer.remove()
})
