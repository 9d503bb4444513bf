/**
 * The wanted servers of this node, derived again only where something changed: a commit, a task of
 * this node, a link. What `wantedServers` says of the whole store is true here, too, one service at
 * a time; a server of which nothing changed stays the same object.
 *
 * Invariant: after `refresh`, but for what was noted since, `servers` is what the store, the own
 * tasks and the links say. A long refresh pauses between services.
 */
import { isDeepStrictEqual } from 'node:util'
import { isIpv6Network } from '../../store/ipv6.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Change, Commit, StoreView } from '../../store/view.ts'
import { SeenTasks, isSameTask } from '../own-tasks.ts'
import type { ServerChange, VirtualServer } from '../ports.ts'
import { changeSince } from './server-change.ts'
import type { TimeSlices } from '../time-slices.ts'
import { hasPlane } from '../underlay.ts'
import type { TunnelPassing } from '../underlay.ts'
import { serversOf } from './desired-servers.ts'
import type { Passing } from '../paths/tunnel-trial.ts'
import type { LinkState, NetworkOptions, NetworkScene } from './desired-servers.ts'

/** Where the wish comes from. */
interface DerivationSources {
  readonly store: StoreView
  readonly slices: Pick<TimeSlices, 'maybeYield'>
  /** This node's tasks as it knows them itself; absent: as the store says. */
  readonly ownTasks?: (() => readonly Task[]) | undefined
  /** Absent: every node has a link. */
  readonly linkTo?: ((nodeId: string) => LinkState) | undefined
  readonly passingTo?: TunnelPassing
}

/** How a node is reached, as seen last. */
interface SeenLink {
  readonly state: LinkState
  readonly passing: Passing
}

/** Whose servers, and what the node can do. */
type DerivationOptions = NetworkOptions & Pick<NetworkScene, 'routed' | 'hasVirtualAddresses'>

/** Derives servers by difference. */
export class ServerDerivation {
  readonly #sources: DerivationSources
  readonly #options: DerivationOptions
  readonly #servers = new Map<string, VirtualServer>()
  /** Ids of the servers of each service that has any. */
  readonly #idsOf = new Map<string, readonly string[]>()
  /** Services to derive again. */
  readonly #due = new Set<string>()
  #isAllDue = true
  #areLinksDue = false
  readonly #own: SeenTasks
  /** States of the links that a server depends on. */
  readonly #links = new Map<string, SeenLink>()

  constructor(sources: DerivationSources, options: DerivationOptions) {
    this.#sources = sources
    this.#options = options
    this.#own = new SeenTasks(sources.ownTasks ?? (() => []))
  }

  /** By id. */
  get servers(): ReadonlyMap<string, VirtualServer> {
    return this.#servers
  }

  /** How many entries are kept in all: for what is gone there are none. */
  get size(): number {
    return this.#servers.size + this.#idsOf.size + this.#links.size + this.#due.size
  }

  /** Whether anything of the commit matters here. */
  noteCommit(commit: Commit): boolean {
    if (commit.type === 'restored') {
      this.#isAllDue = true
      this.#links.clear()
      return true
    }
    const before = this.#due.size
    for (const change of commit.changes) this.#noteChange(change)
    return this.#isAllDue || this.#due.size > before
  }

  noteOwnTasks(): void {
    this.#own.note()
  }

  noteLinks(): void {
    this.#areLinksDue = true
  }

