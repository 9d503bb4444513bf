/**
 * Sends real connections through packet marks and IPVS to the replicas, from outside and from the
 * node itself.
 */
import assert from 'node:assert/strict'
import { setTimeout } from 'node:timers/promises'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { systemRandom } from '../../src/base/random.ts'
import { IpvsBalancer } from '../../src/network/ipvs/ipvs-balancer.ts'
import { LayeredBalancer } from '../../src/network/layered-balancer.ts'
import { UserspaceBalancer } from '../../src/network/userspace/balancer.ts'
import type { Native } from '../../src/host/addon.ts'
import type { Backend, VirtualServer } from '../../src/network/interfaces.ts'
import { shInNamespace, type Case, type CaseContext } from './case.ts'
import { openMarks } from './marks.ts'
import type { Peer } from './topology.ts'
import { CLIENT_ADDRESSES, NODE_ADDRESS, Topology, backend, bothFamilies, v6 } from './topology.ts'

export const VIP = '10.96.0.2'
export const PUBLISHED_PORT = 9_000
const OWN_NAMESPACE = '/proc/self/ns/net'

async function openNodeBalancer(native: Native, netns: string): Promise<IpvsBalancer> {
  const marks = await openMarks(native, netns)
  const components = { native, clock: systemClock, log: silentLogger, marks }
  return IpvsBalancer.open(components, { netns })
}

export function virtualServer(
  backends: readonly Backend[],
  overrides: Partial<VirtualServer> = {},
): VirtualServer {
  const anyPortBackends = backends.map((each) => ({ ...each, port: 0 }))
  return {
    id: 's/net',
    protocol: 'any',
    address: VIP,
    port: 0,
    backends: anyPortBackends,
    ...overrides,
  }
}

export function publishedServer(
  backends: readonly Backend[],
  protocol: 'tcp' | 'udp' = 'tcp',
  overrides: Partial<VirtualServer> = {},
): VirtualServer {
  const id = `s/${protocol}`
  return { id, protocol, address: '0.0.0.0', port: PUBLISHED_PORT, backends, ...overrides }
}

/**
 * Dependencies of the userspace balancer. All replicas are local, so the dialer is never needed.
 */
const USERSPACE_COMPONENTS = {
  clock: systemClock,
  random: systemRandom,
  log: silentLogger,
  dialer: { dial: () => Promise.reject(new Error('there is no other node')) },
}

const ALL_BACKENDS = ['a', 'b', 'c'].map((name) => backend(name))

/** Sends `count` requests, each on a new connection, and returns the sorted responses. */
async function collectResponses(
  peer: Peer,
  host: string,
  port: number,
  count: number,
): Promise<string[]> {
  const responses: string[] = []
  for (let index = 0; index < count; index += 1) {
    responses.push(await peer.request({ type: 'get', host, port }))
  }
  return responses.toSorted()
}

function repeatEach(count: number, responses: readonly string[]): string[] {
  return responses.flatMap((text) => Array<string>(count).fill(text)).toSorted()
}

/**
 * The two nodes that all cases share, because building a node takes longer than running most cases.
 * The first node uses this process's namespace, so that the userspace balancer can run on it too.
 */
const nodes: Promise<Topology>[] = []

function sharedNode(number: 0 | 1): Promise<Topology> {
  return (nodes[number] ??= Topology.start(number === 0 ? OWN_NAMESPACE : undefined))
}

/**
 * Runs a case on a node that starts with no virtual servers, and removes any that the case added.
 */
export async function withBalancer(
  { native }: CaseContext,
  run: (node: Topology, balancer: IpvsBalancer) => Promise<void>,
): Promise<void> {
  const node = await sharedNode(0)
  const balancer = await openNodeBalancer(native, node.node)
  try {
    await run(node, balancer)
  } finally {
    await balancer.remove()
    await balancer.close()
  }
}

