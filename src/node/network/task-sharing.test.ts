/** Tests shared task states with separate replicas, a manual clock and an in-memory mesh. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import type { PeerState } from '../../mesh/interfaces.ts'
import { memoryMeshes } from '../../mesh/testing/memory-meshes.ts'
import { ServerDerivation } from '../../network/servers/server-derivation.ts'
import { OPTIONS, ServiceFixture, fail } from '../../network/testing/service-fixture.ts'
import { ended, port, running } from '../../network/testing/service-fixture.ts'
import { successorTaskId } from '../../store/specs/restart-policy.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { NEARBY_PEERS_MAX, TaskSharing } from './task-sharing.ts'

const SUCCESSOR = successorTaskId('t0')
const STANDBY = { pairId: 'pair', partnerNodeId: 'n0', turn: 0, delayMs: 5_000 }

/** The nodes `n0`, `n1` and so on. The first two run the tasks `t0` and `t1`. */
class Site {
  readonly clock = new ManualClock()
  readonly meshes = memoryMeshes(() => false)
  readonly ids: readonly string[]
  readonly nodes: readonly SiteNode[]
  /** The receiver of each message. */
  readonly messages: string[] = []
  readonly links = new Map<string, Partial<PeerState>>()
  leader: string | undefined = 'leader'
  isLossy = false

  constructor(size = 2) {
    this.ids = Array.from({ length: size }, (_, index) => `n${index}`)
    this.nodes = this.ids.map((id) => new SiteNode(this, id))
  }

  get pair(): readonly [SiteNode, SiteNode] {
    return [at(this.nodes, 0), at(this.nodes, 1)]
  }

  peer(nodeId: string): PeerState {
    return { nodeId, reachable: true, sinceMs: 0, link: 'up', ...this.links.get(nodeId) }
  }

  setLink(nodeId: string, link: Partial<PeerState>): void {
    this.links.set(nodeId, link)
    for (const node of this.nodes) if (node.id !== nodeId) node.onPeer(this.peer(nodeId))
  }

  loseLeader(): void {
    this.leader = undefined
    for (const node of this.nodes) node.onLeadership()
  }

  commit(write: (replica: ServiceFixture) => void): void {
    for (const { replica } of this.nodes) write(replica)
  }
}

class SiteNode {
  readonly id: string
  readonly replica = new ServiceFixture()
  onPeer: (peer: PeerState) => void = () => {}
  onLeadership: () => void = () => {}
  #onChange: () => void = () => {}
  readonly #site: Site
  #own: readonly Task[]
  #daemon: { readonly sharing: TaskSharing; readonly servers: ServerDerivation }

  constructor(site: Site, id: string) {
    this.#site = site
    this.id = id
    for (const nodeId of site.ids) this.replica.node(nodeId)
    this.replica.service([port(8080)])
    for (const index of [0, 1]) {
      const fields = { nodeId: `n${index}`, address: `10.0.${index}.2`, status: running() }
      this.replica.task(`t${index}`, fields)
    }
    this.#own = this.replica.store.find('tasks', 'nodeId', id)
    this.#daemon = this.#start()
  }

