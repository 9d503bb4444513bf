/**
 * What names mean, read from the local replica: the names that a container may ask, and the
 * addresses behind them. Derived again only where something changed, service by service
 * (`service-names.ts`), at the first question after it.
 *
 * Each name is known also with `.<network>` behind it. A container is told only the names of
 * networks that it is on, so one name may mean different things to two callers. Since the replica
 * answers, names are right while the node is cut off from all others.
 *
 * Invariant: after `refresh`, but for what was noted since, names are what the store and the own
 * tasks say. A long refresh pauses between services; a query meanwhile waits for its end.
 */
import { ipv4Range, isInRange, parseIpv4 } from '../../base/ipv4.ts'
import type { Network } from '../../store/tables/networks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Change, Commit, StoreView } from '../../store/view.ts'
import { isIpv6Network } from '../../store/ipv6.ts'
import { SeenTasks } from '../own-tasks.ts'
import type { TimeSlices } from '../time-slices.ts'
import { Claims } from './claims.ts'
import { annexOf, containerNames, withAnnexes } from './container-names.ts'
import { joined, keyOf, namesOf } from './service-names.ts'
import type { NameEntry, ServiceNames, ServiceScene } from './service-names.ts'

/** Where names come from. */
export interface NamesSources {
  readonly store: StoreView
  readonly slices: Pick<TimeSlices, 'maybeYield'>
  /** This node's tasks as it knows them itself; absent: as the store says. */
  readonly ownTasks?: () => readonly Task[]
}

/** Whose names, and what the node can do with them. */
type NamesOptions = Pick<ServiceScene, 'nodeId' | 'hasVirtualAddresses' | 'routed'>

/** Addresses behind a name. */
export interface NamedAddresses extends NameEntry {
  /** Whether each has its IPv6 address, too: on a network with IPv6. */
  readonly hasIpv6: boolean
}

/** The task that asks. */
export interface Caller {
  readonly taskId: string
  /** Networks in the order of the service's spec, then their annexes (`container-names.ts`). */
  readonly networkIds: readonly string[]
  /** Whether others than this resolver may be asked for it. */
  readonly outside: boolean
  /** Servers that know them, in place of the node's. */
  readonly servers?: readonly string[]
}

/** Told what changes while names are derived. */
export interface NamesListener {
  /** What a key of `service-names.ts` means from now on; undefined: nothing. */
  onName(key: string, entry: NameEntry | undefined): void
  onReverse(key: string, name: string | undefined): void
  /** All of them. */
  onNetworks(networks: ReadonlyMap<string, Network>): void
  /** All of them, by address. */
  onCallers(callers: ReadonlyMap<string, Caller>): void
}

