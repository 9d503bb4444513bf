/**
 * Tests every kind of request against this machine's kernel, in temporary network namespaces, and
 * compares the result with the output of iproute2 and nft. Requires root and the built addon, and
 * prints a notice if either is missing.
 */
import { closeSync, openSync, readFileSync } from 'node:fs'
import { decodeFamily, getFamily, resolveFamily } from './generic/generic.ts'
import { decodeLink } from './rtnetlink/link-reply.ts'
import { deleteLink, dumpLinks, newLink, setBridgePort, setLink } from './rtnetlink/link.ts'
import {
  decodeForwardingEntry,
  decodeNeighbour,
  deleteForwardingEntry,
  deleteNeighbour,
  dumpForwardingEntries,
  dumpNeighbours,
  setForwardingEntry,
  setNeighbour,
} from './rtnetlink/neighbour.ts'
import { isNetlinkError, type NetlinkError } from './netlink-error.ts'
import {
  decodeAddress,
  decodeRoute,
  deleteAddress,
  deleteRoute,
  dumpAddresses,
  dumpRoutes,
  setAddress,
  setRoute,
} from './rtnetlink/route.ts'
import { matchesFilter } from './testing/replies.ts'
import { decodeRule, deleteRule, dumpRules, newRule } from './rtnetlink/rule.ts'
import { NetlinkSocket } from './socket.ts'
import { readSysctl, writeSysctl } from './sysctl.ts'
import { kernelTest, requireLink, openSocketIn } from './testing/sandbox.ts'

kernelTest(
  'devices of every kind are created as requested, according to iproute2',
  async (t, sandbox) => {
    await using socket = await openSocketIn(sandbox)
    await socket.request(newLink({ name: 'br0' }, { kind: 'bridge', multicastSnooping: false }))
    const bridge = await requireLink(socket, 'br0')
    const vxlan = { kind: 'vxlan', id: 4242, port: 4789, local: '192.168.50.1' } as const
    const mac = '02:aa:00:00:00:01'
    await socket.request(newLink({ name: 'vx0', mtu: 1450, macAddress: mac }, vxlan))
    const v6 = { kind: 'vxlan', id: 4243, port: 4790, local: 'fd00::1', learning: true } as const
    await socket.request(newLink({ name: 'vx6', up: false }, v6))
    const veth = { kind: 'veth', peer: { name: 'pair1', mtu: 1400 } } as const
    await socket.request(newLink({ name: 'pair0', mtu: 1400, master: bridge.index }, veth))
    const parent = (await requireLink(socket, 'pair1')).index
    await socket.request(newLink({ name: 'mv0' }, { kind: 'macvlan', parent, mode: 'bridge' }))

    const details = sandbox.run('ip -d link')
    t.regex(details, /br0: <[^>]*UP[^>]*>/)
    t.regex(details, /mcast_snooping 0/)
    t.regex(details, /vx0: <[^>]*UP[^>]*> mtu 1450/)
    t.regex(details, /vxlan id 4242 local 192\.168\.50\.1 .*dstport 4789 .*nolearning/)
    t.regex(details, new RegExp(`link/ether ${mac}`))
    t.regex(details, /vx6: <(?![^>]*UP)[^>]*>/)
    t.regex(details, /vxlan id 4243 local fd00::1 .*dstport 4790/)
    t.regex(details, /pair0@pair1: .* mtu 1400 .* master br0/)
    t.regex(details, /macvlan mode bridge/)

    const links = (await socket.dump(dumpLinks())).map(decodeLink)
    const byName = new Map(links.map((link) => [link.name, link]))
    t.like(byName.get('vx0'), { kind: 'vxlan', mtu: 1450, macAddress: mac, isUp: true })
    t.like(byName.get('vx0')?.vxlan, {
      id: 4242,
      port: 4789,
      local: '192.168.50.1',
      learning: false,
    })
    t.like(byName.get('vx6')?.vxlan, { id: 4243, port: 4790, local: 'fd00::1', learning: true })
    t.like(byName.get('pair0'), { kind: 'veth', master: bridge.index, parent })
    t.is(byName.get('br0')?.kind, 'bridge')
    const ports = (await socket.dump(dumpLinks({ master: bridge.index }))).map(decodeLink)
    t.deepEqual(
      ports.map((port) => port.name),
      ['pair0'],
    )
  },
)