  /** Changes or adds a task, as only the agent sees it. */
  observe(id: string, fields: Partial<Task>): void {
    const task = this.replica.store.get('tasks', id) ?? at(this.#own, 0)
    this.#own = [...this.#own.filter((own) => own.id !== id), { ...task, id, ...fields }]
    this.#daemon.servers.onOwnTasksChanged()
    this.#onChange()
  }

  restart(): void {
    this.#daemon.sharing[Symbol.dispose]()
    this.#daemon = this.#start()
    this.#site.setLink(this.id, {})
  }

  hasReport(nodeId: string): boolean {
    return this.#daemon.sharing.view.hasReport(nodeId)
  }

  /** Returns the tasks that get new connections after the clock has advanced. */
  async servingAfter(delayMs: number): Promise<readonly string[]> {
    await this.#site.clock.advance(delayMs)
    await this.#daemon.servers.refresh()
    const { backends } = at([...this.#daemon.servers.servers.values()], 0)
    return backends.flatMap(({ taskId, weight }) => (weight > 0 ? taskId : [])).toSorted()
  }

  #start(): { readonly sharing: TaskSharing; readonly servers: ServerDerivation } {
    const [site, nodeId] = [this.#site, this.id]
    const mesh = site.meshes(nodeId)
    const tasks = (): readonly Task[] => this.#own
    const sharing = new TaskSharing(
      {
        clock: site.clock,
        log: silentLogger,
        store: this.replica.store,
        ownTasks: { tasks, onChange: (listener) => ((this.#onChange = listener), () => {}) },
        raft: {
          get leader() {
            return site.leader
          },
          onLeadership: (listener) => ((this.onLeadership = listener), () => {}),
        },
        mesh: {
          ...mesh,
          request: (to, method, body) => {
            site.messages.push(to)
            if (site.isLossy) return Promise.reject(new SwarmError('UNAVAILABLE', 'lost'))
            return mesh.request(to, method, body)
          },
          peer: (id) => site.peer(id),
          peers: () => site.ids.filter((id) => id !== nodeId).map((id) => site.peer(id)),
          onPeer: (listener) => ((this.onPeer = listener), () => {}),
        },
      },
      { nodeId },
    )
    const slices = { maybeYield: () => Promise.resolve() }
    const sources = { store: sharing.view, slices, ownTasks: tasks }
    const servers = new ServerDerivation(sources, { ...OPTIONS, nodeId })
    sharing.view.onCommit((commit) => void servers.onStoreCommit(commit))
    sharing.start()
    return { sharing, servers }
  }
}

test('a swarm whose leader commits promptly sends nothing and keeps no timer', async (t) => {
  const site = new Site()
  site.pair[0].observe('t0', { status: ended() })
  await site.clock.advance(200)
  site.commit((replica) => replica.update('t0', { status: ended() }))
  await site.clock.advance(60_000)
  t.deepEqual([site.messages, site.clock.pending], [[], 0])
})

for (const link of ['up', 'none'] as const) {
  test(`a neighbour follows a restart before the leader is missed (link: ${link})`, async (t) => {
    const site = new Site()
    const [a, b] = site.pair
    site.setLink(b.id, { link })
    t.deepEqual(await b.servingAfter(0), ['t0', 't1'])
    a.observe('t0', { status: { ...running(), health: 'unhealthy' } })
    t.deepEqual(await b.servingAfter(1_500), ['t1'])
    a.observe('t0', { status: ended() })
    a.observe(SUCCESSOR, { status: running() })
    t.deepEqual(await b.servingAfter(100), [SUCCESSOR, 't1'])
    await site.clock.advance(60_000)
    t.deepEqual([site.messages.length, site.clock.pending], [2, 0])

    const heal = (replica: ServiceFixture): void => {
      replica.update('t0', { status: ended() })
      replica.task(SUCCESSOR, { nodeId: a.id, address: '10.0.0.2', status: running() })
    }
    heal(a.replica)
    t.deepEqual(await b.servingAfter(1_000), [SUCCESSOR, 't1'], 'its replica lags')
    heal(b.replica)
    t.deepEqual(await b.servingAfter(0), [SUCCESSOR, 't1'])
    t.false(b.hasReport(a.id))
  })
}

test('a report survives lost messages and a restart of either node', async (t) => {
  const site = new Site()
  const [a, b] = site.pair
  site.isLossy = true
  a.observe('t0', { status: ended() })
  await site.clock.advance(1_000)
  site.isLossy = false
  t.deepEqual(await b.servingAfter(1_000), ['t1'])
  b.restart()
  t.deepEqual(await b.servingAfter(100), ['t1'])
  site.commit((replica) => replica.update('t0', { status: ended() }))
  a.restart()
  await site.clock.advance(1_000)
  t.false(b.hasReport(a.id))
})

test('the release of a relayed link does not make the nodes repeat their reports', async (t) => {
  const site = new Site()
  const [a, b] = site.pair
  for (const id of site.ids) site.setLink(id, { via: 'relay' })
  a.observe('t0', { status: ended() })
  t.deepEqual(await b.servingAfter(1_000), ['t1'])
  site.messages.length = 0
  for (const id of site.ids) site.setLink(id, { link: 'none' })
  t.deepEqual(await b.servingAfter(60_000), ['t1'])
  t.deepEqual(site.messages, [])
  site.setLink(b.id, { link: 'none', sinceMs: 61_000 })
  await site.clock.advance(1_000)
  t.deepEqual(site.messages, [b.id], 'a peer that has returned gets the report again')
})

test('a node that missed the last commits asks its peers', async (t) => {
  const site = new Site()
  const [a, b] = site.pair
  const latest = successorTaskId(SUCCESSOR)
  a.replica.update('t0', { status: ended() })
  a.replica.task(latest, { nodeId: a.id, address: '10.0.0.2', status: running() })
  a.observe(latest, {})
  site.loseLeader()
  t.deepEqual(await b.servingAfter(1_500), [latest, 't1'])
})

test('a node cannot speak for other nodes, invent tasks or undo a commit', async (t) => {
  const site = new Site(3)
  const [a, c] = [site.pair[0], at(site.nodes, 2)]
  a.observe('t0', { status: ended() })
  a.observe('t1', { status: ended() })
  for (const id of ['invented', successorTaskId('t1')]) a.observe(id, { status: running() })
  a.observe(SUCCESSOR, { status: running(), address: '10.0.1.9' })
  t.deepEqual(await c.servingAfter(1_000), ['t1'])
  a.observe(SUCCESSOR, { status: running() })
  t.deepEqual(await c.servingAfter(1_000), [SUCCESSOR, 't1'])
  c.replica.update('t0', { desiredState: 'shutdown' })
  t.deepEqual(await c.servingAfter(0), ['t1'])
})

test('a standby gets traffic only once it runs, and its partner none once it yields', async (t) => {
  const site = new Site()
  const [a, b] = site.pair
  const parked = { standby: STANDBY, status: { ...running(), state: 'ready' } } as const
  site.commit((replica) => replica.task('spare', { nodeId: b.id, address: '10.0.1.3', ...parked }))
  b.observe('spare', {})
  site.loseLeader()
  for (const node of site.nodes) t.deepEqual(await node.servingAfter(2_000), ['t0', 't1'])
  b.observe('spare', { status: running() })
  a.observe('t0', { desiredState: 'shutdown' })
  for (const node of site.nodes) t.deepEqual(await node.servingAfter(100), ['spare', 't1'])
})

test('a standby that takes over without a leader serves only its site', async (t) => {
  const site = new Site(4)
  const [a, b] = site.pair
  const parked = { standby: STANDBY, status: { ...running(), state: 'ready' } } as const
  site.commit((replica) => {
    const { meta, ...service } = at(replica.store.list('services'), 0)
    const object = { ...service, spec: { ...service.spec, Labels: { 'skein.locality': 'site' } } }
    replica.write({ type: 'update', table: 'services', object, version: meta.version })
    for (const id of ['n0', 'n1', 'n2']) replica.setSite(id, 'north')
    replica.update('t0', { site: 'north' })
    replica.update('t1', { status: ended() })
    replica.task('spare', { nodeId: b.id, address: '10.0.1.3', site: 'north', ...parked })
  })
  b.observe('t1', {})
  b.observe('spare', {})
  site.loseLeader()
  const [neighbour, stranger] = [at(site.nodes, 2), at(site.nodes, 3)]
  t.deepEqual(await neighbour.servingAfter(2_000), ['t0'])
  site.setLink(a.id, { reachable: false })
  b.observe('spare', { status: { ...running(), pair: { id: 'pair', turn: 1, isReady: false } } })
  t.deepEqual(await b.servingAfter(100), ['spare'])
  t.true((await neighbour.servingAfter(0)).includes('spare'))
  t.deepEqual(await stranger.servingAfter(0), [])
})

test('a standby’s stored state counts only after a takeover, but its report always does', async (t) => {
  const site = new Site()
  const [a, b] = site.pair
  a.replica.update('t1', { standby: STANDBY })
  t.deepEqual(await a.servingAfter(0), ['t0'])
  a.restart()
  t.deepEqual(await a.servingAfter(0), ['t0'])
  const pair = { id: STANDBY.pairId, turn: 1, isReady: false }
  a.replica.update('t1', { status: { ...running(), pair } })
  t.deepEqual(await a.servingAfter(0), ['t0', 't1'])
  site.commit((replica) => replica.update('t1', { standby: { ...STANDBY, turn: 2 } }))
  t.deepEqual(await a.servingAfter(0), ['t0'])
  t.deepEqual(await a.servingAfter(1_000), ['t0', 't1'])
  t.true(a.hasReport(b.id))
})

test('a node that was marked down gets traffic while a standby confirms its task', async (t) => {
  const [a, b] = new Site(3).pair
  const markDown = (id: string): void => {
    const { meta, ...node } = b.replica.store.get('nodes', id) ?? fail(id)
    const object = { ...node, status: { state: 'down', message: '' } } as const
    b.replica.write({ type: 'update', table: 'nodes', object, version: meta.version })
  }
  const pair = { id: STANDBY.pairId, turn: 0, isReady: true }
  const report = (isPrimaryServing: boolean) =>
    b.replica.update('spare', {
      status: { ...running(), state: 'ready', pair: { ...pair, isPrimaryServing } },
    })
  b.replica.update('t0', { status: { ...running(), pair } })
  const { slot } = b.replica.store.get('tasks', 't0') ?? fail('t0')
  const status = { ...running(), state: 'ready' } as const
  b.replica.task('spare', { nodeId: 'n2', slot, standby: STANDBY, status })
  report(true)
  markDown(a.id)
  t.deepEqual(await b.servingAfter(0), ['t0', 't1'])
  report(false)
  t.deepEqual(await b.servingAfter(0), ['t1'])
  report(true)
  t.deepEqual(await b.servingAfter(0), ['t0', 't1'])
  markDown('n2')
  t.deepEqual(await b.servingAfter(0), ['t1'])
})

test('a node that was marked down gets traffic while it is reachable and reports', async (t) => {
  const site = new Site()
  const [a, b] = site.pair
  const { meta, ...node } = b.replica.store.get('nodes', a.id) ?? fail(a.id)
  const object = { ...node, status: { state: 'down', message: '' } } as const
  b.replica.write({ type: 'update', table: 'nodes', object, version: meta.version })
  t.deepEqual(await b.servingAfter(0), ['t1'])
  a.observe('t0', { status: ended() })
  a.observe(SUCCESSOR, { status: running() })
  t.deepEqual(await b.servingAfter(1_000), [SUCCESSOR, 't1'])
  site.setLink(a.id, { reachable: false })
  t.deepEqual(await b.servingAfter(0), ['t1'])
})

test('a node that was marked down gets traffic if it returns with the same tasks', async (t) => {
  const site = new Site()
  const [a, b] = site.pair
  site.setLink(a.id, { reachable: false })
  const { meta, ...node } = b.replica.store.get('nodes', a.id) ?? fail(a.id)
  const object = { ...node, status: { state: 'down', message: '' } } as const
  b.replica.write({ type: 'update', table: 'nodes', object, version: meta.version })
  site.loseLeader()
  t.deepEqual(await b.servingAfter(5_000), ['t1'])
  site.setLink(a.id, {})
  t.deepEqual(await b.servingAfter(1_000), ['t0', 't1'])
})

test('a new primary sends nothing to the old one, even before that has reported', async (t) => {
  const site = new Site()
  const [, b] = site.pair
  site.commit((replica) => replica.update('t1', { standby: STANDBY }))
  const pair = { id: STANDBY.pairId, turn: 1, isReady: false }
  b.observe('t1', { status: { ...running(), pair } })
  t.deepEqual(await b.servingAfter(100), ['t1'])
  b.observe('t1', { status: { ...ended(), pair: { ...pair, turn: 2 } } })
  t.deepEqual(await b.servingAfter(100), ['t0'])
})

test('older releases get no reports, and metered peers wait for a slow leader', async (t) => {
  const site = new Site(3)
  site.setLink('n1', { format: 3 })
  site.setLink('n2', { meteredMs: 10_000 })
  site.pair[0].observe('t0', { status: ended() })
  await site.clock.advance(5_000)
  t.is(site.messages.length, 0)
  await site.clock.advance(60_000)
  t.deepEqual(site.messages, ['n2'])
})

test('in a large partition, links are opened one by one', async (t) => {
  const site = new Site(NEARBY_PEERS_MAX + 2)
  for (const id of site.ids) site.links.set(id, { link: 'none' })
  site.loseLeader()
  site.pair[0].observe('t0', { status: ended() })
  await site.clock.advance(13_000)
  t.is(site.messages.length, 2)
  await site.clock.advance(120_000)
  t.deepEqual(site.messages, site.ids.slice(1))
})
