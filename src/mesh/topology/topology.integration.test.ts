/* Tests the sparse mesh with real meshes on a simulated network and a virtual clock. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { TEST_SEED } from '../../base/testing/seed.ts'
import type { Member } from '../interfaces.ts'
import { SimulatedMeshes, type SimulatedMesh } from '../testing/simulation/simulated-meshes.ts'
import { Ring } from './ring.ts'
import { FULL_MESH_MEMBERS_MAX } from './topology.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'

/** Shorter than the default, because simulating minutes takes seconds. */
const releaseAfterMs = 6_000
/** Enough for a report to a hub and the hub's announcement. */
const SPREAD_MS = 120

/**
 * Nodes are named by their index. The first ones are managers, and the ring follows the indexes.
 */
class Swarm {
  readonly #meshes = new SimulatedMeshes(TEST_SEED)
  readonly simulation = this.#meshes.simulation
  readonly nodes: SimulatedMesh[] = []
  /** Every change that a listener was told about, as `observer member reachable`. */
  readonly changes: string[] = []
  describe: (index: number) => Partial<Member>

  constructor(managers: number) {
    this.describe = (index) => ({ role: index < managers ? 'manager' : 'worker' })
  }

  static async formed(size: number, managers = 3, prepare?: (swarm: Swarm) => void) {
    const swarm = new Swarm(managers)
    while (swarm.nodes.length < size) await swarm.add()
    prepare?.(swarm)
    swarm.publish()
    await swarm.untilAllReach(swarm.all, 60_000)
    await swarm.simulation.runFor(5_000)
    swarm.changes.length = 0
    return swarm
  }

  get all() {
    return [...this.nodes.keys()]
  }

  async add() {
    const node = await this.#meshes.add({ timers: { releaseAfterMs } })
    const index = this.nodes.push(node) - 1
    node.mesh.handle(unchecked('echo'), async (body) => body)
    node.mesh.onPeer(({ nodeId, reachable }) => {
      this.changes.push(`${index} ${this.indexOf(nodeId)} ${reachable}`)
    })
  }

  get handshakes() {
    return this.#meshes.handshakeEnds / 2
  }

  publish(to = this.nodes) {
    const members = this.nodes.map(({ mesh, ip }, index) => {
      return { ...mesh.self, locality: ip, ...this.describe(index) }
    })
    for (const { mesh } of to) mesh.setMembers(members)
  }

  id = (index: number) => at(this.nodes, index).mesh.self.nodeId
  indexOf = (nodeId?: string) => this.nodes.findIndex(({ mesh }) => mesh.self.nodeId === nodeId)
  peer = (from: number, to: number) => at(this.nodes, from).mesh.peer(this.id(to))

  linksOf(index: number) {
    return this.all.filter((other) => this.peer(index, other)?.link === 'up')
  }

  block(isBlocked: (from: number, to: number) => boolean) {
    const indexes = new Map(this.nodes.map(({ ip }, index) => [ip, index]))
    this.#meshes.network.partition((a, b) => isBlocked(indexes.get(a) ?? -1, indexes.get(b) ?? -1))
  }

  /** Makes new connections between two nodes drop all data, like a faulty proxy. */
  stallNewConnections(a: number, b: number) {
    const { network } = this.#meshes
    const connect = network.connect.bind(network)
    const ends = [a, b].map((index) => at(this.nodes, index).ip)
    network.connect = (from, address, onConnected) => {
      const socket = connect(from, address, onConnected)
      const isBetween = ends.includes(from.ip) && ends.some((ip) => address.includes(`/${ip}/`))
      if (isBetween) socket.send = () => {}
      return socket
    }
  }

  echo(from: number, to: number) {
    const request = at(this.nodes, from).mesh.request(this.id(to), unchecked('echo'), 'hello')
    return this.simulation.complete(`${from} calls ${to}`, request, 20_000)
  }