kernelTest(
  'a veth peer is created in another namespace and configured from outside',
  async (t, sandbox) => {
    await using socket = await openSocketIn(sandbox)
    const inner = await sandbox.addNetns()
    const netnsFd = openSync(inner, 'r')
    try {
      const peer = { name: 'eth0', macAddress: '02:00:00:00:00:09', netnsFd }
      await socket.request(newLink({ name: 'out0' }, { kind: 'veth', peer }))
    } finally {
      closeSync(netnsFd)
    }
    await using inside = await NetlinkSocket.open(sandbox.native, {
      protocol: 'route',
      netns: inner,
    })
    const eth0 = await requireLink(inside, 'eth0')
    t.is(eth0.macAddress, '02:00:00:00:00:09')
    await inside.request(setLink('lo', { up: true }))
    await inside.request(setLink('eth0', { up: true }))
    await inside.request(setAddress({ link: eth0.index, prefix: '10.32.1.9/24' }))
    await inside.request(setRoute({ destination: '0.0.0.0/0', gateway: '10.32.1.1' }))
    t.regex(sandbox.run('ip route', inner), /default via 10\.32\.1\.1 dev eth0/)
    const outer = await requireLink(socket, 'out0')
    await socket.request(setAddress({ link: outer.index, prefix: '10.32.1.1/24' }))
    t.regex(sandbox.run('busybox ping -c 1 -W 5 10.32.1.9'), /1 packets received/)
  },
)

kernelTest(
  'a device can be changed and deleted, and a missing one gives ENODEV',
  async (t, sandbox) => {
    await using socket = await openSocketIn(sandbox)
    await socket.request(newLink({ name: 'a0', up: false }, { kind: 'bridge' }))
    const macAddress = '02:00:00:00:00:77'
    await socket.request(
      setLink('a0', { up: true, mtu: 1300, macAddress, linkLocalAddress: false }),
    )
    t.like(await requireLink(socket, 'a0'), { isUp: true, mtu: 1300, macAddress })
    t.notRegex(sandbox.run('ip -6 addr show dev a0'), /fe80/)
    await socket.request(setLink('a0', { up: false }))
    const { index } = await requireLink(socket, 'a0')
    await socket.request(setLink(index, { mtu: 1400 }))
    t.is((await requireLink(socket, 'a0')).mtu, 1400)
    const duplicateError = await t.throwsAsync(() =>
      socket.request(newLink({ name: 'a0' }, { kind: 'bridge' })),
    )
    t.true(isNetlinkError(duplicateError, 'EEXIST'))
    await socket.request(deleteLink('a0'))
    const missingError = await t.throwsAsync(() => socket.request(deleteLink(index)))
    t.true(isNetlinkError(missingError, 'ENODEV'))
    t.like(missingError, { code: 'NOT_FOUND', operation: `delete device ${index}` })
  },
)

kernelTest('bridge ports are isolated', async (t, sandbox) => {
  await using socket = await openSocketIn(sandbox)
  await socket.request(newLink({ name: 'br0' }, { kind: 'bridge' }))
  const master = (await requireLink(socket, 'br0')).index
  await socket.request(newLink({ name: 'p0', master }, { kind: 'veth', peer: { name: 'p1' } }))
  const port = await requireLink(socket, 'p0')
  await socket.request(setBridgePort(port.index, { isolated: true, hairpin: true }))
  t.regex(sandbox.run('bridge -d link show dev p0'), /hairpin on.*isolated on/)
  t.like((await requireLink(socket, 'p0')).bridgePort, {
    isolated: true,
    hairpin: true,
    learning: true,
  })
})

kernelTest('addresses of both families are set, listed and deleted', async (t, sandbox) => {
  await using socket = await openSocketIn(sandbox)
  await socket.request(newLink({ name: 'br0' }, { kind: 'bridge' }))
  const link = (await requireLink(socket, 'br0')).index
  for (const prefix of ['10.32.1.1/24', 'fd00:32:1::1/64']) {
    await socket.request(setAddress({ link, prefix }))
    await socket.request(setAddress({ link, prefix }))
  }
  const text = sandbox.run('ip addr show dev br0')
  t.regex(text, /inet 10\.32\.1\.1\/24/)
  t.regex(text, /inet6 fd00:32:1::1\/64/)
  t.notRegex(text, /fd00.*tentative/)
  const listed = async (): Promise<string[]> =>
    (await socket.dump(dumpAddresses(link)))
      .map(decodeAddress)
      .filter((address) => address.link === link && !address.prefix.startsWith('fe80'))
      .map((address) => address.prefix)
  t.deepEqual(await listed(), ['10.32.1.1/24', 'fd00:32:1::1/64'])
  await socket.request(deleteAddress({ link, prefix: '10.32.1.1/24' }))
  t.deepEqual(await listed(), ['fd00:32:1::1/64'])
  const missingError = await t.throwsAsync(() =>
    socket.request(deleteAddress({ link, prefix: '10.32.1.1/24' })),
  )
  t.true(isNetlinkError(missingError, 'EADDRNOTAVAIL'))
})

