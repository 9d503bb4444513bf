/**
 * The wanted plane, derived again only where something changed: what `wantedPlane` says of the
 * whole store, at a cost that does not grow with it. Lists of which nothing changed stay the same
 * objects.
 *
 * Members of networks are counted, one for each task or service that has the address: an address
 * goes when the last one does. The sets in a derived plane are this object's own and change at the
 * next `derive`; which addresses did is said with it.
 */
import { isDeepStrictEqual } from 'node:util'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Change, Commit } from '../../store/view.ts'
import { SeenTasks } from '../own-tasks.ts'
import type { TimeSlices } from '../time-slices.ts'
import {
  ENCRYPTED,
  asPlaced,
  hasIpv6,
  isPlaced,
  networksOf,
  ownPlaneTasks,
  planeBase,
  serviceMemberships,
  taskMemberships,
} from './desired-plane.ts'
import type {
  Members,
  Membership,
  Networks,
  PlacedTask,
  PlaneBase,
  PlaneNetwork,
  PlaneScene,
  PlaneTask,
  WantedPlane,
} from './desired-plane.ts'

/** Addresses that came to a network or left it, by its id. */
export type TouchedMembers = ReadonlyMap<string, ReadonlySet<string>>

/** A derived plane. */
interface DerivedPlane {
  readonly wanted: WantedPlane
  /** What may differ in members since the last one. */
  readonly touched: TouchedMembers
}

/** Where the plane comes from. */
interface PlaneSources extends Omit<PlaneScene, 'own'> {
  readonly slices: Pick<TimeSlices, 'maybeYield'>
  /** Absent: this node's tasks are as the store says. */
  readonly ownTasks?: (() => readonly Task[]) | undefined
}

/** Derives planes by difference. */
export class PlaneDerivation {
  readonly #sources: PlaneSources
  /** What nodes and networks say; undefined: to be derived. */
  #base: PlaneBase | undefined
  #networks: Networks = new Map()
  readonly #members = new Map<string, CountedMembers>()
  /** Where each task and service is a member, by its table and id. */
  readonly #memberships = new Map<string, readonly Membership[]>()
  readonly #touched = new Map<string, Set<string>>()
  readonly #own: SeenTasks
  #tasks: readonly PlaneTask[] = []
  #isAllDue = true
  /** Ids of tasks and of attachments. */
  readonly #dueTasks = new Set<string>()
  readonly #dueServices = new Set<string>()

  constructor(sources: PlaneSources) {
    this.#sources = sources
    const { store, nodeId, ownTasks } = sources
    this.#own = new SeenTasks(ownTasks ?? (() => store.find('tasks', 'nodeId', nodeId)))
  }

  /** How many entries are kept in all: for what is gone there are none. */
  get size(): number {
    const due = this.#dueTasks.size + this.#dueServices.size
    return this.#members.size + this.#memberships.size + this.#touched.size + due
  }