async function evenSpread(context: CaseContext): Promise<void> {
  await withBalancer(context, async (node, balancer) => {
    assert.deepEqual(
      await balancer.apply([virtualServer(ALL_BACKENDS), publishedServer(ALL_BACKENDS)]),
      [],
    )
    const expectedResponses = repeatEach(4, ['a 10.1.0.2', 'b 10.1.0.2', 'c 10.1.0.2'])
    assert.deepEqual(
      await collectResponses(node.client, NODE_ADDRESS, PUBLISHED_PORT, 12),
      withClientSource(expectedResponses),
    )
    assert.deepEqual(
      await collectResponses(node.client, VIP, 8_080, 12),
      withClientSource(expectedResponses),
    )
    const expected = repeatEach(4, ['a', 'b', 'c'])
    assert.deepEqual(replicaNames(await collectResponses(node.self, VIP, 8_080, 12)), expected)
    assert.deepEqual(
      replicaNames(await collectResponses(node.self, NODE_ADDRESS, PUBLISHED_PORT, 12)),
      expected,
    )
    assert.equal(
      await node.client.request({ type: 'get', host: VIP, port: 8_081 }),
      'error ECONNREFUSED',
    )
    await checkStatistics(node, balancer)
  })
}

/**
 * Waits for the kernel to update its totals, which it does every two seconds, and checks that the
 * driver and ipvsadm report the same values.
 */
async function checkStatistics({ node }: Topology, balancer: IpvsBalancer): Promise<void> {
  const deadlineMs = performance.now() + 20_000
  let statistics = await balancer.statistics()
  while (!statistics.some(({ totals }) => totals.connections >= 24)) {
    assert.ok(performance.now() < deadlineMs, JSON.stringify(statistics))
    await setTimeout(200)
    statistics = await balancer.statistics()
  }
  const output = shInNamespace(node, 'ipvsadm -Ln --stats --exact')
  for (const { totals } of statistics) {
    const { connections, inPackets, outPackets, inBytes, outBytes } = totals
    const line = [connections, inPackets, outPackets, inBytes, outBytes].join(' +')
    assert.match(output, new RegExp(` ${line}`), output)
  }
}

/**
 * Replaces 10.1.0.2 in the responses with the client's first address, which the kernel picks as the
 * source.
 */
function withClientSource(responses: readonly string[]): string[] {
  return responses.map((text) => text.replace('10.1.0.2', CLIENT_ADDRESSES[0] ?? ''))
}

function replicaNames(responses: readonly string[]): string[] {
  return responses.map((response) => response.charAt(0))
}

async function drain(context: CaseContext): Promise<void> {
  await withBalancer(context, async (node, balancer) => {
    const send = (connection: string): Promise<string> =>
      node.client.request({ type: 'get', host: NODE_ADDRESS, port: PUBLISHED_PORT, connection })
    await balancer.apply([publishedServer(ALL_BACKENDS)])
    const first = replicaNames(await Promise.all(['1', '2', '3'].map(send)))
    assert.deepEqual(first.toSorted(), ['a', 'b', 'c'])
    await balancer.apply([
      publishedServer(
        ALL_BACKENDS.map((each) => (each.taskId === 'a' ? { ...each, weight: 0 } : each)),
      ),
    ])
    assert.deepEqual(replicaNames(await Promise.all(['1', '2', '3'].map(send))), first)
    const fresh = replicaNames(
      await collectResponses(node.client, NODE_ADDRESS, PUBLISHED_PORT, 10),
    )
    assert.deepEqual(fresh, repeatEach(5, ['b', 'c']))
    // Delete the replica. Its client is reset immediately and the others are unaffected.
    await balancer.apply([publishedServer(ALL_BACKENDS.slice(1))])
    const after = await Promise.all(['1', '2', '3'].map(send))
    for (const [index, response] of after.entries()) {
      if (first[index] === 'a') assert.equal(response, 'error ECONNRESET')
      else assert.equal(response.charAt(0), first[index])
    }
  })
}

async function restartKeepsConnections({ native }: CaseContext): Promise<void> {
  const node = await sharedNode(0)
  const send = (): Promise<string> =>
    node.client.request({ type: 'get', host: VIP, port: 8_080, connection: 'kept' })
  const first = await openNodeBalancer(native, node.node)
  await first.apply([virtualServer(ALL_BACKENDS)])
  const before = await send()
  await first.close()
  assert.equal(await send(), before)
  const second = await openNodeBalancer(native, node.node)
  await second.apply([virtualServer(ALL_BACKENDS)])
  assert.equal(await send(), before)
  assert.equal((await collectResponses(node.client, VIP, 8_080, 3)).length, 3)
  await second.remove()
  await second.close()
  assert.equal(shInNamespace(node.node, 'ipvsadm -Sn').trim(), '')
}

