/**
 * Tests the pure parts of the data plane (names, the desired state and its set elements) and the
 * reconciler.
 */
import test from 'ava'
import * as fc from 'fast-check'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { Store } from '../../store/store.ts'
import type { Network } from '../../store/tables/networks.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import type { Action, Draft } from '../../store/transactions/transaction.ts'
import { addressText } from '../netlink/rtnetlink/address.ts'
import { findConflicts, withoutRanges } from './conflicts.ts'
import { toIpv6Address, deriveIpv6Prefix, toIpv6Range } from '../../store/ipv6.ts'
import { ipv4Number, ipv4Range, isInRange } from '../../base/ipv4.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import { DATA_PLANE_SETS, memberElements, smallSetElements } from './plane-elements.ts'
import { DATA_PLANE_VERIFY_MS, DataPlaneReconciler } from './plane-reconciler.ts'
import type { DataPlaneReport } from './plane.ts'
import { formatElement, encodeElement } from '../nft/set-element.ts'
import { FAILURE_RETRY_MS } from '../store-follower.ts'
import { buildBaseRuleset } from './base-ruleset.ts'
import { buildDesiredDataPlane } from '../testing/full-derivation.ts'
import type { DesiredDataPlane } from './desired-plane.ts'

/** A store with helpers that write to it. The local node's ID is `here`. */
class Fixture {
  readonly store = new Store()

  constructor() {
    this.write({ type: 'create', table: 'cluster', object: clusterDraft() })
    this.node('here', 1)
  }

  write(...actions: Action[]): void {
    writeTo(this.store, ...actions)
  }

  node(id: string, number: number, fields: Partial<Draft<Node>> = {}): void {
    const subnet = `10.32.${number}.0/24`
    const object = nodeDraft(id, { subnet, advertiseHost: `192.0.2.${number}`, ...fields })
    this.write({ type: 'create', table: 'nodes', object })
  }

  network(id: string, subnet: string | undefined, spec: Partial<Network['spec']> = {}): void {
    const optional = subnet === undefined ? {} : { subnet }
    const object = { id, spec: { Name: id, ...spec }, ...optional }
    this.write({ type: 'create', table: 'networks', object })
  }

  service(id: string, networkId: string, address: string): void {
    const endpoint = { ports: [], allocatedFor: 0, virtualAddresses: [{ networkId, address }] }
    const object = { ...serviceDraft(id, serviceSpec(id)), endpoint }
    this.write({ type: 'create', table: 'services', object })
  }

  task(id: string, networkIds: readonly string[], fields: Partial<Draft<Task>> = {}): void {
    const networks = networkIds.map((networkId) => ({ networkId, aliases: [] }))
    const object = taskDraft(id, { nodeId: 'here', address: '10.32.1.2', networks, ...fields })
    this.write({ type: 'create', table: 'tasks', object })
  }

  desired(own?: readonly Task[]): DesiredDataPlane {
    const optional = own === undefined ? {} : { own }
    const desired = buildDesiredDataPlane({ store: this.store, nodeId: 'here', ...optional })
    if (desired === undefined) throw new Error('no plane')
    return desired
  }
}

test('kernel object names and marks have the documented format', (t) => {
  t.deepEqual(kernelNames('0123456789abcdefghijklmno'), {
    bridge: 'skhijklmno',
    vxlan: 'svhijklmno',
    encrypted: 'skehijklmno',
    wireguard: 'skwhijklmno',
    inWireguard: 'skxhijklmno',
    table: 'skein_hijklmno',
    balancerTable: 'skein_hijklmno_lb',
    policyTable: 'skein_hijklmno_policy',
    requestTable: 'skein_hijklmno_requests',
  })
  t.is(ipv4Number('10.96.0.2'), 0x0a60_0002)
})

