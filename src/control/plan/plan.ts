/**
 * A plan holds the changes of one control plane pass. Planners read through it and see the
 * decisions of earlier planners in the same pass, so a new service's tasks are created and assigned
 * in one pass and one transaction. A plan never modifies the store: `actions()` returns the actions
 * to propose.
 */
import { newIdentifier } from '../../base/identifiers.ts'
import type { Random } from '../../base/random.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { Meta } from '../../store/table-definition.ts'
import {
  TABLES,
  tableNames,
  type AnyObject,
  type TableName,
  type Tables,
} from '../../store/tables.ts'
import {
  compareTaskStates,
  type Task,
  type TaskState,
  type TaskStatus,
} from '../../store/tables/tasks.ts'
import { Overlay } from '../../store/transactions/overlay.ts'
import { TRANSACTION_ACTIONS_MAX, type Action } from '../../store/transactions/transaction.ts'
import type { Change, StoreView } from '../../store/view.ts'
import { PLAN_BYTES_MAX, toDraft, sizeProblem, estimateBytes } from '../model/entry-size.ts'
import { Allocations } from './allocations.ts'
import { Indexes } from './indexes.ts'
import { SlotIndex, slotKeyOf, type SlotKey } from '../model/slot-index.ts'
import { isPending, isUnassigned } from '../model/task-state.ts'
import { Observations } from './observations.ts'
import type { Timer } from './worklist.ts'

/** Upper bound on the size of an action that only sets a desired state or removes an object. */
const SMALL_ACTION_BYTES = 128

/** The inputs of a pass other than the store. */
interface PlanContext {
  /** Monotonic time. */
  readonly nowMs: number
  /** Wall-clock time in RFC 3339 format, for display only. */
  readonly at: string
  readonly random: Random
  /** By default, as many actions as fit in a transaction. */
  readonly actionsMax?: number
  readonly leases?: LeaseDeadlines | undefined
  /** Whether the leader can reach the node right now. */
  readonly hasContact?: (nodeId: string) => boolean
  /** Only the leader has these. */
  readonly observations?: Observations
}

/** The leases that nodes may be holding (`leases/lease-granter.ts`). */
export interface LeaseDeadlines {
  /** Returns the time until which the task may be running under a lease, or 0 if it has none. */
  heldUntilMs(task: Task): number
}

/** Decrypts the sealed parts of a task's spec, if this node has the key. */
export interface TaskDecryptor {
  decryptTask(task: Task): Task
}

/** An object that a planner is still building. */
export type Writable<T> = { -readonly [K in keyof T]: T[K] }

/** Creation version of objects that are not stored yet, so that they sort after all stored ones. */
const NOT_STORED = Number.MAX_SAFE_INTEGER

/** Pending changes layered over a store. */
export class Plan {
  readonly store: StoreView
  readonly context: PlanContext
  /** Empty unless this is the leader's plan. */
  readonly observations: Observations
  /** The indexes of the store, without this plan's changes. */
  readonly indexes: Indexes
  /** The allocations, with this plan's changes. */
  readonly allocations: Allocations
  /** IDs of the services for which this plan has created tasks. */
  readonly servicesWithNewTasks = new Set<string>()
  /** IDs of the services to plan again after the next change of any node, or of any node's load. */
  readonly watchers = { nodes: new Set<string>(), load: new Set<string>() }
  /** The names of the rules that have decided a slot in this plan. */
  readonly rules = new Set<string>()
  /** Service, node or network ID → why it, or one of its objects, can never be stored. */
  readonly unstorable = new Map<string, string>()
  readonly timers: Timer[] = []
  readonly #decryptor: TaskDecryptor | undefined
  readonly #overlay: Overlay
  readonly #slots: SlotIndex
  /** The changes that `#slots` does not have yet. Most are never read in the same pass. */
  #unindexed: { readonly before: Task | undefined; readonly after: Task | undefined }[] = []
  #changes = 0
  #bytes = 0
  #overflows = 0
  /** Message → the last status built with it. */
  readonly #statuses = new Map<string, TaskStatus>()

  /** Building `indexes` reads the whole store, so the leader passes those that it maintains. */
  constructor(
    store: StoreView,
    context: PlanContext,
    decryptor?: TaskDecryptor,
    indexes = new Indexes(store),
  ) {
    this.indexes = indexes
    this.#overlay = new Overlay(store)
    this.#slots = new SlotIndex(indexes.slots)
    this.allocations = new Allocations(indexes.allocations)
    this.#decryptor = decryptor
    this.store = store
    this.context = context
    this.observations = context.observations ?? new Observations(context.nowMs)
  }

