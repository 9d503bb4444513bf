/**
 * Derives this node's desired virtual servers incrementally, revisiting only the services affected
 * by a commit or by a change to a local task or a link. The result matches `desiredServers` on the
 * whole store. An unchanged server keeps its object identity.
 *
 * Invariant: after `refresh`, `servers` matches the store, the local tasks and the links, apart
 * from changes that arrived later. A long refresh yields between services.
 */
import { isDeepStrictEqual } from 'node:util'
import { isIpv6Network } from '../../store/ipv6.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Change, Commit, StoreView } from '../../store/view.ts'
import { TaskSnapshot, isSameTask } from '../own-tasks.ts'
import type { ServerChange, VirtualServer } from '../interfaces.ts'
import { changeSince } from './server-change.ts'
import type { TimeSlices } from '../../base/time-slices.ts'
import { hasKernelDataPlane, type ReachabilityLookup } from '../underlay.ts'
import { serviceServers } from './desired-servers.ts'
import type { TunnelReachability } from '../paths/tunnel-prober.ts'
import type { NetworkOptions, NetworkInputs } from './desired-servers.ts'
import type { FallbackDrains } from './fallback-drains.ts'
import { changesOwnSite } from './site-scope.ts'
import type { LinkState } from './usable-links.ts'
import { expectsLateReplies } from '../late-replies.ts'

/** The inputs that the desired state is derived from. */
interface DerivationSources {
  readonly store: StoreView
  readonly slices: Pick<TimeSlices, 'maybeYield'>
  /** This node's local view of its tasks. If omitted, they are read from the store. */
  readonly ownTasks?: (() => readonly Task[]) | undefined
  /** If omitted, every node is assumed to be directly reachable. */
  readonly linkTo?: ((nodeId: string) => LinkState) | undefined
  readonly reachabilityOf?: ReachabilityLookup
  /** Returns this host's addresses other than loopback. */
  readonly hostAddresses?: (() => readonly string[]) | undefined
  /** If omitted, other sites lose their connections as soon as this site is served again. */
  readonly drains?: FallbackDrains
}

/** The last observed reachability of a node. */
interface ObservedLink {
  readonly state: LinkState
  readonly reachability: TunnelReachability
}

/** Identifies the node and its networking capabilities. */
type DerivationOptions = NetworkOptions & Pick<NetworkInputs, 'routed' | 'hasVirtualAddresses'>

export class ServerDerivation {
  readonly #sources: DerivationSources
  readonly #options: DerivationOptions
  readonly #servers = new Map<string, VirtualServer>()
  /** The server IDs of each service that has servers. */
  readonly #serverIds = new Map<string, readonly string[]>()
  /** Services to derive again. */
  readonly #stale = new Set<string>()
  #isAllStale = true
  #areLinksStale = false
  readonly #ownTasks: TaskSnapshot
  /** States of the links that a server depends on. */
  readonly #links = new Map<string, ObservedLink>()
  /** Services whose servers depend on this host's addresses. */
  readonly #addressUsers = new Set<string>()
  /** IDs of the services that may send late UDP replies. */
  readonly #lateRepliers = new Set<string>()
  /** This host's addresses, which are read at most once per refresh. */
  #hostAddresses: readonly string[] | undefined

  constructor(sources: DerivationSources, options: DerivationOptions) {
    this.#sources = sources
    this.#options = options
    this.#ownTasks = new TaskSnapshot(sources.ownTasks ?? (() => []))
  }

  /** The desired servers by ID. */
  get servers(): ReadonlyMap<string, VirtualServer> {
    return this.#servers
  }

  /** Whether any server depends on this host's addresses. */
  get usesHostAddresses(): boolean {
    return this.#addressUsers.size > 0
  }

  /** Ports that only other nodes open count too, because their replicas may run here. */
  get expectsLateReplies(): boolean {
    return this.#lateRepliers.size > 0
  }

  /** Total number of entries retained. Nothing is retained for objects that have been removed. */
  get size(): number {
    return this.#servers.size + this.#serverIds.size + this.#links.size + this.#stale.size
  }