test('an IPv6 address is the cluster prefix followed by the IPv4 address', (t) => {
  const prefix = deriveIpv6Prefix('cluster')
  t.regex(prefix, /^fd[0-9a-f]{2}:[0-9a-f]+:[0-9a-f]+::$/)
  t.is(toIpv6Address('fd16:4cf1:ca83::', '10.32.1.2'), 'fd16:4cf1:ca83::a20:102')
  t.is(toIpv6Range('fd16:4cf1:ca83::', '10.32.1.77/24'), 'fd16:4cf1:ca83::a20:100/120')
  t.is(toIpv6Range('fd16:4cf1:ca83::', '0.0.0.0/0'), 'fd16:4cf1:ca83::/96')
})

test('a node without a subnet has no data plane', (t) => {
  const { store } = new Fixture()
  t.is(buildDesiredDataPlane({ store, nodeId: 'other' }), undefined)
  t.is(buildDesiredDataPlane({ store: new Store(), nodeId: 'here' }), undefined)
})

test('nodes that a tunnel can reach become peers, and a note explains why each other node does not', (t) => {
  const fixture = new Fixture()
  const { description } = nodeDraft('remote')
  fixture.node('remote', 2, {
    description: { ...description, addresses: ['192.0.2.2', '2001:db8::2'] },
  })
  fixture.node('twin', 3, { advertiseHost: '192.0.2.1' })
  fixture.node('loop', 4, { advertiseHost: '127.0.0.1' })
  fixture.node('named', 5, { advertiseHost: 'host.example' })
  fixture.node('six', 6, { advertiseHost: '2001:db8::6' })
  const { subnet, ...fresh } = nodeDraft('fresh')
  t.is(subnet, undefined)
  fixture.write({ type: 'create', table: 'nodes', object: fresh })
  const { peers, notes, vxlan, insideRanges } = fixture.desired()
  t.like(peers[0], {
    nodeId: 'remote',
    subnet: '10.32.2.0/24',
    tunnelAddress: '10.32.2.0',
    underlayAddress: '192.0.2.2',
    addresses: ['192.0.2.2', '2001:db8::2'],
    mark: 0x0a20_0200,
  })
  t.is(peers.length, 1)
  t.is(vxlan.underlayAddress, '192.0.2.1')
  t.is(notes.length, 4)
  t.regex(
    notes.join('\n'),
    /loop: .*127\.0\.0\.1[^]*named: .*host\.example[^]*six: .*family[^]*twin/,
  )
  t.is(insideRanges.length, 6, 'their subnets still count as cluster ranges')
})

test('the mesh carries packets when the tunnel is blocked', (t) => {
  const fixture = new Fixture()
  const { description } = nodeDraft('remote')
  const meshCapable = { description: { ...description, encrypts: true } }
  const { meta, ...self } = fixture.store.get('nodes', 'here') ?? t.fail()
  const port = '/ip4/192.0.2.1/tcp/2377'
  fixture.write(
    { type: 'remove', table: 'nodes', id: 'here', version: meta.version },
    { type: 'create', table: 'nodes', object: { ...self, ...meshCapable, addresses: [port] } },
  )
  fixture.node('cut', 2, meshCapable)
  fixture.node('old', 3)
  fixture.node('six', 4, { ...meshCapable, advertiseHost: '2001:db8::6' })
  fixture.node('twin', 5, { ...meshCapable, advertiseHost: '192.0.2.1', addresses: [port] })
  const reachabilityOf = (id: string) => (id === 'cut' || id === 'old' ? 'none' : 'all')
  const desired = buildDesiredDataPlane({ store: fixture.store, nodeId: 'here', reachabilityOf })
  t.deepEqual(
    desired?.peers.map((peer) => [peer.nodeId, peer.isCarried === true, peer.underlayAddress]),
    [
      ['cut', true, '192.0.2.2'],
      ['old', false, '192.0.2.3'],
      ['six', true, undefined],
      ['twin', true, undefined],
    ],
  )
  t.true(desired?.encrypts)
  t.regex(
    desired?.notes.join('\n') ?? '',
    /cut: .*mesh.*not respond[^]*old: not reached.*not respond[^]*six: .*family[^]*twin: .*another site/,
  )
})

