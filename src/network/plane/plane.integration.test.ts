/**
 * Tests the data plane against this machine's kernel. Three nodes, a client and the containers are
 * network namespaces, and a plain DNAT rule replaces the balancer. Requires root, the built addon,
 * nft and busybox, and reports any that are missing.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { at } from '../../base/assert.ts'
import { errorText } from '../../base/errors.ts'
import { NetlinkMonitor } from '../netlink/monitor.ts'
import { RTM, RTNLGRP } from '../netlink/rtnetlink/route-layout.ts'
import { decodeForwardingEntry } from '../netlink/rtnetlink/neighbour.ts'
import { kernelTest } from '../netlink/testing/sandbox.ts'
import { decodeEvent } from '../repair/kernel-events.ts'
import { netnsHost } from '../testing/netns-sockets.ts'
import { chooseDriver, probeCapabilities } from './capabilities.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { kernelNames, taskMac } from '../../host/kernel-names.ts'
import { serverSegmentSize } from '../testing/netns-sockets.ts'
import { DataPlane } from './plane.ts'
import { CLIENT_ADDRESS, Overlay, type OverlayNode } from './testing/overlay.ts'

/** The links count as settled once the kernel has sent no notification for this long. */
const SETTLED_MS = 1_500

/** The source of a test connection. */
interface Source {
  readonly id: string
  readonly netns: string
}

