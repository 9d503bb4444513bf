/**
 * A plan: what one pass of the control plane wants to change. Planners read through it and see what
 * earlier planners of the same pass decided, so one pass, and one transaction, takes a new service
 * to assigned tasks. A plan never touches the store; `actions()` is what to propose.
 */
import { newIdentifier } from '../base/identifiers.ts'
import type { Random } from '../base/random.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { Overlay } from '../store/transactions/overlay.ts'
import { TABLES, tableNames } from '../store/tables.ts'
import type { TableName, Tables } from '../store/tables.ts'
import type { Meta } from '../store/table-definition.ts'
import { compareTaskStates, slotKey } from '../store/tables/tasks.ts'
import type { Task, TaskState, TaskStatus } from '../store/tables/tasks.ts'
import {
  TRANSACTION_ACTIONS_MAX,
  type Action,
  type Draft,
} from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import { PLAN_BYTES_MAX, draftOf, sizeFault, weightOf } from './commands/entry-size.ts'

/** More than an action takes that only wishes for a task's state, or removes an object. */
const SMALL_ACTION_BYTES = 128

/** What a pass is made from, besides the store. */
interface PlanMoment {
  /** Monotonic. */
  readonly nowMs: number
  /** Wall clock, RFC 3339; for display. */
  readonly at: string
  readonly random: Random
}

/** Decrypts the sealed parts of a task's spec, as far as this node can. */
export interface TaskOpener {
  decryptTask(task: Task): Task
}

/** Creation order of objects that are not yet in the store: after all that are. */
const NOT_STORED = Number.MAX_SAFE_INTEGER

/** Wanted changes over a store. */
export class Plan {
  readonly store: StoreView
  readonly moment: PlanMoment
  readonly #opener: TaskOpener | undefined
  readonly #overlay = new Overlay()
  #changes = 0
  #bytes = 0
  /** Id → bytes of its action, more or less; no two objects share an id. */
  readonly #bytesOf = new Map<string, number>()
  #cut = false
  /** Id of a service, node or network → why something of it can never be stored. */
  readonly #unstorable = new Map<string, string>()
  /** Service id → when to plan it again although nothing is committed; monotonic. */
  readonly #wakes = new Map<string, number>()

  constructor(store: StoreView, moment: PlanMoment, opener?: TaskOpener) {
    this.#opener = opener
    this.store = store
    this.moment = moment
  }

  /** Whether something was left undone for lack of room: plan again after this one is applied. */
  get cut(): boolean {
    return this.#cut
  }

  get unstorable(): ReadonlyMap<string, string> {
    return this.#unstorable
  }

  get wakes(): ReadonlyMap<string, number> {
    return this.#wakes
  }

  get<T extends TableName>(table: T, id: string): Tables[T] | undefined {
    const overlay = this.#overlay.of(table)
    return overlay.has(id) ? overlay.get(id) : this.store.get(table, id)
  }

  list<T extends TableName>(table: T): Tables[T][] {
    return this.#merge(table, this.store.list(table), () => true)
  }

  tasksOfService(serviceId: string): Task[] {
    const stored = this.store.find('tasks', 'serviceId', serviceId)
    return this.#merge('tasks', stored, (task) => task.serviceId === serviceId)
  }

  tasksOfNode(nodeId: string): Task[] {
    const stored = this.store.find('tasks', 'nodeId', nodeId)
    return this.#merge('tasks', stored, (task) => task.nodeId === nodeId)
  }

  /** The tasks in the slot of `task`, as they were before this plan. */
  tasksOfSlot(task: Task): Task[] {
    return this.store.find('tasks', 'slot', slotKey(task))
  }

  /** The task with the options of its volumes in clear text. Only for reading: never write it. */
  opened(task: Task): Task {
    if (task.spec.ContainerSpec.SealedOptions === undefined) return task
    return this.#opener?.decryptTask(task) ?? task
  }