test("a task reaches its networks' members, and external hosts unless all its networks are internal", (t) => {
  const fixture = new Fixture()
  fixture.node('remote', 2)
  fixture.network('front', '10.96.0.0/24')
  fixture.network('vault', '10.97.0.0/24', { Internal: true })
  fixture.network('unused', '10.98.0.0/24')
  fixture.network('local', undefined, { Driver: 'bridge' })
  fixture.network('wire', '192.168.7.0/24', { Driver: 'macvlan' })
  fixture.service('web', 'front', '10.96.0.2')
  fixture.service('hidden', 'unused', '10.98.0.2')
  fixture.task('a', ['front', 'vault'])
  fixture.task('b', ['vault'], { address: '10.32.1.3' })
  fixture.task('c', [], { address: '10.32.1.4' })
  fixture.task('d', ['local', 'wire'], { address: '10.32.1.5' })
  fixture.task('e', ['none'], { address: '10.32.1.6' })
  fixture.task('g', ['vault', 'bridge'], { address: '10.32.1.7' })
  fixture.task('r', ['front', 'local'], { nodeId: 'remote', address: '10.32.2.2' })
  fixture.task('dead', ['front'], {
    nodeId: 'remote',
    address: '10.32.2.3',
    status: { state: 'failed', timestamp: '', message: '' },
  })
  const { tasks, networks, virtualRanges } = fixture.desired()
  t.deepEqual(
    tasks.map(({ id, networkIds, outside }) => [id, networkIds.join(), outside]),
    [
      ['a', 'front,vault', true],
      ['b', 'vault', false],
      ['c', '', true],
      ['d', 'local', true],
      ['g', 'vault', true],
    ],
  )
  t.deepEqual(
    networks.map(({ id, members }) => [id, [...members].toSorted().join()]),
    [
      ['front', '10.32.1.2,10.32.2.2,10.96.0.2'],
      ['local', '10.32.1.5'],
      ['vault', '10.32.1.2,10.32.1.3,10.32.1.7'],
    ],
  )
  t.deepEqual(virtualRanges.toSorted(), ['10.96.0.0/24', '10.97.0.0/24', '10.98.0.0/24'])
})

test('a node trusts its own view of its tasks', (t) => {
  const fixture = new Fixture()
  fixture.network('front', '10.96.0.0/24')
  fixture.task('known', ['front'])
  const known = fixture.store.list('tasks')
  const [task] = known
  if (task === undefined) throw new Error('no task')
  t.deepEqual(fixture.desired([]).tasks, [])
  const next = { ...task, id: 'next', address: '10.32.1.9' }
  const { tasks, networks } = fixture.desired([next])
  t.deepEqual(
    tasks.map(({ id }) => id),
    ['next'],
  )
  t.deepEqual([...(networks[0]?.members ?? [])], ['10.32.1.9'])
})

test('tasks with the same networks share a profile, and ranges are merged', (t) => {
  const fixture = new Fixture()
  fixture.node('remote', 2)
  fixture.network('front', '10.96.0.0/24', { EnableIPv6: true })
  fixture.network('back', '10.96.1.0/24')
  fixture.service('web', 'front', '10.96.0.2')
  fixture.task('a', ['front', 'back'])
  fixture.task('b', ['back', 'front'], { address: '10.32.1.3' })
  fixture.task('c', [], { address: '10.32.1.4' })
  const ipv4Elements = smallSetElements(fixture.desired(), 'ipv4')
  t.deepEqual(ipv4Elements.virtual, [{ key: ['10.96.0.0-10.96.1.255'] }])
  t.deepEqual(ipv4Elements.inside.map(formatElement), [
    '10.32.1.0-10.32.2.255',
    '10.96.0.0-10.96.1.255',
  ])
  t.is(ipv4Elements.profiles.length, 2)
  t.is(new Set(ipv4Elements.profiles.map(({ data }) => data)).size, 1)
  t.is([...memberElements(fixture.desired(), 'ipv4')].length, 3)
  t.deepEqual(ipv4Elements.insiders, [])
  t.is(ipv4Elements.sources.length, 3)
  t.deepEqual(ipv4Elements.peers[0]?.data, String(0x0a20_0200))
  const ipv6Elements = smallSetElements(fixture.desired(), 'ipv6')
  t.regex(
    ipv6Elements.virtual.map(formatElement).join(),
    /^fd\w\w:\w+:\w+::a60:0-fd\w\w:\w+:\w+::a60:1ff$/,
  )
  const reached = [...memberElements(fixture.desired(), 'ipv6')]
  t.is(reached.length, 3, 'only members of the IPv6 network are included')
})

