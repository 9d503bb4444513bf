/**
 * Tests the pure functions, and tests packet marks against this machine's kernel. The IPVS table is
 * tested in VMs.
 */
import { createServer } from 'node:net'
import test from 'ava'
import * as fc from 'fast-check'
import { systemClock } from '../../base/clock.ts'
import { kernelTest } from '../netlink/testing/sandbox.ts'
import { SCHEDULERS } from '../../store/specs/service-labels.ts'
import type { Backend, VirtualServer } from '../interfaces.ts'
import { listenInNetns } from '../testing/netns-sockets.ts'
import { AppliedMarks } from './applied-marks.ts'
import { NftMarks } from './nft-marks.ts'
import type { PacketMarks } from './packet-marks.ts'
import { computeMark, buildPlacement, type PacketMark } from './placement.ts'
import { schedulerFor } from './schedulers.ts'
import { serviceDifference, tableService, type TableOperation, type TableService } from './table.ts'
import { tableDifference, buildTable } from '../testing/ipvs-tables.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { diffServers } from '../servers/server-change.ts'
import { DesiredPlacements, type PlacementChange } from './desired-placements.ts'

function backend(lastOctet: number, weight = 1, port = 8_080): Backend {
  const taskId = `t${lastOctet}`
  return { taskId, nodeId: 'n', local: true, address: `10.32.0.${lastOctet}`, port, weight }
}

function server(overrides: Partial<VirtualServer> = {}): VirtualServer {
  const backends = [backend(1), backend(2)]
  return { id: 's/tcp', protocol: 'tcp', address: '0.0.0.0', port: 80, backends, ...overrides }
}

/** Returns the services that result from applying the operations to a table. */
function replay(current: readonly TableService[], operations: readonly TableOperation[]): unknown {
  const services = new Map(
    current.map((each) => [
      JSON.stringify(each.key),
      { ...each, destinations: new Map(each.destinations) },
    ]),
  )
  for (const operation of operations) {
    const key = JSON.stringify(operation.service.key)
    const existing = services.get(key)
    if (operation.type === 'newService') {
      if (existing !== undefined) throw new Error('EEXIST')
      services.set(key, { ...operation.service, destinations: new Map() })
      continue
    }
    if (existing === undefined) throw new Error('ESRCH')
    if ('destination' in operation) replayDestination(existing.destinations, operation)
    else if (operation.type === 'deleteService') services.delete(key)
    else services.set(key, { ...existing, options: operation.service.options })
  }
  return services
}

/** Returns a map's entries sorted by key. */
function sortedEntries(map: ReadonlyMap<unknown, unknown>): unknown[] {
  return [...map].toSorted((a, b) => String(a[0]).localeCompare(String(b[0])))
}

function replayDestination(
  destinations: Map<string, unknown>,
  operation: Exclude<TableOperation, { type: 'newService' | 'setService' | 'deleteService' }>,
): void {
  const text = `${operation.destination.key.address}:${operation.destination.key.port}`
  if ((operation.type === 'newDestination') === destinations.has(text))
    throw new Error('EEXIST or ENOENT')
  if (operation.type === 'deleteDestination') destinations.delete(text)
  else destinations.set(text, operation.destination)
}

const services = fc.uniqueArray(
  fc.record({
    mark: fc.integer({ min: 1, max: 4 }),
    scheduler: fc.constantFrom('rr', 'wrr'),
    backends: fc.uniqueArray(
      fc.record({ last: fc.integer({ min: 1, max: 4 }), weight: fc.nat(2) }),
      {
        selector: ({ last: lastOctet }) => lastOctet,
      },
    ),
  }),
  { selector: ({ mark }) => mark },
)

