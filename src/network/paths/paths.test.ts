/** Tests tunnel probing with a manual clock. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import type { DataPlanePeer } from '../plane/desired-peers.ts'
import type { LinkState } from '../servers/usable-links.ts'
import type { Tunnels } from '../wireguard/kernel-tunnels.ts'
import { WireguardPaths } from '../wireguard/wireguard-paths.ts'
import type { EchoReply } from './echo-socket.ts'
import {
  FALLBACK_SETUP_MS,
  KEEP_LINK_MS,
  OverlayPaths,
  UNCONFIRMED_PEERS_MAX,
} from './overlay-paths.ts'
import {
  BLOCKED_CHECK_MS,
  BLOCKED_CHECK_MS_MAX,
  OPEN_CHECK_MS,
  PROBE_ATTEMPTS,
  PROBE_INTERVAL_MS,
} from './tunnel-prober.ts'

const MTU = 1_450
const PEER: DataPlanePeer = {
  nodeId: 'remote',
  subnet: '10.32.2.0/24',
  tunnelAddress: '10.32.2.0',
  nextHop: '10.32.2.0',
  underlayAddress: '192.0.2.2',
  addresses: ['192.0.2.2'],
  macAddress: '02:00:00:00:00:02',
  mark: 2,
}

function manyPeers(length: number): DataPlanePeer[] {
  return Array.from({ length }, (_, index) => {
    const tunnelAddress = `10.33.${index}.0`
    return { ...PEER, nodeId: `peer ${index}`, tunnelAddress, nextHop: tunnelAddress }
  })
}

/** A node, its link to a peer, and a simulated network that only passes some packet sizes. */
class Fixture {
  readonly clock = new ManualClock()
  readonly probes: number[] = []
  readonly paths: OverlayPaths
  passes = (bytes: number, _address: string): boolean => bytes > 0
  delayMs = 1
  link: LinkState = 'direct'
  changes = 0
  meteredMs = 0
  hasFallback = false
  readonly checkedLinks: string[] = []
  #linkListener: () => void = () => {}

  constructor() {
    const { clock } = this
    const openEcho = (_address: string, onReply: (reply: EchoReply) => void) =>
      Promise.resolve({
        send: (from: string, bytes: number) => {
          this.probes.push(bytes)
          if (this.passes(bytes, from)) clock.after(this.delayMs, () => onReply({ from, bytes }))
        },
        close: () => {},
      })
    const links = {
      linkTo: () => this.link,
      relayTo: () => undefined,
      answersEcho: () => true,
      meteredMs: () => this.meteredMs,
      checkLink: (nodeId: string) => void this.checkedLinks.push(nodeId),
      onChange: (listener: () => void) => {
        this.#linkListener = listener
        return () => {}
      },
    }
    const hasFallback = () => this.hasFallback
    this.paths = new OverlayPaths({ clock, log: silentLogger, links, hasFallback, openEcho })
    this.paths.onChange(() => (this.changes += 1))
    // On a link change, apply the data plane again so that the paths are re-evaluated.
    links.onChange(() => this.paths.follow(this.plane(), MTU))
  }

  plane(underlayAddress = '192.0.2.2') {
    const vxlan = { id: 1, port: 4789, macAddress: '', underlayAddress: '192.0.2.1' }
    return { tunnelAddress: '10.32.1.0', vxlan, peers: [{ ...PEER, underlayAddress }] }
  }

  setLink(link: LinkState): void {
    this.link = link
    this.#linkListener()
  }

  get passing(): string {
    return this.paths.reachabilityOf('remote')
  }
}

test('no probes are sent after closing, even if the data plane changes', async (t) => {
  const fixture = new Fixture()
  fixture.paths.close()
  fixture.paths.follow(fixture.plane(), MTU)
  await fixture.clock.advance(60_000)
  t.deepEqual(fixture.probes, [])
})

test('a working tunnel gets one large probe, then one small probe every 20 seconds', async (t) => {
  const fixture = new Fixture()
  fixture.paths.follow(fixture.plane(), MTU)
  t.is(fixture.passing, 'all', 'the tunnel is assumed to work at first')
  await fixture.clock.advance(PROBE_INTERVAL_MS)
  t.deepEqual(fixture.probes, [MTU])
  await fixture.clock.advance(10 * (OPEN_CHECK_MS + fixture.delayMs))
  t.is(fixture.probes.length, 11)
  t.true(at(fixture.probes, 1) < 100)
  t.deepEqual([fixture.changes, fixture.paths.carries], [0, false])
  fixture.paths.close()
  t.is(fixture.clock.pending, 0)
})