  /** The slots, with this plan's changes. Read it again after each write. */
  get slots(): SlotIndex {
    if (this.#unindexed.length === 0) return this.#slots
    for (const { before, after } of this.#unindexed) this.#slots.update(before, after)
    this.#unindexed = []
    return this.#slots
  }

  /** Whether some work did not fit, in which case another pass must follow this one. */
  get truncated(): boolean {
    return this.#overflows > 0
  }

  /** Number of changes that did not fit. */
  get overflows(): number {
    return this.#overflows
  }

  /** Runs `step` and returns whether all of its changes fitted. */
  fitsAll(step: () => unknown): boolean {
    const before = this.#overflows
    step()
    return this.#overflows === before
  }

  hasChanged(table: TableName): boolean {
    return this.#overlay.of(table).size > 0
  }

  /** Returns the IDs of the objects that this plan has written or removed. */
  changedIds(table: TableName): Iterable<string> {
    return this.#overlay.of(table).keys()
  }

  get<T extends TableName>(table: T, id: string): Tables[T] | undefined {
    return this.#overlay.get(table, id)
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

  /** Returns the task with its volume options decrypted. The result must never be written back. */
  decrypted(task: Task): Task {
    return task.spec.ContainerSpec.SealedOptions === undefined ? task : this.fullyDecrypted(task)
  }

  /** Like `decrypted`, but also decrypts the environment of a task without volume options. */
  fullyDecrypted(task: Task): Task {
    return this.#decryptor?.decryptTask(task) ?? task
  }

  /** Returns the service's tasks that are waiting for a node, in slot order. */
  pendingTasks(serviceId: string): Task[] {
    const stored = this.indexes.pendingTasks.members(serviceId).toArray()
    return this.#merge(
      'tasks',
      stored,
      (task) => task.serviceId === serviceId && isPending(task),
    ).toSorted((a, b) => a.slot - b.slot)
  }

  /**
   * Whether `changes` more desired-state changes or removals fit. If not, the plan is marked
   * truncated.
   */
  hasCapacity(changes = 1): boolean {
    return this.#fits(changes, changes * SMALL_ACTION_BYTES)
  }

  /**
   * Whether the objects fit, along with `changes` desired-state changes or removals. If no
   * transaction could hold them, the plan is not marked as truncated, so they block nothing else.
   */
  hasCapacityFor(objects: readonly AnyObject[], changes = 0): boolean {
    let bytes = changes * SMALL_ACTION_BYTES
    for (const object of objects) bytes += estimateBytes(object)
    return this.#isStorable(objects[0], bytes) && this.#fits(objects.length + changes, bytes)
  }

  /** Plans the service, and optionally one slot, again at `atMs`, even if nothing is committed. */
  requeueAt(serviceId: string, atMs: number, key?: SlotKey): void {
    this.timers.push({ serviceId, slotKey: key, atMs })
  }

  /** Plans the task's slot again at `atMs`, even if nothing is committed. */
  requeueSlotAt(task: Task, atMs: number): void {
    this.timers.push({ serviceId: task.serviceId, slotKey: slotKeyOf(task), atMs })
  }

  /** Plans the service as a whole again after the next change of any node. */
  requeueOnNodeChange(serviceId: string): void {
    this.watchers.nodes.add(serviceId)
  }

  /** Plans the service as a whole again once any task is placed or releases its resources. */
  requeueOnLoadChange(serviceId: string): void {
    this.watchers.load.add(serviceId)
  }

  newId(): string {
    return newIdentifier(this.context.random)
  }

  /** Builds a task status with this plan's timestamp. */
  status(state: TaskState, message: string, err?: string): TaskStatus {
    // Tasks that share a status object are smaller in a log entry and in memory.
    const last = this.#statuses.get(message)
    if (last?.state === state && last.err === err) return last
    const status = { state, timestamp: this.context.at, message, ...withoutUndefined({ err }) }
    this.#statuses.set(message, status)
    return status
  }

  /**
   * Builds the status with which the leader ends an assigned task. It keeps the container's ID,
   * which is the only evidence that the task may have written to its volumes.
   */
  finalStatus(task: Task, state: 'rejected' | 'orphaned', message: string): TaskStatus {
    const status = this.status(state, message, state === 'rejected' ? message : undefined)
    const { container, volumes } = task.status
    if (container === undefined) return status
    return { ...status, container: { ...container, pid: 0 }, ...withoutUndefined({ volumes }) }
  }

  /**
   * Creates `first`, for which there must be capacity, and then `others` for as long as they fit.
   * Those must be unassigned, and have the same size as the first.
   */
  createTasks(first: Task, others: readonly Task[]): void {
    this.put('tasks', first)
    this.servicesWithNewTasks.add(first.serviceId)
    const { bytes } = this.#overlay.open('tasks', first.id)
    for (const task of others) {
      if (!this.#fits(1, bytes)) return
      const write = this.#overlay.open('tasks', task.id)
      write.object = task
      write.bytes = bytes
      this.#changes += 1
      this.#bytes += bytes
      this.#unindexed.push({ before: undefined, after: task })
    }
  }

  /** Metadata for an object that is not in the store yet. */
  newMeta(): Meta {
    const { at } = this.context
    return { version: 0, createdVersion: NOT_STORED, createdAt: at, updatedAt: at }
  }

  /** Writes `object` if it fits, and returns whether it did. */
  maybePut<T extends TableName>(table: T, object: Tables[T]): boolean {
    const bytes = estimateBytes(object)
    if (!this.#isStorable(object, bytes)) return false
    const write = this.#overlay.of(table).get(object.id)
    if (!this.#fits(Number(write === undefined), bytes - (write?.bytes ?? 0))) return false
    this.#put(table, object.id, object, bytes)
    return true
  }

  /** Writes an object for which there is capacity. */
  put<T extends TableName>(table: T, object: Tables[T]): void {
    this.#put(table, object.id, object, estimateBytes(object))
  }

  remove(table: TableName, id: string): void {
    this.#put(table, id, undefined, SMALL_ACTION_BYTES)
  }

  /**
   * Advances the desired state, never backwards. Stopping an unassigned task deletes it
   * immediately.
   */
  setDesiredState(task: Task, desiredState: TaskState): void {
    const current = this.get('tasks', task.id)
    if (current === undefined) return
    if (compareTaskStates(desiredState, 'running') > 0 && isUnassigned(current)) {
      this.remove('tasks', task.id)
      return
    }
    if (compareTaskStates(desiredState, current.desiredState) <= 0) return
    const bytes = this.#overlay.of('tasks').get(task.id)?.bytes ?? SMALL_ACTION_BYTES
    this.#put('tasks', task.id, { ...current, desiredState }, bytes)
  }

  /**
   * Returns the actions to propose. Desired-state changes and reloads apply regardless of the
   * object's version. Other updates require the version that was read.
   */
  actions(): Action[] {
    const actions: Action[] = []
    for (const table of this.#overlay.written(tableNames(TABLES))) {
      this.#overlay.of(table).forEach(({ stored, object }) => {
        if (object !== undefined) actions.push(writeAction(table, object, stored))
        else if (stored !== undefined) actions.push({ type: 'remove', table, id: stored.id })
      })
    }
    return actions
  }

  /** Records the reason if no transaction could hold that many bytes. */
  #isStorable(object: AnyObject | undefined, bytes: number): boolean {
    const problem = sizeProblem(bytes)
    if (problem === undefined || object === undefined) return true
    this.unstorable.set('serviceId' in object ? object.serviceId : object.id, problem)
    return false
  }

  #fits(changes: number, bytes: number): boolean {
    // A decision cannot be split, so the first one may exceed the limit of a pass.
    const { actionsMax = TRANSACTION_ACTIONS_MAX } = this.#changes === 0 ? {} : this.context
    const fits = this.#changes + changes <= actionsMax && this.#bytes + bytes <= PLAN_BYTES_MAX
    if (!fits) this.#overflows += 1
    return fits
  }

  #put<T extends TableName>(
    table: T,
    id: string,
    object: Tables[T] | undefined,
    bytes: number,
  ): void {
    const write = this.#overlay.open(table, id)
    // The table's name determines the type of the objects.
    this.#index({ table, id, before: write.object, after: object } as Change, write.stored)
    if (write.bytes === 0) this.#changes += 1
    this.#bytes += bytes - write.bytes
    write.bytes = bytes
    write.object = object
  }