kernelTest(
  'network isolation is enforced, and source addresses are preserved',
  async (t, sandbox) => {
    await using overlay = await Overlay.create(sandbox)
    const [n1, n2] = [at(overlay.nodes, 0), at(overlay.nodes, 1)]
    overlay.network('front', '10.96.0.0/24')
    overlay.network('back', '10.97.0.0/24')
    overlay.network('vault', '10.98.0.0/24', { Internal: true })
    overlay.service('web', { front: '10.96.0.2' })
    overlay.service('self', { front: '10.96.0.3' })
    overlay.service('db', { back: '10.97.0.2' })
    for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
    const a1 = await overlay.task('a1', n1, ['front'])
    const b1 = await overlay.task('b1', n1, ['back'])
    const m1 = await overlay.task('m1', n1, ['front', 'back'])
    const x1 = await overlay.task('x1', n1, [])
    const i1 = await overlay.task('i1', n1, ['vault'])
    const a2 = await overlay.task('a2', n2, ['front'])
    const b2 = await overlay.task('b2', n2, ['back'])
    for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
    for (const task of [a1, b1, m1, x1, i1, a2, b2]) await overlay.serve(task.netns, task.id)
    await overlay.serve(n1.netns, 'n1', 2222)
    await overlay.serve(overlay.client, 'client', 9000)
    const expected: Record<string, string> = {}
    const found: Record<string, string> = {}
    const expect = (
      from: Source,
      [host, port]: readonly [string, number],
      response: string,
    ): void => {
      const route = `${from.id} → ${host}:${port}`
      expected[route] = response
      found[route] = overlay.request(from.netns, host, port)
    }

    expect(a1, [m1.address, 80], `m1 ${a1.address}`)
    expect(a1, [a2.address, 80], `a2 ${a1.address}`)
    expect(a2, [m1.address, 80], `m1 ${a2.address}`)
    expect(m1, [b2.address, 80], `b2 ${m1.address}`)
    expect(n1, [a2.address, 80], 'a2 10.32.1.1')
    for (const [from, to] of [
      [a1, b1],
      [a1, b2],
      [a1, x1],
      [a1, i1],
      [x1, a1],
      [x1, a2],
      [i1, a1],
      [b2, a1],
      [b2, a2],
    ] as const) {
      expect(from, [to.address, 80], 'refused')
    }
    const client = { id: 'client', netns: overlay.client }
    expect(a1, [CLIENT_ADDRESS, 9000], 'client 192.168.50.1')
    expect(x1, [CLIENT_ADDRESS, 9000], 'client 192.168.50.1')
    expect(i1, [CLIENT_ADDRESS, 9000], 'refused')
    expect(i1, [n1.address, 2222], 'refused')
    expect(i1, ['10.32.1.1', 2222], 'refused')
    expect(a1, ['10.32.1.1', 2222], `n1 ${a1.address}`)
    expect(a1, ['10.32.2.1', 2222], 'refused')
    overlay.run(overlay.client, 'ip route add 10.0.0.0/8 via 192.168.50.1')
    expect(client, [a1.address, 80], 'refused')
    expect(client, [a2.address, 80], 'refused')

    for (const from of [a1, b1, x1, i1, n1, client]) {
      for (const address of ['10.96.0.2', '10.96.0.77', '10.97.0.2']) {
        expect(from, [address, 2222], 'refused')
      }
    }
    overlay.run(
      n1.netns,
      `nft -f - <<N
table ip balancer {
 chain pre { type nat hook prerouting priority dstnat;
  ip daddr 10.96.0.2 tcp dport 80 dnat to ${a2.address}
  ip daddr 10.96.0.3 tcp dport 80 dnat to ${a1.address}
  ip daddr 10.97.0.2 tcp dport 80 dnat to ${b1.address}
  ip daddr 192.168.50.1 tcp dport 8080 dnat to ${a2.address}:80
  ip daddr 192.168.50.1 tcp dport 8081 dnat to ${i1.address}:80
 }
 chain out { type nat hook output priority -100;
  ip daddr 10.96.0.2 tcp dport 80 dnat to ${a2.address}
  ip daddr 10.96.0.3 tcp dport 80 dnat to ${a1.address}
  ip daddr 192.168.50.1 tcp dport 8080 dnat to ${a2.address}:80
 }
}
N`,
    )
    expect(a1, ['10.96.0.2', 80], `a2 ${a1.address}`)
    expect(m1, ['10.96.0.3', 80], `a1 ${m1.address}`)
    expect(m1, ['10.97.0.2', 80], `b1 ${m1.address}`)
    expect(a1, ['10.96.0.3', 80], 'a1 10.32.1.1')
    expect(n1, ['10.96.0.2', 80], 'a2 10.32.1.1')
    expect(n1, ['10.96.0.3', 80], 'a1 10.32.1.1')
    for (const from of [b1, x1, i1, client]) {
      expect(from, ['10.96.0.2', 80], 'refused')
    }
    expect(a1, ['10.97.0.2', 80], 'refused')
    expect(client, ['192.168.50.1', 8080], `a2 ${CLIENT_ADDRESS}`)
    expect(client, ['192.168.50.1', 8081], `i1 ${CLIENT_ADDRESS}`)
    expect(n1, ['192.168.50.1', 8080], 'a2 192.168.50.1')
    expect(x1, ['192.168.50.1', 8080], `a2 ${x1.address}`)
    t.deepEqual(found, expected)
    const pings = (from: Source, address: string): boolean =>
      overlay.run(
        from.netns,
        `busybox ping -c 1 -W 1 ${address} | grep -c ' 0% packet' || true`,
      ) === '1\n'
    t.true(pings(a1, '10.96.0.2'), 'a network member can ping the service')
    t.true(pings(m1, '10.97.0.2'))
    for (const from of [b1, x1, client]) t.false(pings(from, '10.96.0.2'), from.id)
    t.false(pings(a1, '10.96.0.77'), 'an address without a service does not answer')
  },
)

/** Dumps all the state that the data plane could change, except counters and expiry times. */
function snapshot(overlay: Overlay, { netns }: OverlayNode): string {
  return overlay.run(
    netns,
    `ip -o link | sed 's/^[0-9]*: //; s/@if[0-9]*//'; ip -4 -o addr | sed 's/^[0-9]*: //'
     ip -4 route show table all | sort; ip -6 route show table all | grep -v fe80 | sort
     ip rule | sort; ip -6 rule | sort; bridge fdb | grep -v 33:33 | sort; ip neigh show nud permanent
     nft list ruleset`,
  )
}

