/**
 * Derives the desired data plane incrementally. The result equals that of `buildDesiredDataPlane`
 * for the whole store, but the cost does not grow with the store's size. A list that has not
 * changed is returned as the same object.
 *
 * Network members are reference-counted, once for each task or service that holds the address, and
 * an address is removed with its last holder. The sets in a result belong to this object and change
 * on the next `derive`, which also reports the addresses that changed.
 */
import { isDeepStrictEqual } from 'node:util'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { Change, Commit } from '../../store/view.ts'
import { TaskSnapshot } from '../own-tasks.ts'
import type { TimeSlices } from '../../base/time-slices.ts'
import {
  ENCRYPTED_NETWORK_ID,
  toPlacedTask,
  hasIpv6,
  isPlaced,
  networksById,
  buildLocalTasks,
  buildDataPlaneBase,
  serviceMemberships,
  taskMemberships,
  type Members,
  type Membership,
  type Networks,
  type PlacedTask,
  type DataPlaneBase,
  type DataPlaneNetwork,
  type DataPlaneInputs,
  type DataPlaneTask,
  type DesiredDataPlane,
} from './desired-plane.ts'

/** The addresses that joined or left each network, keyed by network ID. */
export type ChangedAddresses = ReadonlyMap<string, ReadonlySet<string>>

interface DerivedDataPlane {
  readonly desired: DesiredDataPlane
  /** The members that may have changed since the previous derivation. */
  readonly touched: ChangedAddresses
}

interface DerivationSources extends Omit<DataPlaneInputs, 'own'> {
  readonly slices: Pick<TimeSlices, 'maybeYield'>
  /** Defaults to this node's tasks in the store. */
  readonly ownTasks?: (() => readonly Task[]) | undefined
}

/** Derives the desired data plane incrementally. */
export class DataPlaneDerivation {
  readonly #sources: DerivationSources
  /** The part derived from nodes and networks. */
  #base: DataPlaneBase | undefined
  #isBaseStale = true
  #networks: Networks = new Map()
  readonly #members = new Map<string, CountedMembers>()
  /** The memberships of each task and service, keyed by table and ID. */
  readonly #memberships = new Map<string, readonly Membership[]>()
  readonly #changedAddresses = new Map<string, Set<string>>()
  readonly #ownTasks: TaskSnapshot
  #tasks: readonly DataPlaneTask[] = []
  #isAllDirty = true
  /** IDs of the tasks and attachments that need to be derived again. */
  readonly #dirtyTasks = new Set<string>()
  readonly #dirtyServices = new Set<string>()

  constructor(sources: DerivationSources) {
    this.#sources = sources
    const { store, nodeId, ownTasks } = sources
    this.#ownTasks = new TaskSnapshot(ownTasks ?? (() => store.find('tasks', 'nodeId', nodeId)))
  }

  /** Total number of entries held. None are kept for deleted objects. */
  get size(): number {
    const dirty = this.#dirtyTasks.size + this.#dirtyServices.size
    return this.#members.size + this.#memberships.size + this.#changedAddresses.size + dirty
  }

