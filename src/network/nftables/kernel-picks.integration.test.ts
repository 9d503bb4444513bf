/**
 * Tests how the nftables driver distributes connections over replicas, using the kernel's counts.
 */
import { execFileSync } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { at } from '../../base/assert.ts'
import { TestBackend, requestOnce, virtualServer } from '../testing/conformance-peers.ts'
import { affinityTable, clientSlot } from '../servers/affinity.ts'
import { netnsHost } from '../testing/netns-sockets.ts'
import type { NftablesBalancer } from './balancer.ts'
import {
  VIP,
  flowsToVip,
  fakeBackend,
  kernelTest,
  openDriver,
  sharedTopology,
  vipServer,
} from './testing/kernel-fixture.ts'

const topology = sharedTopology()
const open = (target = topology()): Promise<NftablesBalancer> => openDriver(target)

/** Sends one datagram to each port of the virtual address and returns the count per backend. */
async function countPicks(ports: {
  readonly first: number
  readonly count: number
}): Promise<number[]> {
  const socket = createSocket('udp4')
  await topology().clients.bind(socket)
  const end = ports.first + ports.count
  for (let port = ports.first; port < end; port += 1) {
    await new Promise((resolve) => {
      socket.send('x', port, VIP, resolve)
    })
  }
  socket.close()
  const counts = new Map<string, number>()
  for (const { original, reply } of await flowsToVip(topology())) {
    if (original.destinationPort < ports.first || original.destinationPort >= end) continue
    counts.set(reply.source, (counts.get(reply.source) ?? 0) + 1)
  }
  return [...counts].toSorted(([a], [b]) => (a < b ? -1 : 1)).map(([, count]) => count)
}

kernelTest('10,000 UDP flows are spread evenly over five replicas', async (t) => {
  const balancer = await open()
  t.teardown(() => balancer.close())
  await balancer.apply([vipServer([0, 1, 2, 3, 4].map((index) => fakeBackend(index)))])
  const counts = await countPicks({ first: 1_000, count: 10_000 })
  t.log(counts.join(' '))
  t.is(counts.length, 5)
  const expected = 2_000
  const chiSquare = counts.reduce((sum, count) => sum + (count - expected) ** 2 / expected, 0)
  // With four degrees of freedom, this bound is exceeded once in 1.3 million runs.
  t.true(chiSquare < 34, `${chiSquare}`)
  const { address } = fakeBackend(0)
  const firstFlows = await flowsToVip(topology(), { replySource: address })
  t.is(firstFlows.length, at(counts, 0))
  t.true(firstFlows.every(({ reply }) => reply.source === address))
})

kernelTest(
  'weights of 7 and 3 split 10,000 UDP flows 7:3, and a replica with weight 0 gets none',
  async (t) => {
    const balancer = await open()
    t.teardown(() => balancer.close())
    await balancer.apply([vipServer([fakeBackend(0, 7), fakeBackend(2, 3), fakeBackend(4, 0)])])
    const [seven = 0, three = 0, ...others] = await countPicks({ first: 12_000, count: 10_000 })
    t.log(seven, three)
    t.deepEqual(others, [])
    t.true(Math.abs(seven - 7_000) < 230, `${seven} of 10,000: five standard deviations are 230`)
    t.is(seven + three, 10_000)
  },
)

kernelTest('the kernel and userspace pick the same replica for each client', async (t) => {
  const balancer = await open()
  t.teardown(() => balancer.close())
  const { ipv6 } = topology()
  for (const familyTopology of [topology(), ipv6]) {
    const peers = await Promise.all(
      ['a', 'b', 'c', 'd', 'e'].map((name, index) =>
        TestBackend.start(name, undefined, at(familyTopology.backends, index % 2)),
      ),
    )
    t.teardown(() => peers.forEach((peer) => peer.stop()))
    const names = peers.map(({ name }) => name)
    const table = affinityTable(names)
    const backends = peers.map((peer) => peer.backend())
    const server = virtualServer(8_090, backends, 'tcp', familyTopology.listenAddress)
    t.deepEqual(await balancer.apply([{ ...server, scheduler: 'mh' }]), [])
    for (const client of familyTopology.neighbours) {
      const expected = at(names, at(table, clientSlot(client.address, table.length)))
      t.is(await requestOnce(8_090, client), expected, client.address)
    }
  }
})

/** Returns the backend chosen for each of many client addresses. */
async function backendsByClient(port: number): Promise<ReadonlyMap<string, string>> {
  for (let index = 0; index < CLIENT_ADDRESSES; index += 1) {
    const socket = createSocket('udp4')
    await netnsHost(topology().clientNetns, `10.9.0.${100 + index}`).bind(socket)
    await new Promise((resolve) => {
      socket.send('x', port, VIP, resolve)
    })
    socket.close()
  }
  const flows = await flowsToVip(topology())
  return new Map(
    flows
      .filter(({ original }) => original.destinationPort === port)
      .toSorted((a, b) => (a.original.source < b.original.source ? -1 : 1))
      .map(({ original, reply }) => [original.source, reply.source]),
  )
}

const CLIENT_ADDRESSES = 50

kernelTest(
  'affinity is stable, ignores backend order, and moves few clients when a backend is removed',
  async (t) => {
    const addresses = Array.from({ length: CLIENT_ADDRESSES }, (_, i) => `10.9.0.${100 + i}`)
    const { clientNetns } = topology()
    const commands = addresses.map((address) => `ip addr add ${address}/24 dev eth0`).join(';')
    execFileSync('nsenter', [`--net=${clientNetns}`, 'sh', '-c', commands])
    const backends = [0, 1, 2, 3, 4, 5, 6, 7].map((index) => fakeBackend(index))
    const balancer = await open()
    t.teardown(() => balancer.close())
    await balancer.apply([vipServer(backends, 'mh')])
    const first = await backendsByClient(30_001)
    t.is(first.size, CLIENT_ADDRESSES)
    t.true(new Set(first.values()).size > 4)
    t.deepEqual(await backendsByClient(30_002), first)
    await balancer.apply([])
    await balancer.apply([vipServer(backends.toReversed(), 'mh')])
    t.deepEqual(await backendsByClient(30_003), first)
    const removed = at(backends, 3).address
    await balancer.apply([vipServer(backends.toSpliced(3, 1), 'mh')])
    const after = await backendsByClient(30_004)
    const unaffected = [...first].filter(([, backend]) => backend !== removed)
    const moved = unaffected.filter(([client, backend]) => after.get(client) !== backend)
    t.log(`${moved.length} of ${unaffected.length} moved`)
    t.true(moved.length <= unaffected.length / 5)
    t.false([...after.values()].includes(removed))
  },
)