kernelTest('applying is idempotent, and removal leaves nothing behind', async (t, sandbox) => {
  await using overlay = await Overlay.create(sandbox, 2)
  const [n1, n2] = [at(overlay.nodes, 0), at(overlay.nodes, 1)]
  overlay.run(
    n1.netns,
    `echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
     ip link add foreign type bridge; echo 1 >/proc/sys/net/ipv6/conf/foreign/disable_ipv6
     ip addr add 172.30.0.1/24 dev foreign; ip link set foreign up
     ip route add 10.99.0.0/16 via 192.168.50.2 proto 83; ip rule add fwmark 7 table 77 priority 20000
     ip route add local 10.98.0.0/16 dev lo proto 83
     nft 'add table ip foreign; add chain ip foreign c { type filter hook input priority 0; }'`,
  )
  const before = snapshot(overlay, n1)
  overlay.network('front', '10.96.0.0/24', { EnableIPv6: true })
  overlay.network('back', '10.97.0.0/24')
  overlay.service('web', { front: '10.96.0.2' })
  for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
  // Disable the forwarding delay. Otherwise the kernel announces each port again after 15 s, which
  // would look like a change in a slow run.
  overlay.run(n1.netns, 'ip link set dev sknode0001 type bridge forward_delay 0')
  const a1 = await overlay.task('a1', n1, ['front'])
  await overlay.task('a2', n2, ['front'])
  await overlay.apply()

  const messages: (number | string)[] = []
  using monitor = await NetlinkMonitor.open(
    sandbox.native,
    { protocol: 'route', netns: n1.netns, groups: Object.values(RTNLGRP) },
    {
      onMessage: (message) => {
        // Ignore neighbours that the kernel learns itself. Ours are permanent.
        const isLearned =
          message.type === RTM.newNeighbour && !decodeForwardingEntry(message).isPermanent
        if (!isLearned) messages.push(message.type)
      },
      onLost: () => messages.push('lost'),
    },
  )
  const ruleset = (): string => overlay.run(n1.netns, 'nft -a list ruleset')
  // Wait until the kernel has stopped announcing links that came up and IPv6 addresses that passed
  // duplicate address detection.
  do {
    messages.length = 0
    await sleep(SETTLED_MS)
  } while (messages.length > 0)
  const applied = snapshot(overlay, n1)
  t.not(applied, before)
  const rules = ruleset()
  t.deepEqual(await n1.plane.apply(overlay.desired(n1)), { changes: 0, problems: [] })
  n1.plane.forget()
  t.deepEqual(await n1.plane.apply(overlay.desired(n1)), { changes: 0, problems: [] })
  await n1.plane[Symbol.asyncDispose]()
  n1.plane = await DataPlane.open(sandbox.native, { nodeId: n1.id, netns: n1.netns })
  t.deepEqual(await n1.plane.apply(overlay.desired(n1)), { changes: 0, problems: [] })
  t.is(ruleset(), rules)
  t.deepEqual(messages, [], 'the kernel reports no changes')
  monitor.close()

  for (const damage of [
    'ip route del 10.32.2.0/24',
    'ip route replace blackhole 10.32.2.0/24',
    'ip rule del table 0xa200200',
    'ip rule del to 10.32.2.0/24',
    `ip neigh del 10.32.2.0 dev ${kernelNames(n1.id).vxlan}`,
    'nft flush set ip skein_node0001 sk_members',
  ]) {
    n1.plane.forget()
    t.is((await n1.plane.apply(overlay.desired(n1))).changes, 0)
    overlay.run(n1.netns, damage)
    n1.plane.forget()
    t.true((await n1.plane.apply(overlay.desired(n1))).changes >= 1, damage)
    t.deepEqual(
      snapshot(overlay, n1).split('\n').toSorted(),
      applied.split('\n').toSorted(),
      damage,
    )
  }

  const repair = async (): Promise<number> => {
    await n1.plane.forgetIfChanged()
    return (await n1.plane.apply(overlay.desired(n1))).changes
  }
  t.is(await repair(), 0)
  overlay.run(n1.netns, 'nft flush set ip skein_node0001 sk_members')
  t.true((await repair()) >= 1, 'the periodic check notices a change')

  await overlay.removeTask(a1)
  overlay.network('more', '10.100.0.0/24')
  await overlay.apply()
  t.regex(overlay.run(n1.netns, 'ip route show table local'), /local 10\.100\.0\.0\/24/)
  t.notRegex(overlay.run(n1.netns, 'nft list table ip skein_node0001'), /10\.32\.1\.2 /)
  t.deepEqual(await n1.plane.remove(), [])
  t.is(snapshot(overlay, n1), before, 'all of our own objects are removed, and nothing else')
  t.deepEqual(await n1.plane.remove(), [], 'removing twice is not an error')
})

