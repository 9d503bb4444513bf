/** Tests `skein.locality` in the balancers' derivation and in DNS, as the store changes. */
import test from 'ava'
import { defined } from '../base/assert.ts'
import { ManualClock } from '../control/testing/manual-clock.ts'
import { TimeSlices } from '../base/time-slices.ts'
import { serviceDraft, serviceSpec, taskSpec } from '../store/testing/fixtures.ts'
import type { Task } from '../store/tables/tasks.ts'
import { Names } from './dns/names.ts'
import { FALLBACK_DRAIN_MS, FallbackDrains } from './servers/fallback-drains.ts'
import { ServerDerivation } from './servers/server-derivation.ts'
import type { LinkState } from './servers/usable-links.ts'
import { ServiceFixture, ended, port, running } from './testing/service-fixture.ts'

const OPTIONS = {
  nodeId: 'here',
  listenAddress: '0.0.0.0',
  hasIpv6: true,
  routed: true,
  hasVirtualAddresses: true,
}
const NETWORKS = [{ networkId: 'back', aliases: ['sql'] }]
const CALLER = { taskId: '', networkIds: ['back'], outside: true }
const ADDRESSES = { near: '10.32.1.2', far: '10.32.2.2', plain: '10.32.3.2' }
const UNHEALTHY = { ...running(), health: 'unhealthy' } as const

/**
 * The node `here` shares the site north with `near`. `far` is at south, and `plain` has no site.
 * Each of those three runs a task of the same name.
 */
class Shops extends ServiceFixture {
  readonly clock = new ManualClock()
  readonly #links = new Map<string, LinkState>()
  readonly #servers: ServerDerivation
  readonly #names: Names

  constructor(locality: string | undefined, { isRoundRobin = false } = {}) {
    super()
    const sources = {
      store: this.store,
      slices: new TimeSlices({ monotonicMs: () => 0 }),
      linkTo: (id: string) => this.#links.get(id) ?? 'direct',
      hostDomains: () => ['corp.example.'],
      drains: new FallbackDrains(this.clock, (id) => this.#servers.onDrainExpired(id)),
    }
    this.#servers = new ServerDerivation(sources, OPTIONS)
    this.#names = new Names(sources, OPTIONS)
    this.store.onCommit((commit) => {
      this.#servers.onStoreCommit(commit)
      this.#names.onStoreCommit(commit)
    })
    const network = { id: 'back', spec: { Name: 'back' } }
    const endpoint = {
      allocatedFor: 0,
      ports: [port(8080), port(8053, { protocol: 'udp' })],
      networks: NETWORKS,
      virtualAddresses: isRoundRobin ? [] : [{ networkId: 'back', address: '10.96.0.2' }],
    }
    const service = { ...serviceDraft('db', serviceSpec('db')), endpoint }
    this.write({ type: 'create', table: 'networks', object: network })
    this.write({ type: 'create', table: 'services', object: service })
    this.setLocality(locality)
    this.#addNode('here', 'north')
    for (const [id, site] of [['near', 'north'], ['far', 'south'], ['plain']] as const) {
      this.#addNode(id, site)
      const spec = taskSpec({ ContainerSpec: { Image: 'db:1', Hostname: `host-${id}` } })
      const fields = { serviceId: 'db', serviceName: 'db', nodeId: id, slot: 1, spec }
      this.task(id, { ...fields, address: ADDRESSES[id], networks: NETWORKS, status: running() })
    }
  }

  setLocality(locality: string | undefined): void {
    const { meta, ...service } = defined(this.store.get('services', 'db'), 'db')
    const Labels = locality === undefined ? {} : { 'skein.locality': locality }
    const object = { ...service, spec: { ...service.spec, Labels } }
    this.write({ type: 'update', table: 'services', object, version: meta.version })
  }

  setSite(id: string, site: string | undefined): void {
    const { meta, ...node } = defined(this.store.get('nodes', id), id)
    const Labels = site === undefined ? {} : { 'skein.site': site }
    const object = { ...node, spec: { ...node.spec, Labels } }
    this.write({ type: 'update', table: 'nodes', object, version: meta.version })
  }

  setLink(id: string, state: LinkState): void {
    this.#links.set(id, state)
    this.#servers.onLinksChanged()
    this.#names.onLinksChanged()
  }

  /** Returns a server's backends, with the draining ones in parentheses. */
  async backends(serverId: string): Promise<string> {
    await this.#servers.refresh()
    const { backends } = defined(this.#servers.servers.get(serverId), serverId)
    return backends.map(({ taskId, weight }) => (weight > 0 ? taskId : `(${taskId})`)).join(' ')
  }

  /** Returns the tasks that a name resolves to, or undefined if it would be forwarded. */
  async resolve(name: string): Promise<string | undefined> {
    await this.#names.refresh()
    const owners = new Map(Object.entries(ADDRESSES).map(([id, address]) => [address, id]))
    const found = this.#names.lookup(CALLER, name)
    return found?.addresses.map((address) => owners.get(address) ?? address).join(' ')
  }

  /** Returns the tasks that get new connections, or several answers if the paths disagree. */
  async serving(): Promise<string> {
    await this.#servers.refresh()
    const balanced = this.#servers.servers.values().map(({ backends }) => {
      return backends.flatMap(({ taskId, weight }) => (weight > 0 ? taskId : [])).join(' ')
    })
    const named = [await this.resolve('tasks.db'), await this.resolve('tasks.sql.back')]
    return [...new Set([...balanced, ...named])].map(String).join(' | ')
  }