test('the operations transform any table into any other without redundant steps', async (t) => {
  const build = (list: typeof services extends fc.Arbitrary<infer T> ? T : never): TableService[] =>
    list.map(({ mark, scheduler, backends }) =>
      tableService(
        { type: 'mark', mark, family: 'ipv4' },
        { scheduler, onePacket: false, schedulerFallback: false, schedulerPort: false },
        backends.map(({ last: lastOctet, weight }) => ({
          key: { address: `10.0.0.${lastOctet}`, port: 0 },
          options: { forwarding: 'masquerade', weight, upperThreshold: 0, lowerThreshold: 0 },
        })),
      ),
    )
  await fc.assert(
    fc.property(services, services, (from, to) => {
      const [current, desired] = [build(from), build(to)]
      const operations = tableDifference(buildTable(current), buildTable(desired))
      const sorted = (value: unknown): unknown =>
        JSON.stringify(value, (_key, each: unknown) =>
          each instanceof Map ? sortedEntries(each) : each,
        )
      t.is(sorted(replay(current, operations)), sorted(replay(desired, [])))
      t.deepEqual(tableDifference(buildTable(desired), buildTable(desired)), [])
    }),
  )
})

test('new destinations are added before old ones are deleted', (t) => {
  const before = buildPlacement(server({ backends: [backend(1)] })).service
  const after = buildPlacement(server({ backends: [backend(2)] })).service
  const types = serviceDifference(before, after).map(({ type }) => type)
  t.deepEqual(types, ['newDestination', 'deleteDestination'])
})

test('a mark encodes a virtual address, or the protocol and port of a published port', (t) => {
  t.is(computeMark(server({ protocol: 'any', address: '10.96.0.2', port: 0 })), 0x0a60_0002)
  t.is(computeMark(server()), 0xfe06_0050)
  t.is(computeMark(server({ protocol: 'udp', port: 53 })), 0xfe11_0035)
  t.is(computeMark(server({ protocol: 'sctp', port: 65_535 })), 0xfe84_ffff)
})

test('an IPv6 server is an IPv6 service, and the two families never share a mark', (t) => {
  const backends = [{ ...backend(1, 1, 0), address: 'fd12:3456:789a::a20:1' }]
  const ipv6 = server({ protocol: 'any', address: 'fd12:3456:789a::a60:2', port: 0, backends })
  const { mark, service, marks } = buildPlacement(ipv6)
  t.is(mark, 0x8a60_0002)
  t.deepEqual(service.key, { type: 'mark', mark, family: 'ipv6' })
  t.deepEqual([...service.destinations.keys()], ['[fd12:3456:789a::a20:1]:0'])
  t.deepEqual(marks, [{ mark, packets: { type: 'address', address: 'fd12:3456:789a::a60:2' } }])
  const port = server({ address: '::', backends: backends.map((each) => ({ ...each, port: 80 })) })
  t.is(computeMark(port), 0xfc06_0050)
  t.deepEqual(buildPlacement(port).marks, [
    { mark: 0xfc06_0050, packets: { type: 'port', family: 'ipv6', protocol: 'tcp', port: 80 } },
  ])
})

test('a port with no backend that accepts connections gets no mark', (t) => {
  t.deepEqual(buildPlacement(server({ backends: [] })).marks, [])
  t.deepEqual(buildPlacement(server({ backends: [backend(1, 0)] })).marks, [])
  t.is(buildPlacement(server({ backends: [backend(1, 0), backend(2)] })).marks.length, 1)
  const virtual = { protocol: 'any', address: '10.96.0.2', port: 0, backends: [] } as const
  t.is(buildPlacement(server(virtual)).marks.length, 1)
})

test('UDP flows to a removed backend are flushed, and TCP connections are left alone', async (t) => {
  const { desired, update } = createFixture()
  const set = (...lastOctets: readonly number[]): VirtualServer[] =>
    [server(), server({ id: 's/udp', protocol: 'udp' })].map((each) => ({
      ...each,
      backends: lastOctets.map((lastOctet) => backend(lastOctet)),
    }))
  t.deepEqual((await update(set(1, 2))).dropped, [])
  const frontend = { kind: 'port', family: 'ipv4', protocol: 'udp', port: 80 } as const
  const target = { address: '10.32.0.1', port: 8_080 }
  t.deepEqual((await update(set(2))).dropped, [{ frontend, target, reason: 'draining' }])
  const { dropped } = await desired.change({ set: [], removed: ['s/tcp', 's/udp'] })
  t.deepEqual(
    dropped.map((healthy) => healthy.target.address),
    ['10.32.0.2'],
  )
})