kernelTest('a new peer gets its routes without a check of everything else', async (t, sandbox) => {
  await using overlay = await Overlay.create(sandbox, 3)
  const n1 = at(overlay.nodes, 0)
  overlay.network('front', '10.96.0.0/24', { EnableIPv6: true })
  const desired = overlay.desired(n1)
  const { subnet } = at(desired.peers, 1)
  const insideRanges = desired.insideRanges.filter((range) => range !== subnet)
  await n1.plane.apply({ ...desired, peers: desired.peers.slice(0, 1), insideRanges })
  overlay.run(n1.netns, `ip route del ${at(desired.peers, 0).subnet}`)
  t.deepEqual((await n1.plane.apply(desired)).problems, [])
  t.true(overlay.run(n1.netns, 'ip route').includes(subnet))
  n1.plane.forget()
  t.deepEqual(await n1.plane.apply(desired), { changes: 1, problems: [] }, 'only the deleted route')
})

kernelTest(
  'IPv6 works on networks that enable it, and spoofed sources are dropped',
  async (t, sandbox) => {
    await using overlay = await Overlay.create(sandbox, 2)
    const [n1, n2] = [at(overlay.nodes, 0), at(overlay.nodes, 1)]
    overlay.network('front', '10.96.0.0/24', { EnableIPv6: true })
    overlay.network('back', '10.97.0.0/24')
    for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
    const a1 = await overlay.task('a1', n1, ['front'])
    const b1 = await overlay.task('b1', n1, ['back'])
    const a2 = await overlay.task('a2', n2, ['front'])
    const m1 = await overlay.task('m1', n1, ['front', 'back'])
    for (const report of await overlay.apply()) t.deepEqual(report.problems, [])
    for (const task of [a1, b1, a2, m1]) await overlay.serve(task.netns, task.id)
    await overlay.serve(n1.netns, 'n1', 2222)
    const prefix = overlay.desired(n1).ipv6Prefix ?? ''
    const toIpv6 = (address: string): string => toIpv6Address(prefix, address)
    t.is(overlay.request(a1.netns, toIpv6(a2.address)), `a2 ${toIpv6(a1.address)}`)
    t.is(overlay.request(a2.netns, toIpv6(m1.address)), `m1 ${toIpv6(a2.address)}`)
    t.is(overlay.request(a1.netns, toIpv6(m1.address)), `m1 ${toIpv6(a1.address)}`)
    t.is(overlay.request(n1.netns, toIpv6(a2.address)), `a2 ${toIpv6('10.32.1.1')}`)
    t.is(overlay.request(b1.netns, toIpv6(a2.address)), 'refused')
    t.is(overlay.request(m1.netns, toIpv6(b1.address)), 'refused', 'the network `back` has no IPv6')
    t.is(overlay.request(a1.netns, toIpv6('10.96.0.2'), 2222), 'refused')
    t.is(overlay.request(n1.netns, toIpv6('10.96.0.2'), 2222), 'refused')
    t.is(overlay.request(a1.netns, toIpv6('10.32.1.1'), 2222), 'refused')

    overlay.run(
      a2.netns,
      `nft 'add table ip seen; add counter ip seen false; add chain ip seen c { type filter hook input priority 0; };
       add rule ip seen c ip saddr ${a1.address} counter name false'`,
    )
    const seen = (): string =>
      /packets (\d+)/.exec(overlay.run(a2.netns, 'nft list counter ip seen false'))?.[1] ?? ''
    overlay.run(b1.netns, `ip addr add ${a1.address}/32 dev lo`)
    const defaultRoute = `default via 10.32.1.1 dev eth0 onlink src ${a1.address}`
    overlay.run(b1.netns, `ip route replace ${defaultRoute}`)
    t.is(overlay.request(b1.netns, a2.address), 'lost')
    t.is(seen(), '0', 'a task cannot spoof another task')
    t.is(
      overlay.request(a1.netns, a2.address),
      `a2 ${a1.address}`,
      'a task cannot intercept the replies to another task',
    )
    t.not(seen(), '0')
  },
)