test('merging ranges is independent of their order and nesting', async (t) => {
  const range = fc
    .tuple(fc.nat(2 ** 32 - 1), fc.integer({ min: 1, max: 32 }))
    .map(
      ([base, bits]) =>
        `${addressText(2, Uint8Array.of(base >>> 24, base >> 16, base >> 8, base))}/${bits}`,
    )
  await fc.assert(
    fc.property(fc.array(range, { maxLength: 12 }), fc.nat(2 ** 32 - 1), (ranges, probe) => {
      const fixture = new Fixture()
      const desired = { ...fixture.desired(), insideRanges: ranges }
      const merged = smallSetElements(desired, 'ipv4').inside.map((element) => {
        const [first, last] = formatElement(element)
          .split('-')
          .map((text) => ipv4Number(text))
        return { first: first ?? 0, last: last ?? 0 }
      })
      const isCovered = merged.some(({ first, last }) => first <= probe && probe <= last)
      t.is(
        isCovered,
        ranges.map(ipv4Range).some((each) => isInRange(probe, each)),
      )
      for (const [index, { last }] of merged.entries()) {
        const next = merged[index + 1]
        t.true(next === undefined || next.first > last + 1)
      }
    }),
    { numRuns: 200 },
  )
})

test('a range encodes as two elements, or one if it ends at the last address', (t) => {
  const encode = (text: string): string[] =>
    encodeElement(DATA_PLANE_SETS.inside, { key: [text] }).map(({ key, isIntervalEnd }) => {
      return `${addressText(2, key[0] ?? new Uint8Array())}${isIntervalEnd === true ? ' end' : ''}`
    })
  t.deepEqual(encode('10.0.0.0-10.0.255.255'), ['10.0.0.0', '10.1.0.0 end'])
  t.deepEqual(encode('240.0.0.0-255.255.255.255'), ['240.0.0.0'])
})

test('the ruleset version differs for each family and each node', (t) => {
  const versions = (['ipv4', 'ipv6'] as const).flatMap((family) =>
    ['here0000', 'there000'].map((id) => buildBaseRuleset(kernelNames(id), family).versionSet),
  )
  t.is(new Set(versions).size, 4)
  t.is(buildBaseRuleset(kernelNames('here0000'), 'ipv4').versionSet, versions[0] ?? '')
})

test('ranges that conflict with the host are skipped and reported', (t) => {
  const fixture = new Fixture()
  fixture.node('remote', 2)
  fixture.network('front', '10.96.0.0/24')
  fixture.network('lan', '192.168.7.0/24')
  const desired = fixture.desired()
  const conflicts = findConflicts(desired, [
    { device: 'eth0', prefix: '192.168.7.20/16' },
    { device: 'tun0', prefix: '10.32.2.9/32' },
    { device: 'eth0', prefix: 'fe80::1/64' },
    { device: 'eth1', prefix: '10.95.255.255/32' },
  ])
  t.deepEqual(conflicts.map(({ range }) => range).toSorted(), ['10.32.2.0/24', '192.168.7.0/24'])
  t.regex(conflicts.map(({ problem }) => problem).join(), /192\.168\.7\.20\/16 on eth0/)
  const safe = withoutRanges(desired, ['10.32.2.0/24', '192.168.7.0/24'])
  t.deepEqual(safe?.virtualRanges, ['10.96.0.0/24'])
  t.deepEqual(safe?.insideRanges, ['10.32.1.0/24', '10.96.0.0/24'])
  t.deepEqual(safe?.peers, [])
  t.is(withoutRanges(desired, []), desired)
  t.is(withoutRanges(desired, ['10.32.1.0/24']), undefined)
})