  untilAllReach(group: number[], timeoutMs: number) {
    const reachesAll = (a: number) => group.every((b) => a === b || this.peer(a, b)?.reachable)
    return this.simulation.runUntil('all are reachable', () => group.every(reachesAll), timeoutMs)
  }

  /** Waits until every link from `observers` to `target` is up and has measured a round trip. */
  untilLinksSettle(target: number, observers: number[]) {
    const isSettled = (index: number) => {
      const { link = 'none', rttMs } = this.peer(index, target) ?? {}
      return link === 'none' || rttMs !== undefined
    }
    return this.simulation.runUntil('links settle', () => observers.every(isSettled), 1_000)
  }

  /** Cuts a node's power. Observers without a link must notice right after those with one. */
  async kill(victim: number, observers: number[]) {
    const linked = observers.filter((index) => this.peer(index, victim)?.link === 'up')
    at(this.nodes, victim).process.kill()
    const hasNoticed = (index: number) => !this.peer(index, victim)?.reachable
    await this.simulation.runUntil('links time out', () => linked.every(hasNoticed), 2_500)
    await this.simulation.runUntil('all notice', () => observers.every(hasNoticed), SPREAD_MS)
  }
}

test('the ring is sorted by site and numerically by address, and metered workers rank last', (t) => {
  const worker = (nodeId: string, locality: string, isMetered = false): Member => {
    return { nodeId, locality, isMetered, role: 'worker', peerId: '', addresses: [] }
  }
  const members = [
    worker('d', 'south 10.0.0.1'),
    worker('c', 'north 10.0.0.10'),
    worker('b', 'north 10.0.0.9'),
    worker('a', 'north 10.0.0.2', true),
    { ...worker('m', 'north 10.0.0.3'), role: 'manager' as const },
  ]
  const ring = new Ring(members, 'a')
  t.deepEqual(ring.nearest(1), ['b', 'd'])
  t.deepEqual(ring.nearest(), ['b', 'd', 'c'])
  t.deepEqual(ring.ranking, ['b', 'c', 'd', 'a'])
  t.deepEqual(new Ring(members.slice(3), 'a').nearest(), [])
})

test('small swarms, and members without a role, keep a full mesh', async (t) => {
  const small = await Swarm.formed(FULL_MESH_MEMBERS_MAX)
  t.is(small.linksOf(5).length, FULL_MESH_MEMBERS_MAX - 1)
  const old = await Swarm.formed(10, 3, (swarm) => (swarm.describe = () => ({})))
  t.is(old.linksOf(5).length, 9)
})

test('a worker links to the managers and two neighbours, and to others on demand', async (t) => {
  const swarm = await Swarm.formed(12)
  t.deepEqual(swarm.linksOf(5), [0, 1, 2, 4, 6])
  t.is(swarm.linksOf(0).length, 11)
  t.like(swarm.peer(5, 9), { reachable: true, link: 'none' })
  t.true(swarm.indexOf(swarm.peer(5, 9)?.hub) < 3)

  // One end keeps using the link, at intervals that sooner or later coincide with a release.
  for (let step = 0; step < 8; step += 1) {
    t.is(await swarm.echo(5, 9), 'hello')
    t.is(swarm.peer(9, 5)?.link, 'up')
    await swarm.simulation.runFor(releaseAfterMs + 250 * step)
  }
  await swarm.simulation.runFor(releaseAfterMs)
  t.deepEqual(swarm.linksOf(5), [0, 1, 2, 4, 6])
  t.is(at(swarm.nodes, 9).mesh.connectionCount(), 5)
  t.deepEqual(swarm.changes, [], 'opening and closing a link is not a change of reachability')
})

test('incidental requests do not keep a link open', async (t) => {
  const swarm = await Swarm.formed(10)
  await swarm.echo(4, 8)
  const { mesh } = at(swarm.nodes, 4)
  for (let step = 0; step < 8 && swarm.peer(4, 8)?.link === 'up'; step += 1) {
    const request = mesh.request(swarm.id(8), unchecked('echo'), step, { isIncidental: true })
    t.is(await swarm.simulation.complete('the response', request, 5_000), step)
    await swarm.simulation.runFor(releaseAfterMs / 4)
  }
  t.deepEqual(swarm.linksOf(4), [0, 1, 2, 3, 5])
})