async function datagramsMove(context: CaseContext): Promise<void> {
  await withBalancer(context, async (node, balancer) => {
    const send = (connection: string): Promise<string> =>
      node.client.request({
        type: 'datagram',
        host: NODE_ADDRESS,
        port: PUBLISHED_PORT,
        connection,
      })
    await balancer.apply([publishedServer(ALL_BACKENDS, 'udp')])
    const first = replicaNames(await Promise.all(['1', '2', '3'].map(send)))
    assert.deepEqual(first.toSorted(), ['a', 'b', 'c'])
    assert.deepEqual(replicaNames(await Promise.all(['1', '2', '3'].map(send))), first)
    // A UDP flow never ends, so it must move off a draining replica.
    const draining = ALL_BACKENDS.map((each) =>
      each.taskId === 'a' ? { ...each, weight: 0 } : each,
    )
    await balancer.apply([publishedServer(draining, 'udp')])
    const moved = await Promise.all(['1', '2', '3'].map((each) => retryOnce(() => send(each))))
    for (const [index, response] of moved.entries()) {
      if (first[index] === 'a') assert.match(response, /^[bc] /)
      else assert.equal(response.charAt(0), first[index])
    }
  })
}

/** Retries once, because a flow may lose a datagram when its entry is removed. */
async function retryOnce(send: () => Promise<string>): Promise<string> {
  const response = await send()
  return response === 'silence' ? send() : response
}

async function affinity({ native, note }: CaseContext): Promise<void> {
  const [first, second] = [await sharedNode(0), await sharedNode(1)]
  const choices: string[][] = []
  for (const [node, order] of [
    [first, 'abc'],
    [second, 'cab'],
  ] as const) {
    const balancer = await openNodeBalancer(native, node.node)
    const backends = order.split('').map((name) => backend(name))
    assert.deepEqual(
      await balancer.apply([publishedServer(backends, 'tcp', { scheduler: 'mh' })]),
      [],
    )
    const responses: string[] = []
    for (const from of CLIENT_ADDRESSES) {
      responses.push(
        await node.client.request({ type: 'get', host: NODE_ADDRESS, port: PUBLISHED_PORT, from }),
      )
    }
    const again = await node.client.request({
      type: 'get',
      host: NODE_ADDRESS,
      port: PUBLISHED_PORT,
      from: CLIENT_ADDRESSES[0] ?? '',
    })
    assert.equal(again, responses[0])
    choices.push(responses)
    await balancer.remove()
    await balancer.close()
  }
  assert.deepEqual(choices[0], choices[1])
  const counts = ['a', 'b', 'c'].map(
    (name) => replicaNames(choices[0] ?? []).filter((each) => each === name).length,
  )
  assert.ok(
    counts.every((count) => count > 0),
    counts.join(' '),
  )
  note(`24 clients mapped identically on both nodes: ${counts.join(', ')}`)
}

async function ipv6(context: CaseContext): Promise<void> {
  await withBalancer(context, async (node, balancer) => {
    const servers = [virtualServer(ALL_BACKENDS), publishedServer(ALL_BACKENDS)].flatMap(
      bothFamilies,
    )
    assert.deepEqual(await balancer.apply(servers), [])
    const expected = repeatEach(2, ['a', 'b', 'c'])
    assert.deepEqual(replicaNames(await collectResponses(node.client, v6(VIP), 8_080, 6)), expected)
    assert.deepEqual(
      replicaNames(await collectResponses(node.client, v6(NODE_ADDRESS), PUBLISHED_PORT, 6)),
      expected,
    )
    const flows = await Promise.all(
      ['4', '5', '6'].map((connection) =>
        node.client.request({ type: 'datagram', host: v6(VIP), port: 8_080, connection }),
      ),
    )
    assert.deepEqual(replicaNames(flows).toSorted(), ['a', 'b', 'c'])
  })
}