  #addNode(id: string, site: string | undefined): void {
    this.node(id)
    this.setSite(id, site)
  }
}

test('site uses only the replicas at this site, whatever happens to them', async (t) => {
  const shops = new Shops('site')
  t.is(await shops.serving(), 'near')
  shops.setLink('near', 'none')
  t.is(await shops.serving(), 'near', 'an unreachable replica is the last resort')
  shops.update('near', { status: UNHEALTHY })
  t.is(await shops.serving(), '')
  t.is(await shops.backends('db/back'), '(near)')
  shops.update('near', { status: ended() })
  t.is(await shops.backends('db/back'), '')
  t.is(await shops.resolve('db'), '10.96.0.2')
})

test('changes to the labels of the service and of nodes apply to running tasks', async (t) => {
  const shops = new Shops(undefined)
  t.is(await shops.serving(), 'far near plain')
  shops.setLocality('site')
  t.is(await shops.backends('db/back'), 'near', 'other sites do not drain')
  shops.setSite('far', 'north')
  t.is(await shops.serving(), 'far near')
  shops.setSite('here', undefined)
  t.is(await shops.serving(), 'plain', 'nodes without the label form a site')
  shops.setLocality(undefined)
  t.is(await shops.serving(), 'far near plain')
})

test('a task that is bound to a site does not serve the new site of its node', async (t) => {
  const shops = new Shops('site')
  shops.update('far', { site: 'south' })
  shops.setSite('far', 'north')
  t.is(await shops.serving(), 'near')
})

test('a node that has moved reaches no replica until the tasks of its former site end', async (t) => {
  const shops = new Shops('site')
  shops.task('till', { site: 'north', status: running() })
  t.is(await shops.serving(), 'near')
  shops.setSite('here', 'south')
  t.is(await shops.serving(), '')
  shops.update('till', { status: ended() })
  t.is(await shops.serving(), 'far')
})

test('with site, no name leads to another site, and none is forwarded upstream', async (t) => {
  const shops = new Shops('site', { isRoundRobin: true })
  const shared = ['db', 'sql', 'DB.back', 'tasks.db', 'peers.sql', 'host-near', 'db.1.near']
  for (const name of shared) t.is(await shops.resolve(name), 'near', name)
  for (const name of ['host-far', 'host-far.corp.example', 'db.1.far', 'far'])
    t.is(await shops.resolve(name), '', name)
  t.is(await shops.resolve('db.corp.example'), undefined)
  shops.update('near', { status: ended() })
  for (const name of ['db', 'sql.back', 'tasks.db', 'peers.db']) {
    t.is(await shops.resolve(name), '', name)
    t.is(await shops.resolve(`${name}.corp.example`), '', name)
  }
  t.is(await shops.resolve('db.shop.example'), undefined)
  const ContainerSpec = { Image: 'till:1', DNSConfig: { Search: ['shop.example'] } }
  shops.task('till', { spec: taskSpec({ ContainerSpec }) })
  t.is(await shops.resolve('db.shop.example'), '', 'a new task has its own search domain')
})

test('prefer-site falls back whenever the replica at this site cannot serve', async (t) => {
  const faults: readonly (LinkState | Partial<Task>)[] = [
    'none',
    'silent',
    { status: UNHEALTHY },
    { status: ended() },
    { desiredState: 'shutdown' },
  ]
  for (const fault of faults) {
    const shops = new Shops('prefer-site')
    t.is(await shops.serving(), 'near')
    if (typeof fault === 'string') shops.setLink('near', fault)
    else shops.update('near', fault)
    t.is(await shops.serving(), 'far plain', JSON.stringify(fault))
  }
})

test('prefer-site stays at the site if no node is reachable, and hides no task', async (t) => {
  const shops = new Shops('prefer-site')
  for (const id of Object.keys(ADDRESSES)) shops.setLink(id, 'none')
  t.is(await shops.serving(), 'near')
  t.is(await shops.resolve('peers.db'), 'far near plain')
  t.is(await shops.resolve('host-far'), 'far')
})

test('when the local replica returns, other sites drain for a limited time', async (t) => {
  const shops = new Shops('prefer-site')
  t.is(await shops.backends('db/back'), 'near')
  for (let round = 0; round < 2; round += 1) {
    shops.setLink('near', 'none')
    t.is(await shops.backends('db/back'), 'far (near) plain')
    shops.setLink('near', 'direct')
    t.is(await shops.backends('db/udp/8053'), 'near')
    await shops.clock.advance(FALLBACK_DRAIN_MS - 1)
    shops.setLocality('prefer-site')
    t.is(await shops.backends('db/tcp/8080'), '(far) near (plain)')
    await shops.clock.advance(1)
    t.is(await shops.backends('db/back'), 'near')
  }
})

test('a local replica without a route does not block the fallback of a virtual IP', async (t) => {
  const shops = new Shops('prefer-site')
  const { meta, ...node } = defined(shops.store.get('nodes', 'near'), 'near')
  const description = { ...node.description, balancer: { name: 'userspace', reason: '' } } as const
  const object = { ...node, description }
  shops.write({ type: 'update', table: 'nodes', object, version: meta.version })
  t.is(await shops.backends('db/tcp/8080'), 'near')
  t.regex(await shops.backends('db/back'), /^far /)
})
