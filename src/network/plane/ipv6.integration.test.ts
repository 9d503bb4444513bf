/**
 * Tests IPv6 services across several nodes against this machine's kernel, using the data plane, the
 * nftables balancer and the desired state from the store. Each server replies with the source
 * address that it sees. The client's own address must arrive unchanged, and the reply must return
 * through the ingress node. Requires root, the addon, nft and busybox, and reports any that are
 * missing.
 */
import type { ExecutionContext } from 'ava'
import { at } from '../../base/assert.ts'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { serviceDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import { kernelTest, type Sandbox } from '../netlink/testing/sandbox.ts'
import { NftablesBalancer } from '../nftables/balancer.ts'
import { desiredServers } from '../testing/full-derivation.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import { CLIENT_ADDRESS_6, Overlay, type OverlayTask } from './testing/overlay.ts'

const PORT = 8080
const VIP = '10.96.0.2'
const RUNNING = { state: 'running', timestamp: '2026-01-01T00:00:00Z', message: '' } as const
/** Number of requests per address. Each one goes to a random replica. */
const REQUEST_COUNT = 24

/** Starts the service `web` on an IPv6 network, with a published port and one task per node. */
async function startWeb(overlay: Overlay): Promise<OverlayTask[]> {
  overlay.network('front', '10.96.0.0/24', { EnableIPv6: true })
  overlay.network('back', '10.97.0.0/24')
  const port = { protocol: 'tcp', targetPort: 80, publishedPort: PORT } as const
  const endpoint = {
    ports: [{ ...port, publishMode: 'ingress' } as const],
    allocatedFor: 0,
    virtualAddresses: [{ networkId: 'front', address: VIP }],
  }
  const object = { ...serviceDraft('web', serviceSpec('web')), endpoint }
  overlay.write({ type: 'create', table: 'services', object })
  await overlay.apply()
  const tasks: OverlayTask[] = []
  for (const [index, node] of overlay.nodes.entries()) {
    const fields = { serviceId: 'web', status: RUNNING }
    const task = await overlay.task(`w${index + 1}`, node, ['front'], fields)
    await overlay.serve(task.netns, task.id)
    tasks.push(task)
  }
  return tasks
}

/** Configures each node's balancer from the store. */
async function applyBalancers(
  t: ExecutionContext,
  { native }: Sandbox,
  overlay: Overlay,
): Promise<void> {
  for (const { id: nodeId, netns } of overlay.nodes) {
    const table = kernelNames(nodeId).balancerTable
    const components = { native, clock: systemClock, log: silentLogger }
    const balancer = await NftablesBalancer.open(components, { table, netns })
    t.teardown(() => balancer.close())
    const inputs = { store: overlay.store, routed: true, hasVirtualAddresses: true }
    const options = { nodeId, listenAddress: '0.0.0.0', hasIpv6: true }
    t.deepEqual(await balancer.apply(desiredServers(inputs, options)), [])
  }
}

kernelTest(
  'IPv6 clients reach services through every node and keep their address',
  async (t, sandbox) => {
    await using overlay = await Overlay.create(sandbox, 3, { hasIpv6: true })
    const tasks = await startWeb(overlay)
    const n1 = at(overlay.nodes, 0)
    const outsider = await overlay.task('outsider', n1, ['back'])
    for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
    await applyBalancers(t, sandbox, overlay)
    const prefix = overlay.desired(n1).ipv6Prefix ?? ''
    const toIpv6 = (address: string): string => toIpv6Address(prefix, address)
    const w1 = at(tasks, 0)
    const distinctResponses = (netns: string, host: string, port: number): string[] => {
      const all = Array.from({ length: REQUEST_COUNT }, () => overlay.request(netns, host, port))
      return [...new Set(all)].toSorted()
    }

    for (const host of ['fd50::1', 'fd50::2', 'fd50::3']) {
      const expected = tasks.map(({ id }) => `${id} ${CLIENT_ADDRESS_6}`)
      t.deepEqual(distinctResponses(overlay.client, host, PORT), expected, `${host} from outside`)
    }
    const own = tasks.map(({ id }) => `${id} fd50::1`)
    t.deepEqual(
      distinctResponses(n1.netns, 'fd50::1', PORT),
      own,
      'a node reaches its own published port',
    )
    const other = distinctResponses(n1.netns, 'fd50::2', PORT)
    t.is(other.length, 3, `a node reaches another node's published port: ${other.join(', ')}`)
    t.false(other.includes('lost') || other.includes('refused'))
    const viaOtherNode = distinctResponses(w1.netns, 'fd50::3', PORT)
    t.is(
      viaOtherNode.length,
      3,
      `a container reaches another node's published port: ${viaOtherNode.join(', ')}`,
    )
    t.false(viaOtherNode.includes('lost') || viaOtherNode.includes('refused'))

    const virtual = distinctResponses(w1.netns, toIpv6(VIP), 80)
    const seen = toIpv6(w1.address)
    t.deepEqual(
      virtual,
      [`w1 ${toIpv6('10.32.1.1')}`, `w2 ${seen}`, `w3 ${seen}`].toSorted(),
      'a replica reaches its service, and sees the gateway address when it reaches itself',
    )
    t.deepEqual(
      distinctResponses(n1.netns, toIpv6(VIP), 80).length,
      3,
      'a node reaches the virtual address',
    )
    const ping = `busybox ping -c 1 -W 1 ${toIpv6(VIP)} || true`
    t.regex(overlay.run(w1.netns, ping), / 0% packet loss/, 'a member can ping the virtual address')
    t.regex(overlay.run(outsider.netns, ping), /100% packet loss/, 'a non-member cannot ping it')
    t.is(
      overlay.request(outsider.netns, toIpv6(VIP)),
      'refused',
      'a task on another network is refused',
    )
    overlay.run(overlay.client, `ip -6 route add ${toIpv6(VIP)} via fd50::1`)
    t.is(overlay.request(overlay.client, toIpv6(VIP)), 'refused', 'an external client is refused')
    t.is(
      overlay.request(w1.netns, toIpv6(VIP), 2222),
      'refused',
      'a port without a service is refused',
    )
    await overlay.serve(n1.netns, 'n1', 53)
    t.is(
      overlay.request(w1.netns, toIpv6('10.32.1.1'), 53),
      'refused',
      'port 53 of the gateway is closed, because the resolver does not listen on IPv6',
    )
  },
)

kernelTest('IPv6 replies return through the ingress node', async (t, sandbox) => {
  await using overlay = await Overlay.create(sandbox, 2, { hasIpv6: true })
  await startWeb(overlay)
  for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
  await applyBalancers(t, sandbox, overlay)
  const [n1, n2] = [at(overlay.nodes, 0), at(overlay.nodes, 1)]
  // Count the packets that n2 sends straight to the client instead of back through n1.
  overlay.run(
    n2.netns,
    `nft 'add table ip6 seen; add counter ip6 seen direct;
       add chain ip6 seen c { type filter hook postrouting priority 300; };
       add rule ip6 seen c oifname "eth0" ip6 daddr ${CLIENT_ADDRESS_6} tcp sport { 80, ${PORT} } counter name direct'`,
  )
  const responses = new Set<string>()
  for (let i = 0; i < REQUEST_COUNT; i += 1)
    responses.add(overlay.request(overlay.client, 'fd50::1', PORT))
  t.deepEqual([...responses].toSorted(), [`w1 ${CLIENT_ADDRESS_6}`, `w2 ${CLIENT_ADDRESS_6}`])
  t.regex(overlay.run(n2.netns, 'nft list counter ip6 seen direct'), /packets 0 /)
  const rules = overlay.run(n2.netns, 'ip -6 rule')
  const { mark } = at(overlay.desired(n2).peers, 0)
  t.true(rules.includes(`fwmark 0x${mark.toString(16)}`), `a rule routes replies back to ${n1.id}`)
})