/** A fake data plane that records what is applied to it. */
class RecordingDataPlane {
  readonly applied: DesiredDataPlane[] = []
  forgotten = 0
  hasKernelChanged = true
  report: DataPlaneReport = { changes: 0, problems: [] }

  apply(desired: DesiredDataPlane): Promise<DataPlaneReport> {
    this.applied.push(desired)
    return Promise.resolve(this.report)
  }

  forget(): void {
    this.forgotten += 1
  }

  async forgetIfChanged(): Promise<void> {
    if (await Promise.resolve(this.hasKernelChanged)) this.forget()
  }
}

test('the reconciler follows the store but ignores task status updates', async (t) => {
  const fixture = new Fixture()
  const { store } = fixture
  const clock = new ManualClock()
  const plane = new RecordingDataPlane()
  const reconciler = new DataPlaneReconciler(
    { store, plane, clock, log: silentLogger },
    { nodeId: 'here' },
  )
  reconciler.start()
  await reconciler.ensure()
  const before = plane.applied.length
  fixture.node('remote', 2)
  await reconciler.ensure()
  t.is(plane.applied.at(-1)?.peers.length, 1)
  t.true(plane.applied.length > before)
  fixture.task('a', [])
  await clock.advance(1_000)
  const settled = plane.applied.length
  t.is(plane.applied.at(-1)?.tasks.length, 1)
  const [task] = store.list('tasks')
  if (task === undefined) throw new Error('no task')
  const { meta, ...draft } = task
  const status = { ...draft.status, message: 'still running' }
  fixture.write({
    type: 'update',
    table: 'tasks',
    object: { ...draft, status },
    version: meta.version,
  })
  await clock.advance(1_000)
  t.is(plane.applied.length, settled)
  await clock.advance(DATA_PLANE_VERIFY_MS)
  t.is(plane.forgotten, 1)
  t.is(plane.applied.length, settled + 1)
  plane.hasKernelChanged = false
  await clock.advance(DATA_PLANE_VERIFY_MS)
  t.is(plane.forgotten, 1)

  plane.report = { changes: 0, problems: ['nft: not found'] }
  await reconciler.ensure()
  t.deepEqual(reconciler.problems, ['nft: not found'])
  await clock.advance(DATA_PLANE_VERIFY_MS)
  t.is(plane.forgotten, 2, 'a data plane with problems is always checked')
  plane.report = { changes: 1, problems: [] }
  await clock.advance(FAILURE_RETRY_MS + 1_000)
  t.deepEqual(reconciler.problems, [])
  await reconciler.stop()
  const stopped = plane.applied.length
  fixture.node('late', 3)
  await clock.advance(DATA_PLANE_VERIFY_MS)
  t.is(plane.applied.length, stopped)
})

test('progress advances after an apply, even a failed one, and immediately for irrelevant entries', async (t) => {
  const fixture = new Fixture()
  const { store } = fixture
  const clock = new ManualClock()
  const plane = new RecordingDataPlane()
  const reconciler = new DataPlaneReconciler(
    { store, plane, clock, log: silentLogger },
    { nodeId: 'here' },
  )
  t.is(reconciler.progress.index, 0)
  reconciler.start()
  await reconciler.ensure()
  t.is(reconciler.progress.index, store.index)
  const before = store.index
  const pendingApply = Promise.withResolvers<DataPlaneReport>()
  const apply = plane.apply.bind(plane)
  plane.apply = (desired) => {
    void apply(desired)
    return pendingApply.promise
  }
  fixture.node('remote', 2)
  await clock.advance(100)
  t.is(reconciler.progress.index, before)
  pendingApply.resolve({ changes: 0, problems: ['no device'] })
  await clock.advance(0)
  t.is(reconciler.progress.index, store.index)
  store.skip(store.index + 1)
  t.is(reconciler.progress.index, store.index)
  await reconciler.stop()
})
