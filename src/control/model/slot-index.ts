/**
 * Groups each service's tasks into slots. A replicated service has numbered slots, and a global
 * service has one slot per node.
 */
import type { Task } from '../../store/tables/tasks.ts'
import { byAge, isStandby, shouldRun } from './task-state.ts'

/** The slot number, or the node ID in a global service. */
export type SlotKey = number | string

/** The tasks of one slot. */
export interface Slot {
  readonly key: SlotKey
  readonly number: number
  /** The slot's node in a global service. Empty in a replicated service. */
  readonly nodeId: string
  /** Oldest first. Never empty in an index. */
  readonly all: readonly Task[]
  /** The subset of `all` that is not marked for removal, without standbys. */
  readonly tasks: readonly Task[]
  /** The subset of `tasks` that should run. */
  readonly live: readonly Task[]
  /** The standbys that are not marked for removal. At most one of them should run. */
  readonly standbys: readonly Task[]
}

const NONE: readonly Task[] = []

export function slotKeyOf({ slot, nodeId }: Pick<Task, 'slot' | 'nodeId'>): SlotKey {
  return slot === 0 ? nodeId : slot
}

export function bySlotOrder(a: Slot, b: Slot): number {
  return a.number - b.number || (a.key < b.key ? -1 : 1)
}

/** Builds a slot from its tasks, oldest first. Returns undefined if there are none. */
export function buildSlot(key: SlotKey, all: readonly Task[]): Slot | undefined {
  const number = all[0]?.slot
  if (number === undefined) return undefined
  // Most slots hold a single running task, and then the three lists share one array.
  const tasks = all.every(isOrdinary) ? all : all.filter(isOrdinary)
  const standbys = tasks === all ? NONE : all.filter((task) => isKept(task) && isStandby(task))
  const live = tasks.every(shouldRun) ? tasks : tasks.filter(shouldRun)
  return { key, number, nodeId: typeof key === 'string' ? key : '', all, tasks, live, standbys }
}

export function emptySlot(key: SlotKey): Slot {
  const [number, nodeId] = typeof key === 'string' ? [0, key] : [key, '']
  return { key, number, nodeId, all: NONE, tasks: NONE, live: NONE, standbys: NONE }
}

function isOrdinary(task: Task): boolean {
  return isKept(task) && !isStandby(task)
}

function isKept(task: Task): boolean {
  return task.desiredState !== 'remove'
}

/**
 * A slot with one task is held as that task until it is first read as a slot, which for most never
 * happens. Undefined hides a slot of the base.
 */
type Entry = Slot | Task | undefined

export class SlotIndex {
  readonly #base: SlotIndex | undefined
  /** Service ID → slot key → slot. */
  readonly #services = new Map<string, Map<SlotKey, Entry>>()

  /** Starts with the slots of `base`, which must not change while this object is in use. */
  constructor(base?: SlotIndex) {
    this.#base = base
  }

  get(serviceId: string, key: SlotKey): Slot | undefined {
    const slots = this.#services.get(serviceId)
    const entry = slots?.get(key)
    if (entry === undefined) return slots?.has(key) ? undefined : this.#base?.get(serviceId, key)
    if (!('id' in entry)) return entry
    const slot = buildSlot(key, [entry])
    slots?.set(key, slot)
    return slot
  }

  /** Returns the slot's task if it has exactly one. */
  onlyTask(serviceId: string, key: SlotKey): Task | undefined {
    const entry = this.#entry(serviceId, key)
    if (entry === undefined || 'id' in entry) return entry
    return entry.all.length === 1 ? entry.all[0] : undefined
  }

  #entry(serviceId: string, key: SlotKey): Entry {
    const slots = this.#services.get(serviceId)
    const entry = slots?.get(key)
    if (entry !== undefined || this.#base === undefined || slots?.has(key) === true) return entry
    return this.#base.#entry(serviceId, key)
  }

  /** Returns a service's slots in no particular order. */
  list(serviceId: string): Slot[] {
    const own = this.#services.get(serviceId) ?? new Map<SlotKey, undefined>()
    const unchanged = (this.#base?.list(serviceId) ?? []).filter(({ key }) => !own.has(key))
    const changed = [...own.keys()].map((key) => this.get(serviceId, key))
    return [...unchanged, ...changed].filter((slot) => slot !== undefined)
  }

  /** Returns the services whose slots differ from the base, or all of them if there is no base. */
  serviceIds(): Iterable<string> {
    return this.#services.keys()
  }

  /** Returns the keys of the slots that differ from the base, or all keys if there is no base. */
  keys(serviceId: string): Iterable<SlotKey> {
    return this.#services.get(serviceId)?.keys() ?? []
  }

  /** Replaces one version of a task with the next. Either may be missing. */
  update(before: Task | undefined, after: Task | undefined): void {
    const hasMoved =
      before !== undefined &&
      (after?.serviceId !== before.serviceId || slotKeyOf(after) !== slotKeyOf(before))
    if (hasMoved) this.#replace(before, undefined)
    if (after !== undefined) this.#replace(after, after)
  }

  #replace(task: Task, replacement: Task | undefined): void {
    const { serviceId } = task
    const key = slotKeyOf(task)
    const current = this.#entry(serviceId, key)
    const entry = current === undefined ? replacement : withTask(current, task, replacement)
    let slots = this.#services.get(serviceId)
    if (slots === undefined) this.#services.set(serviceId, (slots = new Map<SlotKey, Entry>()))
    if (entry !== undefined || this.#base !== undefined) slots.set(key, entry)
    else slots.delete(key)
    if (slots.size === 0) this.#services.delete(serviceId)
  }
}

/** Returns the slot with `replacement` in place of any version of `task`. */
function withTask(current: Slot | Task, task: Task, replacement: Task | undefined): Entry {
  const others = ('id' in current ? [current] : current.all).filter(({ id }) => id !== task.id)
  if (others.length === 0) return replacement
  const all = replacement === undefined ? others : [...others, replacement]
  return buildSlot(slotKeyOf(task), all.toSorted(byAge))
}