test('connections to a lost backend are flushed once, and those to a draining one are not', async (t) => {
  const { update } = createFixture()
  const [healthy, other] = [backend(1), backend(2)]
  const lost = { ...other, weight: 0, lost: true }
  const virtual = { id: 's/net', protocol: 'any', address: '10.96.0.2', port: 0 } as const
  const set = (...backends: Backend[]): VirtualServer[] => [
    server({ backends }),
    server({ ...virtual, backends: backends.map((each) => ({ ...each, port: 0 })) }),
  ]
  const reasons = async (servers: VirtualServer[]): Promise<string[]> =>
    (await update(servers)).dropped.map(
      ({ frontend, target, reason }) =>
        `${frontend.kind} ${target.address}:${target.port} ${reason}`,
    )
  t.deepEqual(await reasons(set(healthy, other)), [])
  t.deepEqual(await reasons(set(healthy, { ...other, weight: 0 })), [])
  const both = ['port 10.32.0.2:8080 lost', 'vip 10.32.0.2:0 lost']
  t.deepEqual(await reasons(set(healthy, lost)), both)
  t.deepEqual(await reasons(set({ ...healthy, weight: 2 }, lost)), [])
  t.deepEqual(await reasons(set(healthy, other)), [])
  t.deepEqual(await reasons(set(healthy, lost)), both)
  // A new task serves at the lost task's address.
  t.deepEqual(await reasons(set({ ...other, taskId: 'new' }, lost)), ['vip 10.32.0.1:0 draining'])
})

test('flows are flushed using the kernel’s canonical address format', async (t) => {
  const { update } = createFixture()
  const [healthy, other] = ['fd12:0::a20:1', 'fd12:0::a20:2'].map((address, index) => {
    return { ...backend(index), address }
  })
  if (healthy === undefined || other === undefined) throw new Error('expected two backends')
  const vip = { protocol: 'any', address: 'fd12:0:0::a60:2', port: 0 } as const
  const set = (...backends: Backend[]): VirtualServer[] => [
    server({ ...vip, backends: backends.map((each) => ({ ...each, port: 0 })) }),
  ]
  await update(set(healthy, other))
  const { dropped } = await update(set(healthy, { ...other, weight: 0, lost: true }))
  const frontend = { kind: 'vip', address: 'fd12::a60:2' } as const
  t.deepEqual(dropped, [{ frontend, target: { address: 'fd12::a20:2', port: 0 }, reason: 'lost' }])
})

test('a draining backend on a UDP port is omitted while another backend is serving', (t) => {
  const weights = (overrides: Partial<VirtualServer>): number[] => {
    const { service } = buildPlacement(server(overrides))
    return [...service.destinations.values()]
      .map(({ options }) => options.weight)
      .toSorted((a, b) => a - b)
  }
  t.deepEqual(weights({ protocol: 'udp', backends: [backend(1, 0), backend(2)] }), [1])
  t.deepEqual(weights({ protocol: 'udp', backends: [backend(1, 0)] }), [0])
  t.deepEqual(weights({ protocol: 'tcp', backends: [backend(1, 0), backend(2)] }), [0, 1])
})

test('when two tasks share an address, the serving one wins', (t) => {
  const backends = [backend(1, 4), { ...backend(1, 0), taskId: 'old' }]
  const { service } = buildPlacement(server({ backends }))
  t.is(service.destinations.get('10.32.0.1:8080')?.options.weight, 4)
})