  /** Tasks that this plan has written so far. */
  touchedTasks(): Task[] {
    return [...this.#overlay.of('tasks').values()].filter((task) => task !== undefined)
  }

  /**
   * Whether `changes` more wishes for tasks, or removals, fit; if not, remembers that the plan was
   * cut.
   */
  room(changes = 1): boolean {
    return this.#fits(changes, changes * SMALL_ACTION_BYTES)
  }

  /** Asks to plan `serviceId` again at `atMs`, unless it is planned sooner. */
  wake(serviceId: string, atMs: number): void {
    const known = this.#wakes.get(serviceId)
    if (known === undefined || atMs < known) this.#wakes.set(serviceId, atMs)
  }

  newId(): string {
    return newIdentifier(this.moment.random)
  }

  /** A status of this moment. */
  status(state: TaskState, message: string, err?: string): TaskStatus {
    const timestamp = this.moment.at
    return { state, timestamp, message, ...withoutUndefined({ err }) }
  }

  /** Makes a task if it fits together with `others` wishes; returns whether it does. */
  maybeCreateTask(draft: Draft<Task>, others = 0): boolean {
    return this.maybePut('tasks', { ...draft, meta: this.newMeta() }, others)
  }

  /** Metadata for an object that is not in the store yet. */
  newMeta(): Meta {
    const { at } = this.moment
    return { version: 0, createdVersion: NOT_STORED, createdAt: at, updatedAt: at }
  }

  /**
   * Writes `object` if it fits together with `others` wishes or removals; returns whether it does.
   * What no transaction would hold does not count as cut: it holds up nothing else.
   */
  maybePut<T extends TableName>(table: T, object: Tables[T], others = 0): boolean {
    const bytes = weightOf(object)
    const fault = sizeFault(bytes)
    if (fault !== undefined) {
      this.#unstorable.set('serviceId' in object ? object.serviceId : object.id, fault)
      return false
    }
    const changes = this.#overlay.of(table).has(object.id) ? others : others + 1
    const more = bytes - (this.#bytesOf.get(object.id) ?? 0)
    if (!this.#fits(changes, more + others * SMALL_ACTION_BYTES)) return false
    this.#put(table, object.id, object, bytes)
    return true
  }

  remove(table: TableName, id: string): void {
    this.#put(table, id, undefined, SMALL_ACTION_BYTES)
  }

  /** Sets the desired state if that is a step forward. A task that no node has is gone at once. */
  desire(task: Task, desiredState: TaskState): void {
    const current = this.get('tasks', task.id)
    if (current === undefined) return
    if (compareTaskStates(desiredState, 'running') > 0 && isUnassigned(current)) {
      this.remove('tasks', task.id)
      return
    }
    if (compareTaskStates(desiredState, current.desiredState) <= 0) return
    const bytes = this.#bytesOf.get(task.id) ?? SMALL_ACTION_BYTES
    this.#put('tasks', task.id, { ...current, desiredState }, bytes)
  }

  /** What to propose. Wishes for tasks carry no version; everything else does. */
  actions(): Action[] {
    return tableNames(TABLES).flatMap((table) => this.#actionsOf(table))
  }

  #actionsOf<T extends TableName>(table: T): Action[] {
    const actions: Action[] = []
    const overlay = this.#overlay.of(table)
    for (const [id, object] of overlay) {
      const stored = this.store.get(table, id)
      if (object === undefined) {
        if (stored !== undefined) actions.push({ type: 'remove', table, id })
        continue
      }
      // One table's draft always matches one member of the union.
      const draft = draftOf(object)
      if (stored === undefined) actions.push(createOf(table, draft))
      else actions.push(wishOf(object, stored) ?? updateOf(table, draft, stored.meta.version))
    }
    return actions
  }

  #fits(changes: number, bytes: number): boolean {
    const fits =
      this.#changes + changes <= TRANSACTION_ACTIONS_MAX && this.#bytes + bytes <= PLAN_BYTES_MAX
    if (!fits) this.#cut = true
    return fits
  }

  #put<T extends TableName>(
    table: T,
    id: string,
    object: Tables[T] | undefined,
    bytes: number,
  ): void {
    const overlay = this.#overlay.of(table)
    if (!overlay.has(id)) this.#changes += 1
    this.#bytes += bytes - (this.#bytesOf.get(id) ?? 0)
    this.#bytesOf.set(id, bytes)
    overlay.set(id, object)
  }

  #merge<T extends TableName>(
    table: T,
    stored: readonly Tables[T][],
    belongs: (object: Tables[T]) => boolean,
  ): Tables[T][] {
    const overlay = this.#overlay.of(table)
    if (overlay.size === 0) return [...stored]
    const merged: Tables[T][] = []
    for (const object of stored) {
      const current = overlay.has(object.id) ? overlay.get(object.id) : object
      if (current !== undefined && belongs(current)) merged.push(current)
    }
    const known = new Set(stored.map((object) => object.id))
    for (const object of overlay.values()) {
      if (object !== undefined && !known.has(object.id) && belongs(object)) merged.push(object)
    }
    return merged
  }
}

/** Whether no node has the task, so that nobody but the leader can end it. */
export function isUnassigned(task: Task): boolean {
  return compareTaskStates(task.status.state, 'assigned') < 0
}

function createOf(table: TableName, object: object): Action {
  return { type: 'create', table, object } as Action
}

function updateOf(table: TableName, object: object, version: number): Action {
  return { type: 'update', table, object, version } as Action
}

/** What `reloadTask` writes. */
const RELOADED: ReadonlySet<string> = new Set(['spec', 'specVersion', 'reload'])

/** The action without a version when nothing but a task's desired state or configs changed. */
function wishOf(object: Tables[TableName], stored: Tables[TableName]): Action | undefined {
  if (!('desiredState' in object) || !('desiredState' in stored)) return undefined
  const changed = Object.keys(object).filter(
    (name) => Reflect.get(object, name) !== Reflect.get(stored, name),
  )
  const { id, desiredState, reload, spec } = object
  if (changed.length === 1 && changed[0] === 'desiredState') {
    return { type: 'desireTask', id, desiredState }
  }
  if (reload === undefined || !changed.every((name) => RELOADED.has(name))) return undefined
  return { type: 'reloadTask', id, reload, configs: spec.ContainerSpec.Configs ?? [] }
}