kernelTest('probing finds the capabilities of this host', async (t, sandbox) => {
  const found = await probeCapabilities({ type: 'loaded', native: sandbox.native })
  t.true(found.nftables.isAvailable, found.nftables.text)
  t.true(found.vxlan.isAvailable, found.vxlan.text)
  t.is(chooseDriver(found).driver, found.ipvs.isAvailable ? 'ipvs' : 'nftables')
  const absent = await probeCapabilities({ type: 'absent', reason: 'not built' })
  t.deepEqual(chooseDriver(absent), {
    driver: 'userspace',
    reason: 'not built',
    advice: absent.addon.advice,
  })
  const ipvs = { isAvailable: true, text: 'the kernel has IPVS' }
  t.deepEqual(chooseDriver({ ...found, ipvs }), { driver: 'ipvs', reason: ipvs.text })
  const byOption = { reason: 'set by a daemon option' }
  t.deepEqual(chooseDriver({ ...found, ipvs }, 'nftables'), { driver: 'nftables', ...byOption })
  t.deepEqual(chooseDriver({ ...found, ipvs }, 'userspace'), { driver: 'userspace', ...byOption })
  const balancer = { isAvailable: false, text: 'nft: Error', advice: 'upgrade nft' }
  t.is(chooseDriver({ ...found, ipvs, balancer }).driver, 'ipvs')
  t.deepEqual(chooseDriver({ ...found, ipvs, balancer }, 'nftables'), {
    driver: 'userspace',
    reason: 'nft: Error',
    advice: 'upgrade nft',
  })
  t.is(chooseDriver(absent, 'nftables').driver, 'userspace')
})