function createFixture(): {
  readonly desired: DesiredPlacements
  readonly update: (servers: readonly VirtualServer[]) => Promise<PlacementChange>
} {
  const desired = new DesiredPlacements(new TimeSlices({ monotonicMs: () => 0 }))
  return { desired, update: (servers) => desired.change(diffServers(desired.servers, servers)) }
}

test('both families of a published port are placed', async (t) => {
  const { desired, update } = createFixture()
  const backends = [{ ...backend(1), address: 'fd00::a20:1' }]
  await update([server(), server({ id: 's/tcp/ipv6', address: '::', backends })])
  t.deepEqual(desired.failures(), [])
  t.deepEqual([...desired.serviceKeys()], ['mark 4261806160 ipv4', 'mark 4228251728 ipv6'])
})

test('a backend of the wrong family fails its server, and a port conflict fails the second one', async (t) => {
  const { desired, update } = createFixture()
  const bad = server({ id: 'bad', port: 81, backends: [{ ...backend(1), address: 'fd00::1' }] })
  const change = await update([server({ id: 'twice' }), bad, server()])
  const failedIds = (): string[] => desired.failures().map(({ id }) => id)
  t.deepEqual(failedIds().toSorted(), ['bad', 'twice'])
  t.deepEqual([...change.services], [`mark ${computeMark(server())} ipv4`])
  t.is(desired.markOf('s/tcp'), computeMark(server()))
  const after = await desired.change({ set: [], removed: ['s/tcp', 'bad'] })
  t.deepEqual(failedIds(), [])
  t.is(desired.markOf('twice'), computeMark(server()))
  t.deepEqual([...after.services], [`mark ${computeMark(server())} ipv4`])
  t.is(after.marks.size, 0)
})

test('a change lists only the services that differ', async (t) => {
  const { desired, update } = createFixture()
  const servers = [80, 81, 82].map((port) => server({ id: `s${port}`, port }))
  await update(servers)
  const same = await update(structuredClone(servers))
  t.is(same.services.size, 0)
  t.is(same.marks.size, 0)
  const changed = await desired.change({
    set: [server({ id: 's82', port: 82, backends: [backend(1)] })],
    removed: [],
  })
  t.deepEqual([...changed.services], [`mark ${computeMark(server({ port: 82 }))} ipv4`])
  t.is(changed.marks.size, 0)
  const fewer = await update(servers.slice(1))
  t.deepEqual([...fewer.marks], [computeMark(server())])
  t.is(desired.service(`mark ${computeMark(server())} ipv4`), undefined)
})

test('no marks are retained for removed servers, whether they were serving or not', async (t) => {
  const { desired, update } = createFixture()
  const marks: PacketMarks = {
    apply: () => Promise.resolve(),
    change: () => Promise.resolve(),
    check: () => Promise.resolve(false),
    remove: () => Promise.resolve(),
    close: () => {},
  }
  const applied = new AppliedMarks({ marks, desired, isRejected: () => false })
  const reconcile = async (servers: readonly VirtualServer[]): Promise<number> => {
    applied.markDirty((await update(servers)).marks)
    await applied.removeStale()
    await applied.install()
    return applied.size
  }
  const idle = server({ id: 'idle', port: 81, backends: [backend(1, 0)] })
  t.is(await reconcile([server(), idle]), 1)
  t.is(await reconcile([]), 0)
})

const MARKS: readonly PacketMark[] = [
  { mark: 0x0a60_0002, packets: { type: 'address', address: '10.96.0.2' } },
  { mark: 0x8a60_0002, packets: { type: 'address', address: 'fd00::a60:2' } },
  { mark: 0xfe06_0050, packets: { type: 'port', family: 'ipv4', protocol: 'tcp', port: 80 } },
]