  /** Derives what is due; what changed since the last time. */
  async refresh(): Promise<ServerChange> {
    for (const { serviceId } of this.#own.refresh() ?? []) this.#due.add(serviceId)
    await this.#refreshLinks()
    if (this.#isAllDue) {
      const all = this.#sources.store.list('services').map(({ id }) => id)
      for (const id of [...all, ...this.#idsOf.keys()]) this.#due.add(id)
      this.#isAllDue = false
    }
    const before = new Map<string, VirtualServer | undefined>()
    // What is noted during a pause is taken along: a service may come and go before the end.
    for (const id of this.#due) {
      this.#due.delete(id)
      this.#derive(id, before)
      await this.#sources.slices.maybeYield()
    }
    return changeSince(before, this.#servers)
  }

  #noteChange(change: Change): void {
    switch (change.table) {
      case 'services':
        this.#due.add(change.id)
        return
      case 'tasks':
        if (isSameTask(change.before, change.after)) return
        for (const task of [change.before, change.after]) {
          if (task !== undefined) this.#due.add(task.serviceId)
        }
        return
      case 'nodes':
        if (change.after === undefined) this.#links.delete(change.id)
        if (this.#roleOf(change.before) === this.#roleOf(change.after)) return
        this.#noteTasksOn(change.id)
        // To which nodes tunnels lead depends on where this one ends them.
        if (change.id === this.#options.nodeId) this.#isAllDue = true
        return
      case 'networks':
        // Its members have IPv6 addresses now, or have them no longer.
        if (isIpv6Network(change.before) !== isIpv6Network(change.after)) this.#isAllDue = true
        return
      default:
      // No other table says who balances what.
    }
  }

  /** What counts of a node; see `wantedServers`: a node that reads this is up. */
  #roleOf(node: Node | undefined): string {
    if (node === undefined) return 'down'
    if (node.status.state === 'down' && node.id !== this.#options.nodeId) return 'down'
    const { advertiseHost, description } = node
    return hasPlane(node) ? `routed to ${advertiseHost} ${description.encrypts}` : 'dialled'
  }

  #noteTasksOn(nodeId: string): void {
    for (const task of this.#sources.store.find('tasks', 'nodeId', nodeId)) {
      this.#due.add(task.serviceId)
    }
    // Of its own the node may have tasks that the store has not, or has no longer.
    if (nodeId === this.#options.nodeId)
      for (const { serviceId } of this.#own.all) this.#due.add(serviceId)
  }

  async #refreshLinks(): Promise<void> {
    const { linkTo, passingTo, slices } = this.#sources
    if (!this.#areLinksDue || (linkTo ?? passingTo) === undefined) return
    this.#areLinksDue = false
    for (const [nodeId, known] of this.#links) {
      const now = this.#look(nodeId)
      if (now.state !== known.state || now.passing !== known.passing) {
        this.#links.set(nodeId, now)
        this.#noteTasksOn(nodeId)
      }
      await slices.maybeYield()
    }
  }

  #look(nodeId: string): SeenLink {
    const { linkTo, passingTo } = this.#sources
    return { state: linkTo?.(nodeId) ?? 'direct', passing: passingTo?.(nodeId) ?? 'all' }
  }

  #linkTo(nodeId: string): SeenLink {
    const link = this.#links.get(nodeId) ?? this.#look(nodeId)
    this.#links.set(nodeId, link)
    return link
  }

  /** Adds to `before` what was known of servers that change, unless it is there already. */
  #derive(serviceId: string, before: Map<string, VirtualServer | undefined>): void {
    const { store, ownTasks } = this.#sources
    const service = store.get('services', serviceId)
    const scene = {
      ...this.#options,
      store,
      linkTo: (nodeId: string) => this.#linkTo(nodeId).state,
      passingTo: (nodeId: string) => this.#linkTo(nodeId).passing,
      own: ownTasks && this.#own.ofService(serviceId),
    }
    const servers = service === undefined ? [] : serversOf(scene, service, this.#options)
    const ids = servers.map(({ id }) => id)
    for (const id of this.#idsOf.get(serviceId) ?? []) {
      if (!ids.includes(id)) this.#replace(id, undefined, before)
    }
    if (ids.length === 0) this.#idsOf.delete(serviceId)
    else this.#idsOf.set(serviceId, ids)
    for (const server of servers) {
      if (isDeepStrictEqual(this.#servers.get(server.id), server)) continue
      this.#replace(server.id, server, before)
    }
  }

  #replace(
    id: string,
    server: VirtualServer | undefined,
    before: Map<string, VirtualServer | undefined>,
  ): void {
    if (!before.has(id)) before.set(id, this.#servers.get(id))
    if (server === undefined) this.#servers.delete(id)
    else this.#servers.set(id, server)
  }
}