kernelTest(
  'a task is connected as requested, and disconnecting it leaves nothing behind',
  async (t, sandbox) => {
    await using overlay = await Overlay.create(sandbox, 1)
    const n1 = at(overlay.nodes, 0)
    overlay.network('front', '10.96.0.0/24')
    t.deepEqual((await n1.plane.apply(overlay.desired(n1))).problems, [])
    t.is(n1.plane.mtu, 1450)
    const before = overlay.run(n1.netns, 'ip -o link | cut -d: -f2')
    const { bridge } = kernelNames(n1.id)
    const link = { cidr: '10.32.1.9/24', gateway: '10.32.1.1', bridge, mtu: 1400 }
    const extras = [
      { kind: 'macvlan', parent: 'eth0', cidr: '192.168.50.77/24' },
      { kind: 'macvlan', parent: 'eth0', mode: 'private', cidr: '192.168.51.77/24' },
    ] as const
    const netns = await n1.links.attach('task1', { ...link, extras })
    const inside = overlay.run(
      netns,
      'ip -d link; ip -o -4 addr; ip route; ip -6 addr show dev eth0',
    )
    t.regex(inside, /eth0@if\d+: .* mtu 1400 /)
    t.regex(inside, /inet 10\.32\.1\.9\/32 /)
    t.regex(inside, /default via 10\.32\.1\.1 dev eth0 .*onlink/)
    t.regex(inside, /macvlan mode bridge[^]*macvlan mode private/)
    t.true(inside.includes(taskMac('192.168.50.77/24')))
    t.notRegex(inside, /fe80/)
    t.regex(overlay.run(n1.netns, 'bridge -d link show dev skvtask1'), /isolated on/)
    await overlay.serve(overlay.client, 'client')
    t.is(
      overlay.request(netns, CLIENT_ADDRESS),
      'client 192.168.50.77',
      'the task uses its own macvlan address',
    )

    const again = await n1.links.attach('task1', link)
    t.is(again, netns)
    t.notRegex(
      overlay.run(netns, 'ip link'),
      /eth1/,
      'devices from the previous attachment are removed',
    )
    await n1.links.detach('task1')
    await n1.links.detach('task1')
    t.false(existsSync(netns))

    for (const [invalid, pattern] of [
      [{ ...link, bridge: 'nothing' }, /"nothing" does not exist/],
      [{ ...link, extras: [{ ...extras[0], parent: 'eth9' }] }, /"eth9" does not exist/],
      [{ ...link, extras: [{ ...extras[0], mode: 'loud' }] }, /macvlan mode "loud"/],
    ] as const) {
      const error = await t.throwsAsync(n1.links.attach('task2', invalid))
      t.regex(errorText(error), pattern)
      t.false(existsSync(n1.links.namespacePath('task2')))
    }
    // Simulate the leftovers of an interrupted probe.
    overlay.run(n1.netns, 'ip link add skbprobe00001 type bridge')
    await n1.links.attach('probe00001', { ...link, extras: [], bridge: 'skbprobe00001' })
    await n1.links.probe('probe00001')
    t.is(overlay.run(n1.netns, 'ip -o link | cut -d: -f2'), before)
  },
)

kernelTest('failures are reported, and everything else is still applied', async (t, sandbox) => {
  await using overlay = await Overlay.create(sandbox, 2)
  const [n1, n2] = [at(overlay.nodes, 0), at(overlay.nodes, 1)]
  overlay.network('front', '10.96.0.0/24')
  overlay.run(n1.netns, `ip link add ${kernelNames(n1.id).bridge} type veth peer name other`)
  const { problems } = await n1.plane.apply(overlay.desired(n1))
  t.is(problems.length, 1)
  t.regex(problems[0] ?? '', /exists and is not a bridge/)
  t.notRegex(overlay.run(n1.netns, 'ip route show table local'), /10\.96/)
  overlay.run(n1.netns, 'ip link del other')
  t.deepEqual((await n1.plane.apply(overlay.desired(n1))).problems, [])
  t.regex(overlay.run(n1.netns, 'ip route show table local'), /local 10\.96\.0\.0\/24/)

  overlay.network('lan', '192.168.50.0/24')
  const report = await n1.plane.apply(overlay.desired(n1))
  t.regex(
    report.problems.join(),
    /^range 192\.168\.50\.0\/24 overlaps with 192\.168\.50\.1\/24 on eth0/,
  )
  t.deepEqual(await n1.plane.apply(overlay.desired(n1)), { changes: 0, problems: report.problems })
  overlay.run(
    n1.netns,
    `ip route add blackhole 10.77.0.0/16; ip route add throw 10.78.0.0/16; ip route add 10.0.0.0/8 dev lo
     ip route add 10.96.0.128/25 dev lo table 52`,
  )
  n1.plane.forget()
  const conflicts = (await n1.plane.apply(overlay.desired(n1))).problems
  t.regex(conflicts.join('\n'), /^range 10\.96\.0\.0\/24 overlaps with 10\.96\.0\.128\/25 on lo/m)
  t.is(conflicts.length, 2, 'a narrower VPN route conflicts and a wider one does not')
  overlay.run(n1.netns, 'ip route del 10.96.0.128/25 table 52')
  n1.plane.forget()
  t.deepEqual((await n1.plane.apply(overlay.desired(n1))).problems, report.problems)
  await overlay.serve(n1.netns, 'n1', 2222)
  t.is(overlay.request(overlay.client, n1.address, 2222), `n1 ${CLIENT_ADDRESS}`)

  overlay.run(n2.netns, 'echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter')
  await n2.plane.apply(overlay.desired(n2))
  const { bridge, vxlan } = kernelNames(n2.id)
  const setting = (name: string): string =>
    overlay.run(n2.netns, `cat /proc/sys/net/${name}`).trim()
  t.is(setting('ipv4/conf/all/rp_filter'), '1', 'the host-wide setting is unchanged')
  for (const device of [bridge, vxlan]) t.is(setting(`ipv4/conf/${device}/rp_filter`), '2')
  t.is(setting('ipv4/ip_forward'), '1')
})