  /**
   * Records a commit and returns whether it affects the data plane. Most commits do not, because
   * they only update task status.
   */
  onStoreCommit(commit: Commit): boolean {
    if (commit.type === 'restored') {
      this.#isBaseStale = true
      this.#isAllDirty = true
      this.#ownTasks.markStale()
      return true
    }
    return commit.changes.filter((change) => this.#onChange(change)).length > 0
  }

  onOwnTasksChanged(): void {
    this.#ownTasks.markStale()
  }

  /** Records that the paths to other nodes have changed. */
  onLinksChanged(): void {
    this.#isBaseStale = true
  }

  /** Returns the current desired data plane, or undefined until the node has a subnet. */
  async derive(): Promise<DerivedDataPlane | undefined> {
    const base = this.#refreshBase()
    if (base === undefined) {
      this.#clearDirty()
      return undefined
    }
    if (this.#isAllDirty) this.#markAllDirty()
    this.#refreshOwnTasks(base)
    for (const id of this.#dirtyTasks) {
      this.#dirtyTasks.delete(id)
      this.#setMemberships(`tasks ${id}`, this.#membershipsOf(this.#placedTask(id)))
      await this.#sources.slices.maybeYield()
    }
    for (const id of this.#dirtyServices) {
      this.#dirtyServices.delete(id)
      const service = this.#sources.store.get('services', id)
      this.#setMemberships(
        `services ${id}`,
        service === undefined ? [] : serviceMemberships(service),
      )
      await this.#sources.slices.maybeYield()
    }
    const touched = new Map(this.#changedAddresses)
    this.#changedAddresses.clear()
    const desired = {
      ...base,
      tasks: this.#tasks,
      networks: this.#buildNetworks(),
      encrypted: this.#membersOf(ENCRYPTED_NETWORK_ID),
    }
    return { desired, touched }
  }

  #refreshBase(): DataPlaneBase | undefined {
    if (!this.#isBaseStale && this.#base !== undefined) return this.#base
    const base = buildDataPlaneBase(this.#sources)
    this.#isBaseStale = false
    if (!isDeepStrictEqual(base, this.#base)) this.#base = base
    return this.#base
  }

  /** Drops the list of changes. The first successful derivation reads everything anyway. */
  #clearDirty(): void {
    this.#isAllDirty = true
    this.#dirtyTasks.clear()
    this.#dirtyServices.clear()
  }

  #markAllDirty(): void {
    const { store } = this.#sources
    this.#isAllDirty = false
    this.#networks = networksById(store)
    for (const key of this.#memberships.keys()) {
      const [table, id = ''] = key.split(' ')
      ;(table === 'tasks' ? this.#dirtyTasks : this.#dirtyServices).add(id)
    }
    for (const { id } of store.list('attachments')) this.#dirtyTasks.add(id)
    for (const { id } of store.list('tasks')) this.#dirtyTasks.add(id)
    for (const { id } of store.list('services')) this.#dirtyServices.add(id)
  }

  #onChange(change: Change): boolean {
    if (!affectsDataPlane(change)) return false
    switch (change.table) {
      case 'tasks':
        this.#dirtyTasks.add(change.id)
        if (this.#sources.ownTasks === undefined) this.#ownTasks.markStale()
        return true
      case 'attachments':
        this.#dirtyTasks.add(change.id)
        this.#ownTasks.markStale()
        return true
      case 'services':
        this.#dirtyServices.add(change.id)
        return true
      case 'networks':
        this.#isAllDirty = true
        break
      default:
    }
    this.#isBaseStale = true
    this.#ownTasks.markStale()
    return true
  }

  #refreshOwnTasks(base: DataPlaneBase): void {
    const changed = this.#ownTasks.refresh()
    if (changed === undefined) return
    for (const { id } of changed) this.#dirtyTasks.add(id)
    const { store, nodeId } = this.#sources
    const placed = this.#ownTasks.all.filter((task) => isPlaced(task) && task.nodeId === nodeId)
    const attached = store
      .find('attachments', 'nodeId', nodeId)
      .flatMap((attachment) => toPlacedTask(attachment, this.#networks) ?? [])
    const tasks = buildLocalTasks([...placed, ...attached], base, this.#networks)
    if (!isDeepStrictEqual(tasks, this.#tasks)) this.#tasks = tasks
  }

  /** Looks up a task. For its own tasks, a node trusts its local state over the store. */
  #findTask(id: string): Task | undefined {
    const { store, nodeId, ownTasks } = this.#sources
    const own = this.#ownTasks.get(id)
    if (own !== undefined) return own
    const stored = store.get('tasks', id)
    return ownTasks !== undefined && stored?.nodeId === nodeId ? undefined : stored
  }

  #placedTask(id: string): PlacedTask | undefined {
    const task = this.#findTask(id)
    if (task !== undefined) return isPlaced(task) ? task : undefined
    const attachment = this.#sources.store.get('attachments', id)
    return attachment && toPlacedTask(attachment, this.#networks)
  }

  #membershipsOf(task: PlacedTask | undefined): readonly Membership[] {
    if (task === undefined) return []
    return taskMemberships(task, this.#sources.nodeId, this.#networks)
  }

  #setMemberships(key: string, after: readonly Membership[]): void {
    const before = this.#memberships.get(key) ?? []
    if (isDeepStrictEqual(before, after)) return
    for (const [networkId, address] of after) {
      const members = this.#membersOf(networkId)
      members.add(address)
      this.#members.set(networkId, members)
      this.#recordChange(networkId, address)
    }
    for (const [networkId, address] of before) {
      const members = this.#membersOf(networkId)
      members.remove(address)
      if (members.size === 0) this.#members.delete(networkId)
      this.#recordChange(networkId, address)
    }
    if (after.length === 0) this.#memberships.delete(key)
    else this.#memberships.set(key, after)
  }

  /** Returns a network's members. Empty collections are not stored. */
  #membersOf(networkId: string): CountedMembers {
    return this.#members.get(networkId) ?? new CountedMembers()
  }

  #recordChange(networkId: string, address: string): void {
    const addresses = this.#changedAddresses.get(networkId)
    if (addresses === undefined) this.#changedAddresses.set(networkId, new Set([address]))
    else addresses.add(address)
  }

  #buildNetworks(): DataPlaneNetwork[] {
    const ids = new Set(this.#tasks.flatMap((task) => task.networkIds))
    return [...ids].toSorted().map((id) => ({
      id,
      members: this.#membersOf(id),
      hasIpv6: hasIpv6(this.#networks.get(id)),
    }))
  }
}

/** A reference-counted set of addresses. */
class CountedMembers implements Members {
  readonly #counts = new Map<string, number>()

  get size(): number {
    return this.#counts.size
  }

  has(address: string): boolean {
    return this.#counts.has(address)
  }

  [Symbol.iterator](): IterableIterator<string> {
    return this.#counts.keys()
  }

  add(address: string): void {
    this.#counts.set(address, (this.#counts.get(address) ?? 0) + 1)
  }

  remove(address: string): void {
    const count = this.#counts.get(address) ?? 0
    if (count > 1) this.#counts.set(address, count - 1)
    else this.#counts.delete(address)
  }
}

/** Whether a change can affect the data plane. */
function affectsDataPlane(change: Change): boolean {
  const { table, before, after } = change
  if (before === undefined || after === undefined) return true
  switch (table) {
    case 'tasks':
      return (
        before.address !== after.address ||
        before.nodeId !== after.nodeId ||
        before.networks !== after.networks ||
        isTerminal(before.status.state) !== isTerminal(after.status.state)
      )
    case 'services':
      return before.endpoint !== after.endpoint
    case 'nodes':
      return (
        before.subnet !== after.subnet ||
        before.advertiseHost !== after.advertiseHost ||
        before.description !== after.description
      )
    case 'attachments':
    case 'networks':
      return true
    default:
      return false
  }
}
