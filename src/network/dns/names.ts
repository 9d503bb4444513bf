/**
 * Derives DNS names and their addresses from the local store replica. Only the services that
 * changed are derived again (`service-names.ts`), at the first query after the change.
 *
 * Every name also resolves with the suffix `.<network>`. A container sees only the names on its own
 * networks, so a name may resolve differently for two callers. Because the data comes from the
 * local replica, names keep working while the node is partitioned from the others.
 *
 * Invariant: after `refresh`, the names match the store and this node's tasks, apart from changes
 * that arrived later. A long refresh yields between services, and queries wait for it to finish.
 */
import { hasNoOutsideAccess, networkRules } from '../../policy/network/restrictions.ts'
import { taskWorkload } from '../../policy/workload.ts'
import { ipv4Range, isInRange, parseIpv4 } from '../../base/ipv4.ts'
import { isSubnetBridge, type Network } from '../../store/tables/networks.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Change, Commit, StoreView } from '../../store/view.ts'
import { isIpv6Network } from '../../store/ipv6.ts'
import { TaskSnapshot } from '../own-tasks.ts'
import type { TimeSlices } from '../../base/time-slices.ts'
import type { LinkState } from '../servers/usable-links.ts'
import { changesOwnSite } from '../servers/site-scope.ts'
import { Claims } from './claims.ts'
import { containerScopeId, containerNames, indexNetworkScopes } from './container-names.ts'
import { SearchDomains } from './search-domains.ts'
import { hasStarted, mergeEntries, nameKey, buildServiceNames } from './service-names.ts'
import type { NameEntry, ServiceNames, NameContext } from './service-names.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'

/** The inputs that names are derived from. */
export interface NamesSources {
  readonly store: StoreView
  readonly slices: Pick<TimeSlices, 'maybeYield'>
  /** This node's local view of its tasks. If omitted, they are read from the store. */
  readonly ownTasks?: () => readonly Task[]
  readonly linkTo?: NameContext['linkTo']
  /** Returns the search domains that containers inherit from the host. */
  readonly hostDomains?: () => readonly string[]
}

/** Identifies the node and its networking capabilities. */
type NamesOptions = Pick<NameContext, 'nodeId' | 'hasVirtualAddresses' | 'routed'>

/** The addresses that a name resolves to. */
export interface NamedAddresses extends NameEntry {
  /** Whether the network has IPv6, in which case each address has an IPv6 counterpart. */
  readonly hasIpv6: boolean
  /** The IPv6 addresses on a node-local network, where they are independent of the IPv4 ones. */
  readonly ipv6Addresses?: readonly string[]
}

/** The task that sent a query. */
export interface Caller {
  readonly taskId: string
  /**
   * Networks in lookup order: those of the caller's stack, the others, and then their container
   * scopes (see `container-names.ts`).
   */
  readonly networkIds: readonly string[]
  /** Whether the caller's queries may be forwarded to upstream servers. */
  readonly outside: boolean
  /** Upstream servers to use instead of the node's. */
  readonly servers?: readonly string[]
}

/** Receives the changes as names are derived. */
export interface NamesListener {
  /** Called with the new entry for a key (see `nameKey`), or with undefined if it was removed. */
  onName(key: string, entry: NameEntry | undefined): void
  onReverse(key: string, name: string | undefined): void
  /** Called with the full set of networks. */
  onNetworks(networks: ReadonlyMap<string, Network>): void
  /** Called with the full set of callers, by address. */
  onCallers(callers: ReadonlyMap<string, Caller>): void
}