test('requests that are made while a link is being released get a new link', async (t) => {
  const swarm = await Swarm.formed(10)
  await swarm.echo(4, 8)
  const { process, mesh } = at(swarm.nodes, 4)
  const other = at(swarm.nodes, 8)
  await swarm.simulation.runFor(releaseAfterMs - 1_000)
  const responses: Promise<unknown>[] = []
  const watch = () => {
    const hasClosed = mesh.connectionCount() + other.mesh.connectionCount() < 12
    if (!hasClosed) {
      process.after(0.25, watch)
      return
    }
    responses.push(
      other.mesh.request(swarm.id(4), unchecked('echo'), 1),
      mesh.request(swarm.id(8), unchecked('echo'), 2),
    )
  }
  watch()
  await swarm.simulation.runUntil('one end closes', () => responses.length > 0, 30_000)
  t.deepEqual(await swarm.simulation.complete('responses', Promise.all(responses), 5_000), [1, 2])
  t.deepEqual(swarm.changes, [])
})

test('every node notices a dead worker as quickly as in a full mesh', async (t) => {
  const swarm = await Swarm.formed(14)
  await swarm.kill(8, swarm.all)
  t.is(swarm.changes.length, 13)
  await t.throwsAsync(swarm.echo(4, 8), { code: 'UNAVAILABLE' })
})

test('neighbours report a dead worker to managers whose own links are too slow to notice', async (t) => {
  const swarm = await Swarm.formed(12, 3, (forming) => {
    forming.describe = (index) =>
      index < 3 ? { role: 'manager', isMetered: true } : { role: 'worker' }
  })
  await swarm.kill(8, swarm.all.slice(3))
  t.true(swarm.peer(0, 8)?.reachable)

  // A report about a live worker is refuted by its next ping.
  swarm.block((a, b) => a + b === 9 && a * b === 20)
  await swarm.simulation.runFor(10_000)
  t.true(swarm.peer(10, 4)?.reachable)
  t.true(swarm.peer(10, 5)?.reachable)
})

test('a link that opens just as a worker dies times out late, and delays nobody else', async (t) => {
  const swarm = await Swarm.formed(12)
  // The promotion makes node 3 a hub, which opens a link to worker 8.
  swarm.describe = (index) => ({ role: index < 4 ? 'manager' : 'worker' })
  swarm.publish()
  const { process } = at(swarm.nodes, 8)
  const killOnceLinked = () => {
    if (swarm.peer(3, 8)?.link === 'up') process.kill()
    else swarm.simulation.after(0.1, killOnceLinked)
  }
  killOnceLinked()
  await swarm.simulation.runUntil('the worker dies', () => !process.isAlive, 2_000)
  await swarm.simulation.runFor(2_500)
  const unaware = () => swarm.all.filter((index) => swarm.peer(index, 8)?.reachable)
  t.deepEqual(unaware(), [3])
  t.like(swarm.peer(3, 8), { link: 'up', rttMs: undefined })
  await swarm.simulation.runUntil('the link times out', () => unaware().length === 0, 5_000)
})

test('a metered manager does not delay the news of a rack that has lost power', async (t) => {
  const swarm = await Swarm.formed(12, 3, (forming) => {
    const { describe } = forming
    forming.describe = (index) => ({ ...describe(index), isMetered: index === 2 || index === 10 })
  })
  t.true((swarm.peer(4, 10)?.meteredMs ?? 0) > 0, 'a member is metered even without a link')
  await swarm.simulation.runFor(30_000)
  for (const index of [6, 7, 8]) at(swarm.nodes, index).process.kill()
  await swarm.simulation.runUntil('noticed', () => !swarm.peer(4, 7)?.reachable, 2_500)
})