/** The names of this moment. */
export class Names {
  readonly #sources: NamesSources
  readonly #options: NamesOptions
  readonly #listener: NamesListener | undefined
  readonly #named = new Claims<NameEntry>((key) => {
    this.#listener?.onName(key, joined(this.#named.of(key)))
  })
  readonly #reverse = new Claims<string>((key) => {
    this.#listener?.onReverse(key, this.#reverse.of(key)[0])
  })
  #networks: ReadonlyMap<string, Network> = new Map()
  /** Address of a task of this node → who it is. */
  #callers: ReadonlyMap<string, Caller> = new Map()
  readonly #own: SeenTasks
  /** Services and attachments to derive again; nobody may ask for long, so none that is gone. */
  readonly #due = new Set<string>()
  #isAllDue = true
  #running: Promise<void> | undefined

  constructor(sources: NamesSources, options: NamesOptions, listener?: NamesListener) {
    this.#sources = sources
    this.#listener = listener
    this.#options = options
    const { store, ownTasks } = sources
    this.#own = new SeenTasks(ownTasks ?? (() => store.find('tasks', 'nodeId', options.nodeId)))
  }

  /** How many entries are kept in all: for what is gone there are none. */
  get size(): number {
    return this.#named.size + this.#reverse.size + this.#due.size
  }

  noteCommit(commit: Commit): void {
    if (commit.type === 'restored') {
      this.#isAllDue = true
      this.#due.clear()
    } else for (const change of commit.changes) this.#noteChange(change)
  }

  noteOwnTasks(): void {
    this.#own.note()
  }

  /** Derives what is due. At once when nothing is. */
  async refresh(): Promise<void> {
    while (this.#isAllDue || this.#own.isDue || this.#due.size > 0 || this.#running !== undefined) {
      const running = (this.#running ??= this.#refresh())
      await running
      if (this.#running === running) this.#running = undefined
    }
  }

  /** The task of this node that has the address. */
  callerAt(address: string): Caller | undefined {
    return this.#callers.get(address)
  }

  /** What `name` means to the caller; undefined: nothing that the swarm knows. */
  lookup(caller: Caller, name: string): NamedAddresses | undefined {
    for (const id of caller.networkIds) {
      const found = this.#on(id, name)
      if (found !== undefined) return found
    }
    return this.#qualified(caller, name.toLowerCase())
  }

  /** The name behind an address that the caller may know. */
  reverse(caller: Caller, address: string): string | undefined {
    for (const id of caller.networkIds) {
      const [name] = this.#reverse.of(keyOf(id, address))
      if (name !== undefined) return `${name}.${this.#networks.get(id)?.spec.Name ?? id}`
    }
    return undefined
  }

  #on(networkId: string, name: string): NamedAddresses | undefined {
    const found = joined(this.#named.of(keyOf(networkId, name)))
    if (found === undefined) return undefined
    return { ...found, hasIpv6: isIpv6Network(this.#networks.get(networkId)) }
  }

  /** `web.front` on the network `front`. */
  #qualified(caller: Caller, name: string): NamedAddresses | undefined {
    for (const id of caller.networkIds) {
      const suffix = `.${this.#networks.get(id)?.spec.Name.toLowerCase() ?? ''}`
      if (suffix === '.' || !name.endsWith(suffix)) continue
      const found = this.#on(id, name.slice(0, -suffix.length))
      if (found !== undefined) return found
    }
    return undefined
  }

  #noteChange(change: Change): void {
    const { nodeId } = this.#options
    switch (change.table) {
      case 'services':
        this.#noteOwner(change.id)
        return
      case 'tasks':
        for (const task of [change.before, change.after]) {
          if (task === undefined) continue
          this.#noteOwner(task.serviceId)
          if (task.nodeId === nodeId) this.#own.note()
        }
        return
      case 'attachments':
        this.#noteOwner(change.id)
        this.#own.note()
        return
      case 'nodes':
        if (change.before?.status.state !== change.after?.status.state) this.#noteTasksOn(change.id)
        return
      case 'networks':
        // They come and go rarely, and what is fixed of them decides much.
        this.#isAllDue = true
        return
      default:
      // No other table names anything.
    }
  }

  #noteTasksOn(nodeId: string): void {
    for (const { id } of this.#sources.store.find('attachments', 'nodeId', nodeId))
      this.#due.add(id)
    for (const task of this.#sources.store.find('tasks', 'nodeId', nodeId)) {
      this.#noteOwner(task.serviceId)
    }
  }

  /** Of a service or an attachment that is gone the names go at once. */
  #noteOwner(id: string): void {
    const { store } = this.#sources
    if ((store.get('services', id) ?? store.get('attachments', id)) !== undefined) {
      this.#due.add(id)
      return
    }
    this.#due.delete(id)
    this.#derive(id)
  }

  async #refresh(): Promise<void> {
    const { store, slices } = this.#sources
    if (this.#isAllDue) {
      this.#isAllDue = false
      this.#own.note()
      this.#networks = withAnnexes(store.list('networks'))
      this.#listener?.onNetworks(this.#networks)
      for (const { id } of store.list('services')) this.#due.add(id)
      for (const { id } of store.list('attachments')) this.#due.add(id)
      for (const owner of this.#named.owners()) this.#due.add(owner)
    }
    this.#refreshOwn()
    // What is noted during a pause is taken along.
    for (const id of this.#due) {
      this.#due.delete(id)
      this.#derive(id)
      await slices.maybeYield()
    }
  }

  #refreshOwn(): void {
    const changed = this.#own.refresh()
    if (changed === undefined) return
    for (const { serviceId } of changed) this.#due.add(serviceId)
    const callers = new Map<string, Caller>()
    for (const task of this.#own.all.filter(mayAsk)) {
      const { Nameservers: servers = [] } = task.spec.ContainerSpec.DNSConfig ?? {}
      if (task.address !== undefined) callers.set(task.address, this.#callerOf(task, servers))
    }
    for (const one of this.#sources.store.find('attachments', 'nodeId', this.#options.nodeId)) {
      callers.set(one.address, this.#callerOf(one, one.nameservers))
    }
    this.#callers = callers
    this.#listener?.onCallers(this.#callers)
  }

  /** On internal networks alone it asks only servers that are on them. */
  #callerOf(task: Pick<Task, 'id' | 'networks'>, asked: readonly string[]): Caller {
    const networkIds = (task.networks ?? []).map((one) => one.networkId)
    const networks = networkIds.flatMap((id) => this.#networks.get(id) ?? [])
    const isFree = networks.length < networkIds.length || networks.length === 0
    const isOut = isFree || networks.some(({ spec }) => spec.Internal !== true)
    const servers = isOut ? asked : asked.filter((address) => isOnAny(networks, address))
    const outside = isOut || servers.length > 0
    const annexes = networkIds.map(annexOf).filter((id) => this.#networks.has(id))
    return {
      taskId: task.id,
      networkIds: [...networkIds, ...annexes],
      outside,
      ...(servers.length === 0 ? {} : { servers }),
    }
  }

  #derive(id: string): void {
    const names = this.#ofService(id) ?? this.#ofContainer(id)
    this.#named.replace(id, names?.named ?? new Map())
    this.#reverse.replace(id, names?.reverse ?? new Map())
  }

  #ofService(id: string): ServiceNames | undefined {
    const { store, ownTasks } = this.#sources
    const service = store.get('services', id)
    const own = ownTasks && this.#own.ofService(id)
    return service && namesOf({ ...this.#options, store, own }, service)
  }

  #ofContainer(id: string): ServiceNames | undefined {
    const { store } = this.#sources
    const found = store.get('attachments', id)
    if (found === undefined) return undefined
    const isDown = store.get('nodes', found.nodeId)?.status.state === 'down'
    const isLost = isDown && found.nodeId !== this.#options.nodeId
    return isLost ? undefined : containerNames(found, this.#networks)
  }
}

function isOnAny(networks: readonly Network[], address: string): boolean {
  const number = parseIpv4(address)
  return networks.some(({ subnet }) => subnet !== undefined && isInRange(number, ipv4Range(subnet)))
}

/** Tasks that hold an address may ask from the moment they start. */
function mayAsk({ status }: Task): boolean {
  return status.state === 'starting' || status.state === 'running'
}