test('a blocked tunnel and its recovery are detected, even on a slow link', async (t) => {
  const fixture = new Fixture()
  fixture.delayMs = 3 * PROBE_INTERVAL_MS
  fixture.passes = () => false
  fixture.paths.follow(fixture.plane(), MTU)
  await fixture.clock.advance((PROBE_ATTEMPTS - 1) * PROBE_INTERVAL_MS)
  t.is(fixture.passing, 'all', 'the peer may still be setting up its end')
  await fixture.clock.advance(2 * PROBE_INTERVAL_MS)
  t.deepEqual([fixture.passing, fixture.changes, fixture.paths.carries], ['none', 1, true])
  fixture.passes = () => true
  await fixture.clock.advance(BLOCKED_CHECK_MS + 10 * PROBE_INTERVAL_MS)
  t.deepEqual([fixture.passing, fixture.changes, fixture.paths.carries], ['all', 2, true])
  fixture.passes = () => false
  await fixture.clock.advance(OPEN_CHECK_MS + (PROBE_ATTEMPTS + 1) * PROBE_INTERVAL_MS)
  t.is(fixture.passing, 'none')
  fixture.passes = () => true
  fixture.paths.follow(fixture.plane('192.0.2.3'), MTU)
  await fixture.clock.advance(4 * PROBE_INTERVAL_MS)
  t.is(fixture.passing, 'all', 'a new address is probed immediately')
})

test('a tunnel that drops large packets counts as blocked and is probed less often', async (t) => {
  const fixture = new Fixture()
  fixture.passes = (bytes) => bytes < MTU
  fixture.paths.follow(fixture.plane(), MTU)
  await fixture.clock.advance((PROBE_ATTEMPTS + 1) * PROBE_INTERVAL_MS)
  t.is(fixture.passing, 'small', 'small packets are known to pass after the first round')
  await fixture.clock.advance(10 * BLOCKED_CHECK_MS_MAX)
  const { length } = fixture.probes
  await fixture.clock.advance(2 * BLOCKED_CHECK_MS_MAX)
  const small = 4
  t.true(fixture.probes.length - length <= 2 * (PROBE_ATTEMPTS + small))
})

test('without a link, no probes are sent and the state is unchanged', async (t) => {
  const fixture = new Fixture()
  fixture.paths.follow(fixture.plane(), MTU)
  await fixture.clock.advance(PROBE_INTERVAL_MS)
  fixture.passes = () => false
  fixture.setLink('none')
  const { length } = fixture.probes
  await fixture.clock.advance(10 * OPEN_CHECK_MS)
  t.deepEqual([fixture.passing, fixture.probes.length], ['all', length])
  fixture.setLink('direct')
  await fixture.clock.advance(PROBE_INTERVAL_MS)
  t.is(fixture.passing, 'all')
  fixture.paths.onMeshPackets('remote')
  t.is(fixture.passing, 'none', 'the peer’s view is adopted while probes go unanswered')
  fixture.passes = () => true
  await fixture.clock.advance(4 * PROBE_INTERVAL_MS)
  t.is(fixture.passing, 'all')
  fixture.paths.onMeshPackets('remote')
  t.is(fixture.passing, 'all')
  fixture.passes = () => false
  await fixture.clock.advance(OPEN_CHECK_MS + (PROBE_ATTEMPTS + 1) * PROBE_INTERVAL_MS)
  t.is(fixture.passing, 'none')
})

test('a silent tunnel makes the mesh check its link, unless the peer has only just joined', async (t) => {
  const fixture = new Fixture()
  fixture.passes = () => false
  const plane = fixture.plane()
  fixture.paths.follow(plane, MTU)
  const joined = { ...PEER, nodeId: 'new', tunnelAddress: '10.32.3.0' }
  fixture.paths.follow({ ...plane, peers: [PEER, joined] }, MTU)
  await fixture.clock.advance((PROBE_ATTEMPTS - 1) * PROBE_INTERVAL_MS)
  t.deepEqual(fixture.checkedLinks, ['remote'])
})

test('a new node is avoided until another path replaces its blocked tunnel', async (t) => {
  const fixture = new Fixture()
  const { tested } = fixture.paths
  const seen = new Set<LinkState>()
  tested.onChange(() => seen.add(tested.linkTo('remote')))
  fixture.passes = () => false
  fixture.paths.follow({ ...fixture.plane(), peers: [] }, MTU)
  fixture.paths.follow(fixture.plane(), MTU)
  await fixture.clock.advance((PROBE_ATTEMPTS + 1) * PROBE_INTERVAL_MS)
  t.deepEqual([...seen, fixture.passing], ['joining', 'none'])
  await fixture.clock.advance(FALLBACK_SETUP_MS)
  t.deepEqual([...seen], ['joining', 'direct'])
})

test('a node that returns is avoided until its tunnel answers', async (t) => {
  const fixture = new Fixture()
  const { tested } = fixture.paths
  fixture.paths.follow(fixture.plane(), MTU)
  t.is(tested.linkTo('remote'), 'direct', 'restarting this daemon moves no traffic')
  await fixture.clock.advance(PROBE_INTERVAL_MS)
  fixture.passes = () => false
  fixture.setLink('none')
  t.is(tested.linkTo('remote'), 'none')
  fixture.setLink('direct')
  t.is(tested.linkTo('remote'), 'silent')
  await fixture.clock.advance(9 * PROBE_INTERVAL_MS)
  fixture.passes = () => true
  await fixture.clock.advance(2 * PROBE_INTERVAL_MS)
  t.is(tested.linkTo('remote'), 'direct')
})