  #index({ table, before, after }: Change, stored: Tables[TableName] | undefined): void {
    if (table === 'tasks') {
      this.#unindexed.push({ before, after })
      this.allocations.updateTask(before, after, stored as Task | undefined)
    } else if (table === 'services') this.allocations.updateService(before, after)
    else if (table === 'nodes' && after !== undefined) this.allocations.updateNode(after)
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
      const write = overlay.get(object.id)
      const current = write === undefined ? object : write.object
      if (current !== undefined && belongs(current)) merged.push(current)
    }
    overlay.forEach(({ stored: before, object }) => {
      if (object === undefined || !belongs(object)) return
      if (before === undefined || !belongs(before)) merged.push(object)
    })
    return merged
  }
}

function writeAction(table: TableName, object: AnyObject, stored: AnyObject | undefined): Action {
  // A table's draft always matches one member of the union.
  if (stored === undefined) return { type: 'create', table, object: toDraft(object) } as Action
  const { version } = stored.meta
  return (
    toUnversionedAction(object, stored) ??
    ({ type: 'update', table, object: toDraft(object), version } as Action)
  )
}

/** The fields that `reloadTask` writes. */
const RELOAD_FIELDS: ReadonlySet<string> = new Set(['spec', 'specVersion', 'reload'])

/**
 * Returns an action that needs no version check, if only a task's desired state or configs changed.
 */
function toUnversionedAction(
  object: Tables[TableName],
  stored: Tables[TableName],
): Action | undefined {
  if (!('desiredState' in object) || !('desiredState' in stored)) return undefined
  const changed = Object.keys({ ...stored, ...object }).filter(
    (name) => Reflect.get(object, name) !== Reflect.get(stored, name),
  )
  const { id, desiredState, reload, spec } = object
  if (changed.length === 1 && changed[0] === 'desiredState') {
    return { type: 'desireTask', id, desiredState }
  }
  if (reload === undefined || !changed.every((name) => RELOAD_FIELDS.has(name))) return undefined
  return { type: 'reloadTask', id, reload, configs: spec.ContainerSpec.Configs ?? [] }
}