test('a join opens links only to the managers and the new neighbours', async (t) => {
  const swarm = await Swarm.formed(12)
  await swarm.add()
  // The new node is slow to connect.
  swarm.block((a, b) => a === 12 || b === 12)
  swarm.publish()
  await swarm.simulation.runFor(releaseAfterMs / 2)
  const dialling = swarm.all.filter((index) => swarm.peer(index, 12)?.link === 'connecting')
  t.deepEqual(dialling, [0, 1, 2, 3, 11])
  swarm.block(() => false)
  await swarm.untilAllReach(swarm.all, 10_000)
  await swarm.simulation.runFor(2 * releaseAfterMs)
  t.deepEqual(swarm.linksOf(12), [0, 1, 2, 3, 11])
  t.deepEqual(swarm.linksOf(3), [0, 1, 2, 4, 12])
  t.deepEqual(
    swarm.changes.filter((change) => change.endsWith('false')),
    [],
  )
})

test('a new worker that has reached only a slow manager is reachable until it dies', async (t) => {
  const swarm = await Swarm.formed(10)
  await swarm.simulation.runFor(30_000)
  await swarm.add()
  swarm.stallNewConnections(1, 10)
  swarm.stallNewConnections(2, 10)
  swarm.publish()
  await swarm.simulation.runUntil('announced', () => swarm.peer(6, 10)?.reachable === true, 5_000)
  const { describe } = swarm
  swarm.describe = (index) => ({ ...describe(index), isMetered: index === 0 })
  swarm.publish()
  await swarm.simulation.runFor(5_000)
  t.deepEqual(
    swarm.changes.filter((change) => change.startsWith('6 10')),
    ['6 10 true'],
  )
  await swarm.kill(10, [3, 6, 9])
})

test('a worker that is slow to finish a handshake does not count as unreachable', async (t) => {
  const swarm = await Swarm.formed(10)
  swarm.stallNewConnections(4, 8)
  await t.throwsAsync(swarm.echo(4, 8), { code: 'TIMED_OUT' })
  await swarm.simulation.runUntil('a link', () => swarm.linksOf(4).includes(8), 10_000)
  t.false(swarm.changes.includes('4 8 false'))
})

for (const size of [5, 12]) {
  test(`each link of a node that joins ${size} others takes one handshake`, async (t) => {
    const swarm = await Swarm.formed(size)
    const before = swarm.handshakes
    await swarm.add()
    swarm.publish(swarm.nodes.slice(0, size))
    await swarm.simulation.runFor(1_500)
    swarm.publish()
    await swarm.untilAllReach(swarm.all, 1_000)
    await swarm.simulation.runFor(2 * releaseAfterMs)
    t.is(swarm.linksOf(size).length, 5)
    t.is(swarm.handshakes - before, 5)
  })
}

test('announcements do not cut short the head start that a dial has over a tunnel', async (t) => {
  const swarm = await Swarm.formed(7)
  const before = swarm.handshakes
  await swarm.add()
  // The new node reaches node 0 at once, and the others answer just within the head start.
  swarm.block((a, b) => Math.max(a, b) === 7 && Math.min(a, b) > 0)
  swarm.publish()
  await swarm.simulation.runFor(280)
  swarm.block(() => false)
  await swarm.simulation.runFor(5_000)
  t.is(swarm.linksOf(7).length, 7)
  t.is(swarm.handshakes - before, 7)
})

test('a new node that cannot dial the others is dialled by them', async (t) => {
  const swarm = await Swarm.formed(4)
  await swarm.add()
  swarm.publish(swarm.nodes.slice(0, 4))
  const members = swarm.nodes.map(({ mesh }) => ({ ...mesh.self, addresses: [] }))
  at(swarm.nodes, 4).mesh.setMembers(members)
  await swarm.untilAllReach(swarm.all, 4_000)
  t.deepEqual(swarm.linksOf(4), [0, 1, 2, 3])
})