  /** Whether anything of the commit matters here: most only tell how tasks are. */
  noteCommit(commit: Commit): boolean {
    if (commit.type === 'restored') {
      this.#base = undefined
      this.#isAllDue = true
      this.#own.note()
      return true
    }
    return commit.changes.filter((change) => this.#noteChange(change)).length > 0
  }

  noteOwnTasks(): void {
    this.#own.note()
  }

  /** Nodes are reached otherwise. */
  noteLinks(): void {
    this.#base = undefined
  }

  /** The plane as all is now; undefined while the node has no subnet. */
  async derive(): Promise<DerivedPlane | undefined> {
    this.#base ??= planeBase(this.#sources)
    const base = this.#base
    if (base === undefined) {
      this.#forgetDue()
      return undefined
    }
    if (this.#isAllDue) this.#noteAll()
    this.#refreshOwn(base)
    for (const id of this.#dueTasks) {
      this.#dueTasks.delete(id)
      this.#place(`tasks ${id}`, this.#membershipsOf(this.#placed(id)))
      await this.#sources.slices.maybeYield()
    }
    for (const id of this.#dueServices) {
      this.#dueServices.delete(id)
      const service = this.#sources.store.get('services', id)
      this.#place(`services ${id}`, service === undefined ? [] : serviceMemberships(service))
      await this.#sources.slices.maybeYield()
    }
    const touched = new Map(this.#touched)
    this.#touched.clear()
    const wanted = {
      ...base,
      tasks: this.#tasks,
      networks: this.#planeNetworks(),
      encrypted: this.#membersOf(ENCRYPTED),
    }
    return { wanted, touched }
  }

  /** What changes before anything can be derived need not be known one by one. */
  #forgetDue(): void {
    this.#isAllDue = true
    this.#dueTasks.clear()
    this.#dueServices.clear()
  }

  #noteAll(): void {
    const { store } = this.#sources
    this.#isAllDue = false
    this.#networks = networksOf(store)
    for (const key of this.#memberships.keys()) {
      const [table, id = ''] = key.split(' ')
      ;(table === 'tasks' ? this.#dueTasks : this.#dueServices).add(id)
    }
    for (const { id } of store.list('attachments')) this.#dueTasks.add(id)
    for (const { id } of store.list('tasks')) this.#dueTasks.add(id)
    for (const { id } of store.list('services')) this.#dueServices.add(id)
  }

  #noteChange(change: Change): boolean {
    if (!isOfPlane(change)) return false
    switch (change.table) {
      case 'tasks':
        this.#dueTasks.add(change.id)
        if (this.#sources.ownTasks === undefined) this.#own.note()
        return true
      case 'attachments':
        this.#dueTasks.add(change.id)
        this.#own.note()
        return true
      case 'services':
        this.#dueServices.add(change.id)
        return true
      case 'networks':
        this.#isAllDue = true
        break
      default:
    }
    this.#base = undefined
    this.#own.note()
    return true
  }

  #refreshOwn(base: PlaneBase): void {
    const changed = this.#own.refresh()
    if (changed === undefined) return
    for (const { id } of changed) this.#dueTasks.add(id)
    const { store, nodeId } = this.#sources
    const placed = this.#own.all.filter((task) => isPlaced(task) && task.nodeId === nodeId)
    const attached = store
      .find('attachments', 'nodeId', nodeId)
      .flatMap((one) => asPlaced(one, this.#networks) ?? [])
    const tasks = ownPlaneTasks([...placed, ...attached], base, this.#networks)
    if (!isDeepStrictEqual(tasks, this.#tasks)) this.#tasks = tasks
  }

  /** Of its own tasks a node believes itself. */
  #task(id: string): Task | undefined {
    const { store, nodeId, ownTasks } = this.#sources
    const own = this.#own.get(id)
    if (own !== undefined) return own
    const known = store.get('tasks', id)
    return ownTasks !== undefined && known?.nodeId === nodeId ? undefined : known
  }

  #placed(id: string): PlacedTask | undefined {
    const task = this.#task(id)
    if (task !== undefined) return isPlaced(task) ? task : undefined
    const attachment = this.#sources.store.get('attachments', id)
    return attachment && asPlaced(attachment, this.#networks)
  }

  #membershipsOf(task: PlacedTask | undefined): readonly Membership[] {
    if (task === undefined) return []
    return taskMemberships(task, this.#sources.nodeId, this.#networks)
  }

  #place(key: string, after: readonly Membership[]): void {
    const before = this.#memberships.get(key) ?? []
    if (isDeepStrictEqual(before, after)) return
    for (const [networkId, address] of after) {
      const members = this.#membersOf(networkId)
      members.add(address)
      this.#members.set(networkId, members)
      this.#touch(networkId, address)
    }
    for (const [networkId, address] of before) {
      const members = this.#membersOf(networkId)
      members.remove(address)
      if (members.size === 0) this.#members.delete(networkId)
      this.#touch(networkId, address)
    }
    if (after.length === 0) this.#memberships.delete(key)
    else this.#memberships.set(key, after)
  }

  /** Kept only while there are any. */
  #membersOf(networkId: string): CountedMembers {
    return this.#members.get(networkId) ?? new CountedMembers()
  }

  #touch(networkId: string, address: string): void {
    const addresses = this.#touched.get(networkId)
    if (addresses === undefined) this.#touched.set(networkId, new Set([address]))
    else addresses.add(address)
  }

  #planeNetworks(): PlaneNetwork[] {
    const ids = new Set(this.#tasks.flatMap((task) => task.networkIds))
    return [...ids].toSorted().map((id) => ({
      id,
      members: this.#membersOf(id),
      hasIpv6: hasIpv6(this.#networks.get(id)),
    }))
  }
}

/** Addresses, each as often as it was added. */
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

/** Whether a change may change the plane. */
function isOfPlane(change: Change): boolean {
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