kernelTest(
  'onlink routes, local routes with a source and tables above 255 work',
  async (t, sandbox) => {
    await using socket = await openSocketIn(sandbox)
    await socket.request(setLink('lo', { up: true }))
    await socket.request(newLink({ name: 'br0' }, { kind: 'bridge' }))
    const link = (await requireLink(socket, 'br0')).index
    await socket.request(setAddress({ link, prefix: '10.32.1.1/24' }))
    await socket.request(setAddress({ link, prefix: 'fd00:32:1::1/64' }))
    const peer = {
      destination: '10.32.2.0/24',
      gateway: '10.32.2.0',
      link,
      onlink: true,
      protocol: 77,
      mtu: 1400,
    }
    await socket.request(setRoute(peer))
    await socket.request(setRoute(peer))
    const range = {
      destination: '10.96.0.0/16',
      type: 'local',
      link: 1,
      source: '10.32.1.1',
      protocol: 77,
    } as const
    await socket.request(setRoute(range))
    const remote = {
      destination: '0.0.0.0/0',
      gateway: '10.32.2.0',
      link,
      onlink: true,
      table: 1002,
    }
    await socket.request(setRoute(remote))
    await socket.request(
      setRoute({ destination: 'fd00:32:2::/64', gateway: 'fd00:32:1::2', metric: 50 }),
    )

    const main = sandbox.run('ip route show table all')
    t.regex(main, /10\.32\.2\.0\/24 via 10\.32\.2\.0 dev br0 proto 77 .*onlink/)
    t.regex(main, /mtu 1400/)
    t.regex(main, /local 10\.96\.0\.0\/16 dev lo table local proto 77 .*src 10\.32\.1\.1/)
    t.regex(main, /default via 10\.32\.2\.0 dev br0 table 1002/)
    t.regex(sandbox.run('ip -6 route'), /fd00:32:2::\/64 via fd00:32:1::2 dev br0 .*metric 50/)
    t.regex(sandbox.run('ip route get 10.96.3.4'), /local 10\.96\.3\.4 .*src 10\.32\.1\.1/)

    const filter = { family: 'ipv4', protocol: 77 } as const
    const ours = (await socket.dump(dumpRoutes(filter)))
      .map(decodeRoute)
      .filter((route) => matchesFilter(route, filter))
    t.deepEqual(
      ours.toSorted((a, b) => (a.destination < b.destination ? -1 : 1)),
      [
        { ...peer, type: 'unicast', table: 254 },
        { ...range, onlink: false, table: 255 },
      ],
    )
    await socket.request(deleteRoute(peer))
    await socket.request(deleteRoute({ destination: '10.96.0.0/16', type: 'local' }))
    t.is(
      (await socket.dump(dumpRoutes(filter))).map(decodeRoute).filter((r) => r.protocol === 77)
        .length,
      0,
    )
    t.true(isNetlinkError(await t.throwsAsync(() => socket.request(deleteRoute(peer))), 'ESRCH'))
  },
)

kernelTest("an error includes the kernel's explanation", async (t, sandbox) => {
  await using socket = await openSocketIn(sandbox)
  const error = await t.throwsAsync(() =>
    socket.request(setRoute({ destination: '10.1.0.0/16', gateway: '10.99.0.1' })),
  )
  t.like(error, { errno: 'ENETUNREACH', code: 'FAILED_PRECONDITION' })
  t.regex((error as NetlinkError).detail ?? '', /gateway/)
  t.true(error.message.startsWith('set route 10.1.0.0/16: ENETUNREACH'))
})

kernelTest(
  'rules that match a device and a mark are created, listed and deleted',
  async (t, sandbox) => {
    await using socket = await openSocketIn(sandbox)
    const rule = {
      family: 'ipv4',
      table: 1002,
      priority: 500,
      inDevice: 'br0',
      mark: 2,
      mask: 0xff,
      source: '10.32.0.0/16',
      protocol: 77,
    } as const
    await socket.request(newRule(rule))
    t.regex(
      sandbox.run('ip rule'),
      /500:\s+from 10\.32\.0\.0\/16 fwmark 0x2\/0xff iif br0.*lookup 1002 proto 77/,
    )
    const rules = async (): Promise<unknown[]> =>
      (await socket.dump(dumpRules('ipv4'))).map(decodeRule).filter((r) => r?.protocol === 77)
    t.deepEqual(await rules(), [rule])
    t.true(isNetlinkError(await t.throwsAsync(() => socket.request(newRule(rule))), 'EEXIST'))
    await socket.request(deleteRule(rule))
    t.deepEqual(await rules(), [])
  },
)