test('a small swarm does not trust the first round trip of a link', async (t) => {
  const swarm = new Swarm(1)
  while (swarm.nodes.length < 2) await swarm.add()
  swarm.publish()
  await swarm.simulation.runUntil('a response', () => swarm.peer(0, 1)?.rttMs !== undefined, 1_000)
  at(swarm.nodes, 1).process.spend(3_000)
  await swarm.simulation.runFor(10_000)
  t.deepEqual(swarm.changes.toSorted(), ['0 1 true', '1 0 true'])
})

test('a promoted worker links to everyone without becoming unreachable', async (t) => {
  const swarm = await Swarm.formed(12)
  swarm.describe = (index) => ({ role: index < 3 || index === 7 ? 'manager' : 'worker' })
  swarm.publish()
  await swarm.simulation.runUntil('linked', () => swarm.linksOf(7).length === 11, 2_000)
  t.deepEqual(swarm.changes, [])
})

test('a site that is cut off from the managers keeps track of its own workers', async (t) => {
  const swarm = await Swarm.formed(24)
  const site = swarm.all.slice(10, 22)
  swarm.block((a, b) => site.includes(a) !== site.includes(b))
  const seesOnlySite = (a: number) =>
    swarm.all.every((b) => a === b || swarm.peer(a, b)?.reachable === site.includes(b))
  await swarm.simulation.runUntil('the site regroups', () => site.every(seesOnlySite), 3_000)
  t.is(await swarm.echo(13, 20), 'hello')
  // The workers are still dialling each other, and a link that has had no response times out late.
  await swarm.untilLinksSettle(16, site)
  await swarm.kill(16, site)

  swarm.block(() => false)
  await swarm.untilAllReach(swarm.all.toSpliced(16, 1), 30_000)
  await swarm.simulation.runUntil('released', () => swarm.linksOf(10).length === 5, 30_000)
  t.deepEqual(swarm.linksOf(10), [0, 1, 2, 9, 11])
})

test('workers that lose all managers dial the same two substitutes and nobody else', async (t) => {
  const swarm = await Swarm.formed(20)
  const workers = swarm.all.slice(3)
  swarm.block((a, b) => a < 3 !== b < 3)
  await swarm.simulation.runFor(2_500)
  await swarm.untilAllReach(workers, 1_000)
  t.deepEqual(swarm.linksOf(12), [3, 4, 11, 13])

  swarm.changes.length = 0
  swarm.block(() => false)
  await swarm.untilAllReach(swarm.all, 30_000)
  t.deepEqual(
    swarm.changes.filter((change) => change.endsWith('false')),
    [],
  )
})

test('workers wait longer for busy substitutes in a larger swarm', async (t) => {
  const swarm = await Swarm.formed(44)
  swarm.block((a, b) => a < 3 !== b < 3)
  for (const { process } of swarm.nodes.slice(3, 5)) process.spend(20_000)
  await swarm.simulation.runFor(19_500)
  t.deepEqual(swarm.linksOf(30), [29, 31])
  await swarm.untilAllReach(swarm.all.slice(3), 30_000)
})

test('a site whose substitutes are idle searches for a route as soon as in a small swarm', async (t) => {
  const swarm = await Swarm.formed(50)
  const site = [3, 4, 5]
  // The only route is through node 7, which cannot dial the site.
  const { describe } = swarm
  swarm.describe = (index) => ({
    ...describe(index),
    ...(site.includes(index) && { addresses: [] }),
  })
  swarm.publish([at(swarm.nodes, 7)])
  swarm.block((a, b) => site.includes(a) !== site.includes(b) && a !== 7 && b !== 7)
  await swarm.simulation.runFor(5_000)
  await t.notThrowsAsync(swarm.untilAllReach([0, ...site], 18_000))
})