/** The swarm's current DNS names. */
export class Names {
  readonly #sources: NamesSources
  readonly #options: NamesOptions
  readonly #listener: NamesListener | undefined
  readonly #forward = new Claims<NameEntry>((key) => {
    this.#listener?.onName(key, mergeEntries(this.#forward.get(key)))
  })
  readonly #reverse = new Claims<string>((key) => {
    this.#listener?.onReverse(key, this.#reverse.get(key)[0])
  })
  #networks: ReadonlyMap<string, Network> = new Map()
  /** This node's tasks, by address. */
  #callers: ReadonlyMap<string, Caller> = new Map()
  readonly #ownTasks: TaskSnapshot
  readonly #searchDomains = new SearchDomains(() => [
    ...(this.#sources.hostDomains?.() ?? []),
    ...this.#ownTasks.all.flatMap(({ spec }) => spec.ContainerSpec.DNSConfig?.Search ?? []),
  ])
  /**
   * IDs of the services and attachments whose names must be derived again. Removed objects are not
   * kept here, because queries may be rare and their IDs would pile up.
   */
  readonly #stale = new Set<string>()
  /** The link states that the names were derived from, by node ID. */
  readonly #links = new Map<string, LinkState>()
  #areLinksStale = false
  #isAllStale = true
  #activeRefresh: Promise<void> | undefined

  constructor(sources: NamesSources, options: NamesOptions, listener?: NamesListener) {
    this.#sources = sources
    this.#listener = listener
    this.#options = options
    const { store, ownTasks } = sources
    this.#ownTasks = new TaskSnapshot(
      ownTasks ?? (() => store.find('tasks', 'nodeId', options.nodeId)),
    )
  }

  /** Total number of entries retained. An object's entries are dropped when it is removed. */
  get size(): number {
    return this.#forward.size + this.#reverse.size + this.#stale.size
  }

  onStoreCommit(commit: Commit): void {
    if (commit.type === 'restored') {
      this.#isAllStale = true
      this.#stale.clear()
    } else for (const change of commit.changes) this.#onChange(change)
  }

  onOwnTasksChanged(): void {
    this.#ownTasks.markStale()
  }

  onLinksChanged(): void {
    this.#areLinksStale = true
  }

  /** Derives any stale names. Returns immediately if there are none. */
  async refresh(): Promise<void> {
    while (
      this.#isAllStale ||
      this.#areLinksStale ||
      this.#ownTasks.isStale ||
      this.#stale.size > 0 ||
      this.#activeRefresh !== undefined
    ) {
      const running = (this.#activeRefresh ??= this.#refresh())
      await running
      if (this.#activeRefresh === running) this.#activeRefresh = undefined
    }
  }

  /** Returns the local task that has this address. */
  callerAt(address: string): Caller | undefined {
    return this.#callers.get(address)
  }

  /** Resolves `name` for the caller. Returns undefined if the swarm does not know the name. */
  lookup(caller: Caller, name: string): NamedAddresses | undefined {
    for (const id of caller.networkIds) {
      const found = this.#lookupOn(id, name)
      if (found !== undefined) return found
    }
    return this.#lookupQualified(caller, name.toLowerCase())
  }

  /** Returns the name of an address, if it is on one of the caller's networks. */
  reverse(caller: Caller, address: string): string | undefined {
    for (const id of caller.networkIds) {
      const [name] = this.#reverse.get(nameKey(id, address))
      const network = this.#networks.get(id)?.spec.Name ?? id
      // A network's name may be too long for a DNS label.
      if (name !== undefined) return /[^.]{64}/.test(network) ? name : `${name}.${network}`
    }
    return undefined
  }

  networkNames(caller: Caller): readonly string[] {
    return caller.networkIds.flatMap((id) => this.#networks.get(id)?.spec.Name ?? [])
  }

  #lookupOn(networkId: string, name: string): NamedAddresses | undefined {
    const found = mergeEntries(this.#forward.get(nameKey(networkId, name)))
    if (found === undefined) return undefined
    return { ...found, hasIpv6: isIpv6Network(this.#networks.get(networkId)) }
  }

  /** Resolves a qualified name such as `web.front` on the network `front`. */
  #lookupQualified(caller: Caller, name: string): NamedAddresses | undefined {
    for (const id of caller.networkIds) {
      const suffix = `.${this.#networks.get(id)?.spec.Name.toLowerCase() ?? ''}`
      if (suffix === '.' || !name.endsWith(suffix)) continue
      const found = this.#lookupOn(id, name.slice(0, -suffix.length))
      if (found !== undefined) return found
    }
    return undefined
  }

  /** The callers depend on network rules, which may select a service by the stack in its labels. */
  #affectsRules({ table }: Change): boolean {
    if (table === 'policies') return true
    return table === 'services' && networkRules(this.#sources.store).length > 0
  }

  #onChange(change: Change): void {
    if (this.#affectsRules(change)) this.#ownTasks.markStale()
    if (changesOwnSite(this.#sources.store, this.#options.nodeId, change)) this.#isAllStale = true
    switch (change.table) {
      case 'services':
        this.#invalidateOwner(change.id)
        return
      case 'tasks':
        for (const task of [change.before, change.after]) if (task) this.#invalidateTask(task)
        return
      case 'attachments':
        this.#invalidateOwner(change.id)
        this.#ownTasks.markStale()
        return
      case 'nodes':
        if (summarise(change.before) !== summarise(change.after)) this.#invalidateTasksOn(change.id)
        return
      case 'networks':
        // Networks rarely change, and their settings affect many names.
        this.#isAllStale = true
        return
      default:
      // No other table affects names.
    }
  }

  #invalidateTask(task: Task): void {
    const isLocal = task.nodeId === this.#options.nodeId
    // A task on this node may have started before the store says so.
    if (isLocal || hasStarted(task)) this.#invalidateOwner(task.serviceId)
    if (isLocal) this.#ownTasks.markStale()
  }

  #invalidateTasksOn(nodeId: string): void {
    this.#links.delete(nodeId)
    for (const { id } of this.#sources.store.find('attachments', 'nodeId', nodeId))
      this.#stale.add(id)
    for (const task of this.#sources.store.find('tasks', 'nodeId', nodeId)) {
      this.#invalidateOwner(task.serviceId)
    }
  }

  /** Marks a service or attachment as stale, or drops its names immediately if it was removed. */
  #invalidateOwner(id: string): void {
    const { store } = this.#sources
    if ((store.get('services', id) ?? store.get('attachments', id)) !== undefined) {
      this.#stale.add(id)
      return
    }
    this.#stale.delete(id)
    this.#derive(id)
  }

  async #refresh(): Promise<void> {
    const { store, slices } = this.#sources
    if (this.#isAllStale) {
      this.#isAllStale = false
      this.#ownTasks.markStale()
      this.#networks = indexNetworkScopes(store.list('networks'))
      this.#listener?.onNetworks(this.#networks)
      for (const { id } of store.list('services')) this.#stale.add(id)
      for (const { id } of store.list('attachments')) this.#stale.add(id)
      for (const owner of this.#forward.owners()) this.#stale.add(owner)
    }
    this.#refreshOwnTasks()
    this.#refreshLinks()
    // The loop also picks up IDs that are added while it yields.
    for (const id of this.#stale) {
      this.#stale.delete(id)
      this.#derive(id)
      await slices.maybeYield()
    }
  }

  #refreshLinks(): void {
    if (!this.#areLinksStale) return
    this.#areLinksStale = false
    for (const [nodeId, link] of this.#links) {
      if (link !== this.#sources.linkTo?.(nodeId)) this.#invalidateTasksOn(nodeId)
    }
  }

  readonly #linkTo = (nodeId: string): LinkState => {
    const link = this.#links.get(nodeId) ?? this.#sources.linkTo?.(nodeId) ?? 'direct'
    this.#links.set(nodeId, link)
    return link
  }

  #refreshOwnTasks(): void {
    const changed = this.#ownTasks.refresh()
    if (changed === undefined) return
    for (const { serviceId } of changed) this.#stale.add(serviceId)
    for (const serviceId of this.#searchDomains.refresh()) this.#stale.add(serviceId)
    const callers = new Map<string, Caller>()
    for (const task of this.#ownTasks.all.filter(hasStarted)) {
      const { Nameservers: servers = [] } = task.spec.ContainerSpec.DNSConfig ?? {}
      const stack = this.#sources.store.get('services', task.serviceId)?.spec.Labels?.[STACK_LABEL]
      const { store } = this.#sources
      const isConfined = hasNoOutsideAccess(networkRules(store), taskWorkload(store, task))
      if (task.address !== undefined)
        callers.set(task.address, this.#buildCaller(task, servers, { stack, isConfined }))
    }
    for (const attachment of this.#sources.store.find(
      'attachments',
      'nodeId',
      this.#options.nodeId,
    )) {
      callers.set(attachment.address, this.#buildCaller(attachment, attachment.nameservers))
    }
    this.#callers = callers
    this.#listener?.onCallers(this.#callers)
  }

  /**
   * Builds the caller for a task or attachment. A caller that is only on internal networks, or that
   * the policy allows no outside address, may use only the name servers on its networks.
   */
  #buildCaller(
    task: Pick<Task, 'id' | 'networks'>,
    configured: readonly string[],
    {
      stack,
      isConfined,
    }: { readonly stack?: string | undefined; readonly isConfined?: boolean } = {},
  ): Caller {
    const attached = (task.networks ?? [])
      .map((attachment) => attachment.networkId)
      .toSorted((a, b) => Number(this.#isSubnetBridge(b)) - Number(this.#isSubnetBridge(a)))
    const isOwn = (id: string): boolean =>
      stack !== undefined && this.#networks.get(id)?.spec.Labels?.[STACK_LABEL] === stack
    const networkIds = [...attached.filter(isOwn), ...attached.filter((id) => !isOwn(id))]
    const networks = networkIds.flatMap((id) => this.#networks.get(id) ?? [])
    const isUnrestricted = networks.length < networkIds.length || networks.length === 0
    const canReachOutside =
      isConfined !== true && (isUnrestricted || networks.some(({ spec }) => spec.Internal !== true))
    const servers = canReachOutside
      ? configured
      : configured.filter((address) => isInAnySubnet(networks, address))
    const outside = canReachOutside || servers.length > 0
    const containerScopeIds = networkIds
      .map(containerScopeId)
      .filter((id) => this.#networks.has(id))
    return {
      taskId: task.id,
      networkIds: [...networkIds, ...containerScopeIds],
      outside,
      ...(servers.length === 0 ? {} : { servers }),
    }
  }

  /** Such a network comes first, because its members may expect each other's addresses on it. */
  #isSubnetBridge(id: string): boolean {
    const network = this.#networks.get(id)
    return network !== undefined && isSubnetBridge(network)
  }

  #derive(id: string): void {
    const names = this.#serviceNames(id) ?? this.#containerNames(id)
    this.#forward.replace(id, names?.named ?? new Map())
    this.#reverse.replace(id, names?.reverse ?? new Map())
  }

  #serviceNames(id: string): ServiceNames | undefined {
    const { store, ownTasks } = this.#sources
    const service = store.get('services', id)
    const own = ownTasks && this.#ownTasks.forService(id)
    this.#searchDomains.release(id)
    const searchDomains = (): readonly string[] => this.#searchDomains.use(id)
    const context = { ...this.#options, store, own, linkTo: this.#linkTo, searchDomains }
    return service && buildServiceNames(context, service)
  }

  #containerNames(id: string): ServiceNames | undefined {
    const { store } = this.#sources
    const found = store.get('attachments', id)
    if (found === undefined) return undefined
    const isDown = store.get('nodes', found.nodeId)?.status.state === 'down'
    const isLost = isDown && found.nodeId !== this.#options.nodeId
    return isLost ? undefined : containerNames(found, this.#networks)
  }
}

/** Summarises the node fields that affect names. */
function summarise(node: Node | undefined): string {
  return JSON.stringify([node?.status.state, node?.description.hostname, siteOf(node)])
}

function isInAnySubnet(networks: readonly Network[], address: string): boolean {
  const number = parseIpv4(address)
  return networks.some(({ subnet }) => subnet !== undefined && isInRange(number, ipv4Range(subnet)))
}