kernelTest(
  'a task can reach the tunnel port on external hosts but not on nodes',
  async (t, sandbox) => {
    await using overlay = await Overlay.create(sandbox, 2)
    const [own, other] = [at(overlay.nodes, 0), at(overlay.nodes, 1)]
    await overlay.apply()
    const task = await overlay.task('x1', own, [])
    await overlay.apply()
    const { port } = overlay.desired(own).vxlan
    await using sender = createSocket('udp4')
    await netnsHost(task.netns, task.address).bind(sender)
    const counted = []
    for (const { netns, address } of [
      own,
      other,
      { netns: overlay.client, address: CLIENT_ADDRESS },
    ]) {
      const chain = `type filter hook input priority 1000; udp dport ${port} udp length 9 counter;`
      overlay.run(netns, `nft 'add table ip seen; add chain ip seen last { ${chain} }'`)
      await using receiver = createSocket('udp4')
      await netnsHost(netns, address).bind(receiver)
      // Once the second datagram arrives, the first has been processed.
      for (const to of [port, receiver.address().port]) sender.send('x', to, address)
      await once(receiver, 'message')
      counted.push(/packets (\d+)/.exec(overlay.run(netns, 'nft list table ip seen'))?.[1])
    }
    t.deepEqual(counted, ['0', '0', '1'])
  },
)

kernelTest('TCP fits an uplink whose MTU has shrunk since the task started', async (t, sandbox) => {
  await using overlay = await Overlay.create(sandbox, 1)
  const node = at(overlay.nodes, 0)
  await overlay.apply()
  const task = await overlay.task('a1', node, [])
  await overlay.apply()
  overlay.run(node.netns, 'ip link set eth0 mtu 1300')
  t.true((await serverSegmentSize(task.netns, overlay.client, CLIENT_ADDRESS)) <= 1260)
})

kernelTest('a new task causes no check, but a change to the bridge does', async (t, sandbox) => {
  await using overlay = await Overlay.create(sandbox, 1)
  const node = at(overlay.nodes, 0)
  await overlay.apply()
  const { bridge } = kernelNames(node.id)
  const seen: { name: string; mtu: number; isRelevant: boolean }[] = []
  using _monitor = await NetlinkMonitor.open(
    sandbox.native,
    { protocol: 'route', netns: node.netns, groups: [RTNLGRP.link] },
    {
      onMessage: (message) => {
        const event = decodeEvent('route', message)
        if (event?.type !== 'device') return
        seen.push({ ...event, isRelevant: node.plane.events.isAffectedBy(event) })
      },
      onLost: (error) => t.fail(error.message),
    },
  )
  await overlay.task('a1', node, [])
  overlay.run(node.netns, `ip link set ${bridge} mtu 1300`)
  while (!seen.some(({ mtu }) => mtu === 1300)) await sleep(10)
  const ofBridge = seen.filter(({ name }) => name === bridge)
  t.true(ofBridge.some(({ mtu }) => mtu !== 1300))
  for (const { mtu, isRelevant } of seen) t.is(isRelevant, mtu === 1300)
})