test('workers do not keep asking the substitutes for a route to unreachable managers', async (t) => {
  const swarm = await Swarm.formed(16)
  swarm.block((a, b) => a < 3 !== b < 3)
  await swarm.simulation.runFor(30_000)
  const { process } = at(swarm.nodes, 3)
  const before = process.cpuMs
  await swarm.simulation.runFor(30_000)
  // Every message costs simulated CPU time, and an idle link sends only an occasional ping.
  const messages = (process.cpuMs - before) / process.costs.messageMs
  t.true(messages < 10 * swarm.nodes.length, `about ${Math.round(messages)} messages`)

  // Only node 8 gets its paths back, and node 12 has no link to it.
  swarm.block((a, b) => a < 3 !== b < 3 && a !== 8 && b !== 8)
  await swarm.untilAllReach([0, 12], 30_000)
  t.is(await swarm.echo(12, 0), 'hello')
})

test('workers that start while the managers are busy wait for them instead of dialling each other', async (t) => {
  const swarm = new Swarm(3)
  while (swarm.nodes.length < 20) await swarm.add()
  swarm.publish()
  for (const { process } of swarm.nodes.slice(0, 3)) process.spend(25_000)
  await swarm.simulation.runFor(24_000)
  t.deepEqual(swarm.linksOf(12), [11, 13])
  await swarm.untilAllReach(swarm.all, 30_000)
})

test('workers stop waiting for managers that answer and then die', async (t) => {
  const swarm = new Swarm(3)
  while (swarm.nodes.length < 12) await swarm.add()
  swarm.publish()
  const managers = swarm.nodes.slice(0, 3)
  for (const { process } of managers) process.spend(5_000)
  await swarm.simulation.runFor(2_000)
  for (const { process } of managers) process.kill()
  await t.notThrowsAsync(swarm.untilAllReach(swarm.all.slice(3), 25_000))
})

test('a manager that froze and then died does not slow down the search for other workers', async (t) => {
  const swarm = await Swarm.formed(16)
  at(swarm.nodes, 2).process.spend(40_000)
  await swarm.simulation.runFor(25_000)
  at(swarm.nodes, 2).process.kill()
  await swarm.simulation.runFor(30_000)
  const site = [7, 12]
  swarm.block((a, b) => site.includes(a) !== site.includes(b))
  const isLinked = () => swarm.linksOf(7).includes(12)
  await t.notThrowsAsync(swarm.simulation.runUntil('a link', isLinked, 10_000))
})

test('a frozen manager that then changes its address does not slow down that search either', async (t) => {
  const swarm = await Swarm.formed(10)
  at(swarm.nodes, 2).process.spend(100_000)
  await swarm.simulation.runFor(40_000)
  const { describe } = swarm
  const moved = { addresses: ['/ip4/10.9.9.9/tcp/2377'] }
  swarm.describe = (index) => ({ ...describe(index), ...(index === 2 ? moved : {}) })
  swarm.publish()
  await swarm.simulation.runFor(50_000)
  const site = [5, 8]
  swarm.block((a, b) => site.includes(a) !== site.includes(b))
  const isLinked = () => swarm.linksOf(5).includes(8)
  await t.notThrowsAsync(swarm.simulation.runUntil('a link', isLinked, 5_000))
})

test('a worker that has just started finds a member that only it can dial', async (t) => {
  const swarm = new Swarm(3)
  while (swarm.nodes.length < 11) await swarm.add()
  swarm.block((a, b) => (a === 8 || b === 8) && a + b !== 12)
  swarm.publish(swarm.nodes.toSpliced(8, 1))
  at(swarm.nodes, 8).mesh.setMembers(
    swarm.nodes.map(({ mesh }) => ({ ...mesh.self, addresses: [] })),
  )
  const isLinked = () => swarm.linksOf(4).includes(8)
  await t.notThrowsAsync(swarm.simulation.runUntil('a link', isLinked, releaseAfterMs / 2))
})