  /** Returns the servers, plus those that this host would get if `address` were assigned to it. */
  serversWith(address: string): VirtualServer[] {
    const bound = [...this.#addressUsers].flatMap((id) => {
      const service = this.#sources.store.get('services', id)
      const inputs = { ...this.#inputsFor(id), hostAddresses: () => [address] }
      return service ? serviceServers(inputs, service, this.#options) : []
    })
    return [...this.#servers.values(), ...bound.filter(({ id }) => !this.#servers.has(id))]
  }

  /** Returns whether the commit affects the desired servers. */
  onStoreCommit(commit: Commit): boolean {
    if (commit.type === 'restored') {
      this.#isAllStale = true
      this.#links.clear()
      return true
    }
    const before = this.#stale.size
    for (const change of commit.changes) this.#onChange(change)
    return this.#isAllStale || this.#stale.size > before
  }

  onOwnTasksChanged(): void {
    this.#ownTasks.markStale()
  }

  onLinksChanged(): void {
    this.#areLinksStale = true
  }

  onHostAddressesChanged(): void {
    this.#hostAddresses = undefined
    for (const id of this.#addressUsers) this.#stale.add(id)
  }

  onDrainExpired(serviceId: string): void {
    this.#stale.add(serviceId)
  }

  /** Derives the stale services again and returns the change since the last refresh. */
  async refresh(): Promise<ServerChange> {
    this.#hostAddresses = undefined
    for (const { serviceId } of this.#ownTasks.refresh() ?? []) this.#stale.add(serviceId)
    await this.#refreshLinks()
    if (this.#isAllStale) {
      const all = this.#sources.store.list('services').map(({ id }) => id)
      for (const id of [...all, ...this.#serverIds.keys()]) this.#stale.add(id)
      this.#isAllStale = false
    }
    const before = new Map<string, VirtualServer | undefined>()
    // The loop also picks up IDs that are added while it yields, so a service may be created and
    // removed within one refresh.
    for (const id of this.#stale) {
      this.#stale.delete(id)
      this.#derive(id, before)
      await this.#sources.slices.maybeYield()
    }
    return changeSince(before, this.#servers)
  }

  #onChange(change: Change): void {
    if (changesOwnSite(this.#sources.store, this.#options.nodeId, change)) this.#isAllStale = true
    switch (change.table) {
      case 'services':
        this.#stale.add(change.id)
        return
      case 'tasks':
        if (isSameTask(change.before, change.after)) return
        for (const task of [change.before, change.after]) {
          if (task !== undefined && this.#mayBeBackend(task)) this.#stale.add(task.serviceId)
        }
        return
      case 'nodes':
        if (change.after === undefined) this.#links.delete(change.id)
        if (this.#summarise(change.before) === this.#summarise(change.after)) return
        this.#invalidateTasksOn(change.id)
        // This node's own address determines which other nodes it can tunnel to.
        if (change.id === this.#options.nodeId) this.#isAllStale = true
        return
      case 'networks':
        // The network's members have gained or lost their IPv6 addresses.
        if (isIpv6Network(change.before) !== isIpv6Network(change.after)) this.#isAllStale = true
        return
      default:
      // No other table affects load balancing.
    }
  }

  /** A task on this node may be running before the store says so. */
  #mayBeBackend({ status, nodeId }: Task): boolean {
    return status.state === 'running' || nodeId === this.#options.nodeId
  }

  /**
   * Summarises the node fields that affect load balancing. As in `desiredServers`, the local node
   * never counts as down.
   */
  #summarise(node: Node | undefined): string {
    if (node === undefined) return 'down'
    if (node.status.state === 'down' && node.id !== this.#options.nodeId) return 'down'
    const { advertiseHost, description } = node
    const path = hasKernelDataPlane(node)
      ? `routed to ${advertiseHost} ${description.encrypts}`
      : 'dialled'
    return `${path} at ${siteOf(node)}`
  }

  #invalidateTasksOn(nodeId: string): void {
    for (const task of this.#sources.store.find('tasks', 'nodeId', nodeId)) {
      this.#stale.add(task.serviceId)
    }
    // This node may have tasks that the store does not have yet, or no longer has.
    if (nodeId === this.#options.nodeId)
      for (const { serviceId } of this.#ownTasks.all) this.#stale.add(serviceId)
  }

  async #refreshLinks(): Promise<void> {
    const { linkTo, reachabilityOf, slices } = this.#sources
    if (!this.#areLinksStale || (linkTo ?? reachabilityOf) === undefined) return
    this.#areLinksStale = false
    for (const [nodeId, previous] of this.#links) {
      const current = this.#readLink(nodeId)
      if (current.state !== previous.state || current.reachability !== previous.reachability) {
        this.#links.set(nodeId, current)
        this.#invalidateTasksOn(nodeId)
      }
      await slices.maybeYield()
    }
  }

  #readLink(nodeId: string): ObservedLink {
    const { linkTo, reachabilityOf } = this.#sources
    return { state: linkTo?.(nodeId) ?? 'direct', reachability: reachabilityOf?.(nodeId) ?? 'all' }
  }

  #cachedLink(nodeId: string): ObservedLink {
    const link = this.#links.get(nodeId) ?? this.#readLink(nodeId)
    this.#links.set(nodeId, link)
    return link
  }

  /**
   * Derives the servers of one service. Records each changed server's previous value in `before`,
   * unless it is already recorded.
   */
  #derive(serviceId: string, before: Map<string, VirtualServer | undefined>): void {
    const service = this.#sources.store.get('services', serviceId)
    this.#addressUsers.delete(serviceId)
    const inputs = {
      ...this.#inputsFor(serviceId),
      hostAddresses: () => {
        this.#addressUsers.add(serviceId)
        return (this.#hostAddresses ??= this.#sources.hostAddresses?.() ?? [])
      },
    }
    const servers = this.#withDrains(serviceId, (keepsDraining) =>
      service ? serviceServers({ ...inputs, keepsDraining }, service, this.#options) : [],
    )
    const { ports = [] } = service?.endpoint ?? {}
    if (ports.some((port) => expectsLateReplies(port.protocol, port.publishedPort))) {
      this.#lateRepliers.add(serviceId)
    } else this.#lateRepliers.delete(serviceId)
    const ids = servers.map(({ id }) => id)
    for (const id of this.#serverIds.get(serviceId) ?? []) {
      if (!ids.includes(id)) this.#replace(id, undefined, before)
    }
    if (ids.length === 0) this.#serverIds.delete(serviceId)
    else this.#serverIds.set(serviceId, ids)
    for (const server of servers) {
      if (isDeepStrictEqual(this.#servers.get(server.id), server)) continue
      this.#replace(server.id, server, before)
    }
  }

  #inputsFor(serviceId: string): NetworkInputs {
    const { store, ownTasks } = this.#sources
    return {
      ...this.#options,
      store,
      linkTo: (nodeId) => this.#cachedLink(nodeId).state,
      reachabilityOf: (nodeId) => this.#cachedLink(nodeId).reachability,
      own: ownTasks && this.#ownTasks.forService(serviceId),
    }
  }

  /** Lets the service's previous backends drain for a limited time, if `derive` asks for that. */
  #withDrains(
    serviceId: string,
    derive: (keepsDraining: (taskId: string) => boolean) => VirtualServer[],
  ): VirtualServer[] {
    const { drains } = this.#sources
    const draining = new Set<string>()
    let previous: ReadonlySet<string> | undefined
    const servers = derive((taskId) => {
      if (drains?.hasExpired(serviceId) !== false) return false
      previous ??= this.#backendIds(serviceId)
      if (previous.has(taskId)) draining.add(taskId)
      return draining.has(taskId)
    })
    if (draining.size > 0) drains?.start(serviceId)
    else drains?.end(serviceId)
    return servers
  }

  #backendIds(serviceId: string): ReadonlySet<string> {
    const ids = this.#serverIds.get(serviceId) ?? []
    const backends = ids.flatMap((id) => this.#servers.get(id)?.backends ?? [])
    return new Set(backends.map(({ taskId }) => taskId))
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