kernelTest(
  'neighbours and forwarding entries for 200 peers are added in one batch',
  async (t, sandbox) => {
    await using socket = await openSocketIn(sandbox)
    await socket.request(newLink({ name: 'vx0' }, { kind: 'vxlan', id: 42, port: 4789 }))
    await socket.request(newLink({ name: 'br0' }, { kind: 'bridge' }))
    const link = (await requireLink(socket, 'vx0')).index
    const peers = Array.from({ length: 200 }, (_, index) => ({
      link,
      macAddress: `02:aa:00:00:01:${index.toString(16).padStart(2, '0')}`,
      address: `10.33.${index}.0`,
      destination: `192.168.51.${index + 1}`,
    }))
    const requests = peers.flatMap((peer) => [setNeighbour(peer), setForwardingEntry(peer)])
    t.deepEqual(await socket.batch(requests), [])
    t.deepEqual(await socket.batch(requests), [])
    t.regex(sandbox.run('ip neigh show dev vx0'), /10\.33\.7\.0 lladdr 02:aa:00:00:01:07 PERMANENT/)
    t.regex(
      sandbox.run('bridge fdb show dev vx0'),
      /02:aa:00:00:01:07 dst 192\.168\.51\.8 .*permanent/,
    )

    const neighbours = (await socket.dump(dumpNeighbours(link)))
      .map(decodeNeighbour)
      .filter((entry) => entry?.isPermanent)
    t.deepEqual(
      neighbours.map((entry) => entry?.address ?? '').toSorted(),
      peers.map((peer) => peer.address).toSorted(),
    )
    t.true(neighbours.every((entry) => entry?.link === link))
    const entries = (await socket.dump(dumpForwardingEntries(link)))
      .map(decodeForwardingEntry)
      .filter((entry) => entry.destination !== undefined)
    t.deepEqual(
      entries.map((entry) => `${entry.macAddress} ${entry.destination}`).toSorted(),
      peers.map((peer) => `${peer.macAddress} ${peer.destination}`).toSorted(),
    )
    const failures = await socket.batch(
      peers.flatMap((peer, index) => [
        deleteNeighbour(peer),
        deleteForwardingEntry(peer),
        ...(index === 99 ? [deleteNeighbour(peer), deleteForwardingEntry(peer)] : []),
      ]),
    )
    t.deepEqual(
      failures.map(({ index, error }) => [index, error.errno]),
      [
        [200, 'ENOENT'],
        [201, 'ENOENT'],
      ],
    )
    t.is(sandbox.run('ip neigh show dev vx0; bridge fdb show dev vx0 | grep dst || true'), '')
  },
)

kernelTest(
  'the generic controller is found by name, and a missing family gives ENOENT',
  async (t, sandbox) => {
    await using socket = await NetlinkSocket.open(sandbox.native, {
      protocol: 'generic',
      netns: sandbox.netns,
    })
    const family = await resolveFamily(socket, 'nlctrl')
    t.is(family.id, 16)
    t.true(family.groups.has('notify'))
    const all = (await socket.dump({ ...getFamily('nlctrl'), body: (w) => w.rawU32(3) })).map(
      decodeFamily,
    )
    t.true(all.some((each) => each.name === 'nlctrl'))
    const error = await t.throwsAsync(() => resolveFamily(socket, 'NO_SUCH_FAMILY'))
    t.like(error, { errno: 'ENOENT', code: 'NOT_FOUND' })
  },
)

kernelTest('writing a sysctl only affects its own namespace', async (t, { native, netns }) => {
  const setting = { name: 'net/ipv4/conf/lo/rp_filter', netns }
  const ours = readFileSync('/proc/sys/net/ipv4/conf/lo/rp_filter', 'utf8')
  await writeSysctl(native, setting, '2')
  t.is(await readSysctl(native, setting), '2')
  t.is(readFileSync('/proc/sys/net/ipv4/conf/lo/rp_filter', 'utf8'), ours)
  const missing = { name: 'net/ipv4/no_such_setting', netns }
  t.like(await t.throwsAsync(() => readSysctl(native, missing)), { errno: 'ENOENT' })
  t.like(await t.throwsAsync(() => writeSysctl(native, setting, 'many')), { errno: 'EINVAL' })
})