test('a link is relayed immediately if its direct path accepts connections and then stalls', async (t) => {
  const swarm = await Swarm.formed(10)
  swarm.stallNewConnections(0, 6)
  await swarm.simulation.runFor(15_000)
  swarm.block((a, b) => a + b === 6 && a * b === 0)
  // The end that times out first may open the tunnel before the other end has missed the link.
  const isLost = () => swarm.peer(0, 6)?.link !== 'up' || swarm.peer(6, 0)?.link !== 'up'
  await swarm.simulation.runUntil('one end loses the link', isLost, 2_500)
  swarm.block(() => false)
  const isRelayed = () => [swarm.peer(0, 6), swarm.peer(6, 0)].every((peer) => peer?.via)
  await t.notThrowsAsync(swarm.simulation.runUntil('a tunnel', isRelayed, 2_000))
})

test('the end of a link that times out last switches to a tunnel without a gap', async (t) => {
  const swarm = await Swarm.formed(10)
  // Node 0 hears from node 6 until node 6 times out, but does not receive its reset.
  const hasTimedOut = () => swarm.changes.includes('6 0 false')
  swarm.block((a, b) => (a === 0 && b === 6) || (a === 6 && b === 0 && hasTimedOut()))
  await swarm.simulation.runUntil('a tunnel', () => swarm.peer(0, 6)?.via !== undefined, 5_000)
  t.true(hasTimedOut())
  t.false(swarm.changes.includes('0 6 false'))
})

test('a manager dials the other managers while its dials to workers hang', async (t) => {
  const swarm = new Swarm(0)
  swarm.describe = (index) => ({ role: index >= 20 ? 'manager' : 'worker' })
  while (swarm.nodes.length < 23) await swarm.add()
  swarm.publish()
  for (const { process } of swarm.nodes.slice(0, 20)) process.spend(60_000)
  await swarm.untilAllReach([20, 21, 22], 2_000)
  t.deepEqual(swarm.linksOf(20), [21, 22])
})

test('with a single manager, a worker serves as the second hub', async (t) => {
  const swarm = await Swarm.formed(12, 1)
  t.deepEqual(swarm.linksOf(6), [0, 1, 5, 7])
  await swarm.kill(0, swarm.all)
  await swarm.simulation.runFor(5_000)
  t.is(swarm.changes.length, 11, 'only the manager became unreachable')
  await swarm.kill(9, swarm.all.slice(1))
})

const isBetween4And8 = (a: number, b: number) => a + b === 12 && a * b === 32

/** Returns a swarm in which workers 4 and 8 have just opened a relayed link. */
async function withRelayedLink() {
  const swarm = await Swarm.formed(10)
  swarm.block(isBetween4And8)
  await swarm.echo(4, 8)
  return swarm
}

/** Opens a stream, and returns a function that checks whether it still carries data. */
async function openEchoStream(swarm: Swarm, from: number, to: number) {
  const method = unchecked('echo-stream')
  at(swarm.nodes, to).mesh.handleStream(method, async (_, stream) => {
    for await (const chunk of stream.source) await stream.write(chunk)
    await stream.end()
  })
  const opening = at(swarm.nodes, from).mesh.openStream(swarm.id(to), method, null)
  const stream = await swarm.simulation.complete('the stream is open', opening, 10_000)
  const exchange = async () => {
    await stream.write(Buffer.from('hello'))
    await stream.end()
    return Buffer.concat(await Array.fromAsync(stream.source)).toString()
  }
  return () => swarm.simulation.complete('the stream has ended', exchange(), 5_000)
}

const lossesIn = (swarm: Swarm) => swarm.changes.filter((change) => change.endsWith('false'))

test('an unused relayed link is released, and opened again by the next call', async (t) => {
  const swarm = await withRelayedLink()
  for (let step = 0; step < 4; step += 1) {
    await swarm.simulation.runFor(releaseAfterMs / 2)
    t.truthy(swarm.peer(4, 8)?.via)
    await swarm.echo(8, 4)
  }
  const { handshakes } = swarm
  await swarm.simulation.runFor(4 * releaseAfterMs)
  for (const peer of [swarm.peer(4, 8), swarm.peer(8, 4)])
    t.like(peer, { reachable: true, link: 'none', via: undefined })
  t.is(swarm.handshakes, handshakes)
  t.is(await swarm.echo(8, 4), 'hello')
  t.deepEqual(lossesIn(swarm), [])
})