kernelTest(
  'marks are stored in maps and can be changed individually, adopted and removed',
  async (t, sandbox) => {
    const { native, netns, run } = sandbox
    const options = { table: 'skein_test_lb', netns }
    const list = (): string => run('nft list table inet skein_test_lb')
    const first = await NftMarks.open(native, options)
    await first.apply(MARKS)
    t.regex(list(), /10\.96\.0\.2 : 0x0a600002/)
    t.regex(list(), /fd00::a60:2 : 0x8a600002/)
    t.regex(list(), /tcp . 80 : 0xfe060050/)
    await first.apply(MARKS.slice(1))
    t.notRegex(list(), /10\.96\.0\.2/)
    await first.change({ added: MARKS.slice(0, 1), removed: MARKS.slice(2) })
    t.regex(list(), /10\.96\.0\.2 : 0x0a600002/)
    t.notRegex(list(), /fe060050/)
    await first.change({ added: MARKS.slice(2), removed: MARKS.slice(0, 1) })
    t.false(await first.check())
    first.close()
    const second = await NftMarks.open(native, options)
    t.regex(list(), /tcp . 80 : 0xfe060050/)
    await second.apply(MARKS.slice(0, 1))
    t.regex(list(), /10\.96\.0\.2 : 0x0a600002/)
    t.notRegex(list(), /fe060050/)
    await second.remove()
    t.is(run('nft list tables'), '')
    second.close()
  },
)

kernelTest(
  'the addresses of a port share a mark, which follows their changes',
  async (t, sandbox) => {
    const marks = await NftMarks.open(sandbox.native, {
      table: 'skein_test_lb',
      netns: sandbox.netns,
    })
    t.teardown(() => marks.close())
    const desired = new DesiredPlacements(new TimeSlices(systemClock))
    const applied = new AppliedMarks({ marks, desired, isRejected: () => false })
    for (const addresses of [
      ['0.0.0.0'],
      ['10.1.0.1', '10.2.0.1'],
      ['10.2.0.1'],
      ['0.0.0.0'],
      [],
    ]) {
      const servers = addresses.map((address) => server({ id: address, address }))
      applied.markDirty((await desired.change(diffServers(desired.servers, servers))).marks)
      await applied.install()
      t.deepEqual(desired.failures(), [])
      const elements = sandbox
        .run('nft list ruleset')
        .matchAll(/(?:(\S+) \. )?tcp \. 80 : 0xfe060050/g)
      t.deepEqual([...elements].map(([, address = '0.0.0.0']) => address).toSorted(), addresses)
      t.false(await marks.check())
    }
  },
)

kernelTest('a virtual address resets connections while it has no backend', async (t, sandbox) => {
  const { native, netns, run } = sandbox
  const marks = await NftMarks.open(native, { table: 'skein_test_lb', netns })
  t.teardown(() => marks.close())
  const address = '10.96.0.2'
  run('ip link set lo up; ip address add 10.32.0.1 dev lo')
  run(`ip route add local ${address} dev lo src 10.32.0.1`)
  // Without IPVS, this server gets the connections that the rules let through.
  const listener = createServer((socket) => socket.destroy())
  await listenInNetns(listener, netns, 80)
  t.teardown(() => listener.close())
  const desired = new DesiredPlacements(new TimeSlices(systemClock))
  const applied = new AppliedMarks({ marks, desired, isRejected: () => false })
  for (const backends of [[], [{ ...backend(1), port: 0 }], []]) {
    const servers = [server({ protocol: 'any', address, port: 0, backends })]
    applied.markDirty((await desired.change(diffServers(desired.servers, servers))).marks)
    await applied.install()
    const output = run(
      `timeout 20 bash --norc -c ': </dev/tcp/${address}/80 && echo open' 2>&1 || true`,
    )
    t.regex(output, backends.length === 0 ? /refused/ : /open/)
    t.false(await marks.check())
  }
})