async function layeredBalancer(context: CaseContext): Promise<void> {
  await withBalancer(context, async (node, kernel) => {
    const userspace = UserspaceBalancer.create(USERSPACE_COMPONENTS, { dialTimeoutMs: 500 })
    const layered = new LayeredBalancer({ kernel, userspace, log: silentLogger })
    const send = (peer: Peer, host: string): Promise<string> =>
      peer.request({ type: 'get', host, port: PUBLISHED_PORT })
    assert.deepEqual(await layered.apply([publishedServer(ALL_BACKENDS), virtualServer([])]), [])
    // The kernel preserves the client's address, whereas the userspace proxy shows the node's.
    assert.match(await send(node.client, NODE_ADDRESS), /^[abc] 10\.1\.0\./)
    assert.match(await send(node.self, '127.0.0.1'), /^[abc] 10\.32\.0\.1$/)
    // A virtual address without replicas refuses connections instead of exposing the node's own
    // sockets.
    assert.equal(await send(node.client, VIP), 'error ECONNREFUSED')
    const sendOnOpenConnection = (): Promise<string> =>
      node.client.request({
        type: 'get',
        host: NODE_ADDRESS,
        port: PUBLISHED_PORT,
        connection: 'u',
      })
    // Packets for a server that the kernel rejects are not marked. Userspace serves the port, and
    // no error is reported.
    const broken = [...ALL_BACKENDS, { ...backend('a'), taskId: 'x', address: '224.0.0.1' }]
    assert.deepEqual(await layered.apply([publishedServer(broken), virtualServer([])]), [])
    assert.match(await sendOnOpenConnection(), /^[abc] 10\.32\.0\.1$/)
    // The kernel takes new connections again, while the existing one stays in userspace.
    assert.deepEqual(await layered.apply([publishedServer(ALL_BACKENDS)]), [])
    assert.match(await send(node.client, NODE_ADDRESS), /^[abc] 10\.1\.0\./)
    assert.match(await sendOnOpenConnection(), /^[abc] 10\.32\.0\.1$/)
    await layered.apply([])
    assert.equal(await send(node.client, NODE_ADDRESS), 'error ECONNREFUSED')
    await userspace.close()
  })
}

async function boundAddresses(context: CaseContext): Promise<void> {
  await withBalancer(context, async (node, balancer) => {
    // The client reaches the node's address on the bridge through its default route.
    const addresses = [NODE_ADDRESS, '10.32.0.1', v6(NODE_ADDRESS), v6('10.32.0.1')]
    const publishOn = async (bound: readonly string[]): Promise<void> => {
      const servers = bound.flatMap((address) => {
        const backends = address.includes(':')
          ? ALL_BACKENDS.map((each) => ({ ...each, address: v6(each.address) }))
          : ALL_BACKENDS
        return (['tcp', 'udp'] as const).map((protocol) =>
          publishedServer(backends, protocol, { id: `s/${protocol}/${address}`, address }),
        )
      })
      assert.deepEqual(await balancer.apply(servers), [])
    }
    const assertServedOn = async (expected: readonly string[]): Promise<void> => {
      for (const host of addresses) {
        const response = await node.client.request({ type: 'get', host, port: PUBLISHED_PORT })
        assert.match(response, expected.includes(host) ? /^[abc] / : /^error ECONNREFUSED/, host)
      }
    }
    await publishOn(['0.0.0.0'])
    await assertServedOn(addresses.slice(0, 2))
    for (const bound of [[NODE_ADDRESS], addresses.slice(0, 3), ['10.32.0.1']]) {
      await publishOn(bound)
      await assertServedOn(bound)
    }
    const send = (host: string): Promise<string> =>
      node.client.request({ type: 'datagram', host, port: PUBLISHED_PORT, connection: host })
    assert.match(await send('10.32.0.1'), /^[abc] /)
    assert.equal(await send(NODE_ADDRESS), 'silence')
  })
}

export const TRAFFIC_CASES: readonly Case[] = [
  {
    title: 'external and local connections are spread evenly and keep their source address',
    run: evenSpread,
  },
  {
    title: 'a draining replica keeps its connections, and a deleted replica resets them',
    run: drain,
  },
  {
    title: 'a driver restart keeps connections open, and removal leaves nothing behind',
    run: restartKeepsConnections,
  },
  { title: 'UDP flows move away from a draining replica', run: datagramsMove },
  {
    title: 'mh maps a client to the same replica on two nodes, regardless of backend order',
    run: affinity,
  },
  { title: 'virtual addresses and published ports work over IPv6', run: ipv6 },
  { title: 'a port on certain addresses answers only on those', run: boundAddresses },
  {
    title: 'userspace serves loopback and whatever the kernel rejects, and keeps its connections',
    run: layeredBalancer,
  },
]
