/** A service at several sites, with one node's virtual servers and names derived from it. */
import { defined } from '../../base/assert.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { serviceDraft, serviceSpec, taskSpec } from '../../store/testing/fixtures.ts'
import { Names } from '../dns/names.ts'
import type { VirtualServer } from '../interfaces.ts'
import { FallbackDrains } from '../servers/fallback-drains.ts'
import { ServerDerivation } from '../servers/server-derivation.ts'
import type { LinkState } from '../servers/usable-links.ts'
import { ServiceFixture, port, running } from './service-fixture.ts'

const OPTIONS = {
  nodeId: 'here',
  listenAddress: '0.0.0.0',
  hasIpv6: true,
  routed: true,
  hasVirtualAddresses: true,
}
const NETWORKS = [{ networkId: 'back', aliases: ['sql'] }]
const CALLER = { taskId: '', networkIds: ['back'], outside: true }
export const ADDRESSES = { near: '10.32.0.11', far: '10.32.0.12', plain: '10.32.0.13' }

/**
 * The node `here` shares the site north with `near`. `far` is at south, and `plain` has no site.
 * Each of those three runs a task of the same name.
 */
export class Shops extends ServiceFixture {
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
      ports: (['tcp', 'udp'] as const).map((protocol) =>
        port(9000, { protocol, targetPort: 8080 }),
      ),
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

  setLink(id: string, state: LinkState): void {
    this.#links.set(id, state)
    this.#servers.onLinksChanged()
    this.#names.onLinksChanged()
  }

  async servers(): Promise<readonly VirtualServer[]> {
    await this.#servers.refresh()
    return [...this.#servers.servers.values()]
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
    const balanced = (await this.servers()).map(({ backends }) => {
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