kernelTest(
  'an outgoing packet is marked if DNAT gives it a virtual address',
  async (t, sandbox) => {
    const { native, netns, run } = sandbox
    const marks = await NftMarks.open(native, { table: 'skein_test_lb', netns })
    t.teardown(() => marks.close())
    await marks.apply(MARKS)
    run('ip link set lo up; ip address add 10.96.0.2 dev lo')
    run('ip link add out up type bridge; ip address add 192.0.2.1/24 dev out')
    // The second chain takes the place of IPVS.
    run(`nft 'table ip other {
    chain alias { type nat hook output priority -100; ip daddr 192.0.2.2 dnat to 10.96.0.2; }
    chain ipvs { type filter hook output priority -98; meta mark 0x0a600002 counter; }
  }'`)
    run(`bash --norc -c 'echo >/dev/udp/192.0.2.2/80'`)
    t.regex(run('nft list chain ip other ipvs'), /packets 1 /)
  },
)

kernelTest('flushed rules are restored, and other tables are left alone', async (t, sandbox) => {
  const { native, netns, run } = sandbox
  const marks = await NftMarks.open(native, { table: 'skein_test_lb', netns })
  await marks.apply(MARKS)
  const before = run('nft list table inet skein_test_lb')
  run('nft flush ruleset; nft add table ip other')
  t.true(await marks.check())
  t.is(run('nft list table inet skein_test_lb'), before)
  run('nft delete table inet skein_test_lb')
  const dns = { type: 'port', family: 'ipv6', protocol: 'udp', port: 53 } as const
  await marks.apply([...MARKS, { mark: 9, packets: dns }])
  t.regex(run('nft list map inet skein_test_lb sk_ports6'), /udp . 53 : 0x00000009/)
  t.regex(run('nft list tables'), /table ip other/)
  run('nft flush ruleset')
  await marks.change({ added: [], removed: MARKS.slice(0, 1) })
  t.regex(run('nft list table inet skein_test_lb'), /udp . 53 : 0x00000009/)
  t.notRegex(run('nft list table inet skein_test_lb'), /10\.96\.0\.2/)
  await marks.remove()
  marks.close()
})

/** The mark table as created by release 0.1.0, whose rules had no version. */
const LEGACY_TABLE = `table inet skein_test_lb {
  map vips { type ipv4_addr : mark; elements = { 10.96.0.9 : 9 }; }
  map vips6 { type ipv6_addr : mark; }
  map ports { type inet_proto . inet_service : mark; elements = { tcp . 99 : 99 }; }
  map ports6 { type inet_proto . inet_service : mark; }
  chain prerouting {
    type filter hook prerouting priority -140;
    meta mark set ip daddr map @vips return
  }
  chain output { type route hook output priority mangle; policy accept; }
}`

kernelTest(
  'the marks of an earlier release stay until new ones replace them',
  async (t, sandbox) => {
    const { native, netns, run } = sandbox
    const list = (): string => run('nft list table inet skein_test_lb')
    run(`nft '${LEGACY_TABLE}'`)
    const before = list()
    const marks = await NftMarks.open(native, { table: 'skein_test_lb', netns })
    t.is(list(), before)
    await marks.apply(MARKS)
    t.notRegex(list(), /10\.96\.0\.9|tcp \. 99/)
    t.regex(list(), /10\.96\.0\.2 : 0x0a600002/)
    t.false(await marks.check())
    marks.close()
    run(`nft delete table inet skein_test_lb; nft '${LEGACY_TABLE}'`)
    const leaving = await NftMarks.open(native, { table: 'skein_test_lb', netns })
    await leaving.remove()
    t.is(run('nft list tables'), '')
    leaving.close()
  },
)

test('a missing scheduler is replaced by one of the same kind, or else by any other', (t) => {
  t.is(schedulerFor('mh', []), 'mh')
  t.is(schedulerFor('mh', ['mh']), 'sh')
  t.is(schedulerFor('lblc', ['lblc', 'wlc']), 'lc')
  t.is(schedulerFor('mh', ['mh', 'sh', 'dh', 'wrr']), 'rr')
  t.is(schedulerFor('wrr', SCHEDULERS), undefined)
  const { service } = buildPlacement(server({ scheduler: 'mh', backends: [backend(1)] }), ['mh'])
  t.is(service.options.scheduler, 'sh')
})