test('a peer that comes up after the last large probe is not taken for one that drops them', async (t) => {
  const fixture = new Fixture()
  fixture.passes = () => false
  fixture.paths.follow(fixture.plane(), MTU)
  await fixture.clock.advance(20 * PROBE_INTERVAL_MS)
  fixture.passes = () => true
  await fixture.clock.advance(10 * PROBE_INTERVAL_MS)
  t.deepEqual([fixture.passing, fixture.changes], ['all', 0])
})

test('a node whose peers are slow to reply at first opens links to only a few', async (t) => {
  const fixture = new Fixture()
  const peers = manyPeers(100)
  fixture.passes = () => false
  fixture.paths.follow({ ...fixture.plane(), peers }, MTU)
  await fixture.clock.advance(5_000)
  fixture.passes = () => true
  await fixture.clock.advance(60_000)
  t.is(fixture.checkedLinks.length, 4)
})

test('a node with many peers checks tunnels at a constant rate, and all if one fails', async (t) => {
  const fixture = new Fixture()
  const peers = manyPeers(100)
  fixture.paths.follow({ ...fixture.plane(), peers }, MTU)
  await fixture.clock.advance(11_000)
  fixture.probes.length = 0
  await fixture.clock.advance(250_000)
  t.is(fixture.probes.length, 100)

  const site = peers.slice(30, 50)
  fixture.passes = (_, address) => !site.some(({ tunnelAddress }) => tunnelAddress === address)
  await fixture.clock.advance(45_000)
  t.deepEqual(
    fixture.checkedLinks.toSorted(),
    site.map(({ nodeId }) => nodeId),
  )
})

test('a link is kept in use only while the overlay works through its relay', async (t) => {
  const fixture = new Fixture()
  const { clock, checkedLinks } = fixture
  const checksInAMinute = async () => {
    await clock.advance(60_000)
    checkedLinks.length = 0
    await clock.advance(60_000)
    return checkedLinks.length
  }
  fixture.paths.follow(fixture.plane(), MTU)
  t.is(await checksInAMinute(), 0)
  fixture.paths.follow({ ...fixture.plane(), peers: [{ ...PEER, nextHop: '10.32.3.0' }] }, MTU)
  t.is(await checksInAMinute(), 60_000 / KEEP_LINK_MS)
  fixture.passes = () => false
  t.is(await checksInAMinute(), 0)
  fixture.passes = () => true
  t.is(await checksInAMinute(), 60_000 / KEEP_LINK_MS)
})

test('a node behind NAT opens no links to many other sites, unless it depends on relays', async (t) => {
  const linksOpened = async (count: number, hasFallback: boolean) => {
    const fixture = Object.assign(new Fixture(), { hasFallback, passes: () => false })
    fixture.paths.follow({ ...fixture.plane(), peers: manyPeers(count) }, MTU)
    await fixture.clock.advance(30_000)
    t.is(fixture.paths.reachabilityOf('peer 0'), 'none')
    return fixture.checkedLinks.length
  }
  const many = UNCONFIRMED_PEERS_MAX + 1
  t.is(await linksOpened(many, true), 0)
  t.is(await linksOpened(many, false), many)
  t.is(await linksOpened(UNCONFIRMED_PEERS_MAX, true), UNCONFIRMED_PEERS_MAX)
})

test('a node behind NAT exchanges keys and checks links only with peers that it has heard from', async (t) => {
  const fixture = Object.assign(new Fixture(), { hasFallback: true })
  const { clock, paths } = fixture
  const exchanged: string[] = []
  const wireguard = new WireguardPaths({
    clock,
    log: silentLogger,
    links: { ...paths.tested, meteredMs: () => 0 },
    defersLink: (id) => paths.defersLink(id),
    openEcho: async () => ({ send: () => {}, close: () => {} }),
    exchangeKeys: async (id) => {
      exchanged.push(id)
      return ''
    },
    changed: () => {},
  })
  const plane = { ...fixture.plane(), peers: manyPeers(30) }
  const peers: Tunnels['peers'] = new Map([['peer 1', { key: 'earlier', isOpen: true }]])
  fixture.passes = (_, address) => address === '10.33.2.0'
  paths.follow(plane, MTU)
  await wireguard.follow(plane, { key: 'own', mtu: MTU, peers })
  await clock.advance(15_000)
  t.deepEqual(exchanged, ['peer 1', 'peer 2'])
  paths.onMeshPackets('peer 3')
  t.deepEqual(exchanged, ['peer 1', 'peer 2', 'peer 3'])
  fixture.passes = () => false
  await clock.advance(90_000)
  t.deepEqual(fixture.checkedLinks, ['peer 2'])
})