for (const isHealed of [false, true]) {
  const path = isHealed ? 'a tunnel that a direct session has replaced' : 'a relayed link'
  test(`a silent stream keeps ${path} open`, async (t) => {
    const swarm = await withRelayedLink()
    const finish = await openEchoStream(swarm, 4, 8)
    if (isHealed) swarm.block(() => false)
    await swarm.simulation.runFor(4 * releaseAfterMs)
    t.is(swarm.peer(4, 8)?.via === undefined, isHealed)
    t.is(await finish(), 'hello')
    await swarm.simulation.runUntil('released', () => swarm.peer(4, 8)?.link === 'none', 30_000)
  })
}

/** Runs in small steps until one end closes the link, and returns that end first. */
async function untilOneEndReleases(swarm: Swarm): Promise<readonly [number, number]> {
  await swarm.simulation.runFor(releaseAfterMs - 100)
  for (let step = 0; step < 2 * releaseAfterMs; step += 1) {
    if (swarm.peer(4, 8)?.link === 'none') return [4, 8]
    if (swarm.peer(8, 4)?.link === 'none') return [8, 4]
    await swarm.simulation.runFor(0.5)
  }
  throw new Error('the link was not released')
}

test('calls succeed at every moment of the release of a relayed link', async (t) => {
  const rehearsal = await withRelayedLink()
  const [first, second] = await untilOneEndReleases(rehearsal)
  for (let offsetMs = -6; offsetMs <= 2; offsetMs += 1) {
    for (const [from, to] of [
      [first, second],
      [second, first],
    ] as const) {
      const swarm = await withRelayedLink()
      await swarm.simulation.runFor(rehearsal.simulation.nowMs + offsetMs - swarm.simulation.nowMs)
      t.is(await swarm.echo(from, to), 'hello')
      await swarm.simulation.runFor(100)
      t.deepEqual(lossesIn(swarm), [])
    }
  }
})

test('a new connection may overtake the end of a released link', async (t) => {
  const swarm = await withRelayedLink()
  const [first, second] = await untilOneEndReleases(swarm)
  const relay = swarm.indexOf(swarm.peer(second, first)?.via)
  swarm.block((from, to) => from === relay && to === second)
  swarm.simulation.after(500, () => swarm.block(() => false))
  const finish = await openEchoStream(swarm, first, second)
  await swarm.simulation.runFor(15_000)
  t.is(await finish(), 'hello')
  t.deepEqual(lossesIn(swarm), [])
})

test('workers behind one and two relays are reachable from all others', async (t) => {
  // Worker 4 is the only way to 7, which is the only way to 10. They are not neighbours in the
  // ring.
  const allowed = ['4 7', '7 4', '7 10', '10 7']
  const isBlocked = (a: number, b: number) =>
    [a, b].some((index) => index === 7 || index === 10) && !allowed.includes(`${a} ${b}`)
  const swarm = await Swarm.formed(13, 3, (forming) => forming.block(isBlocked))
  await swarm.simulation.runFor(2 * releaseAfterMs)
  t.is(await swarm.echo(12, 10), 'hello')
  t.is(await swarm.echo(10, 5), 'hello')
  t.is(await swarm.echo(7, 9), 'hello')
  t.deepEqual(
    swarm.changes.filter((change) => change.endsWith('false')),
    [],
  )
})

test('redials of relayed links do not delay a new link within the site', async (t) => {
  const swarm = await Swarm.formed(30)
  swarm.block((a, b) => Math.min(a, b) === 4 && Math.max(a, b) > 6)
  for (const other of swarm.all.slice(7)) await swarm.echo(4, other)
  await swarm.simulation.runFor(20_000)
  t.is(swarm.peer(4, 6)?.link, 'none')
  t.is(await swarm.echo(4, 6), 'hello')
  t.like(swarm.peer(4, 6), { link: 'up', via: undefined })
})
