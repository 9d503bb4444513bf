/**
 * A read-only view of the store in which tasks have the states that their nodes have reported
 * (`task-report.ts`). A report reaches listeners as a commit, so the balancers and DNS need not
 * distinguish the two. The replica itself is never changed.
 *
 * A report outlasts the link to its sender, because containers keep running while their daemon
 * restarts. Balancers and DNS avoid unreachable nodes anyway.
 */
import type { Indexes, TableName, Tables } from '../../store/tables.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { slotKey, tasks as taskTable, type Task } from '../../store/tables/tasks.ts'
import type { Change, Commit, StoreView } from '../../store/view.ts'
import { isSameTask } from '../own-tasks.ts'
import { asWaitingStandby, correctedTasks, type TaskReport } from './task-report.ts'
import { confirmsPrimary, type Pair } from '../../store/specs/standby.ts'
import { hasStarted } from '../dns/service-names.ts'

const TASK_INDEXES: Readonly<Record<string, (task: Task) => unknown>> = taskTable.indexes

export class LiveView implements StoreView, Disposable {
  readonly #store: StoreView
  readonly #isReachable: (nodeId: string) => boolean
  readonly #reports = new Map<string, TaskReport>()
  /** The tasks that differ from the replica, by ID. */
  readonly #tasks = new Map<string, Task>()
  /** Nodes that are down according to the replica, but whose tasks are known to be running. */
  readonly #nodes = new Map<string, Node>()
  readonly #corrections: { readonly [T in TableName]?: ReadonlyMap<string, Tables[T]> } = {
    tasks: this.#tasks,
    nodes: this.#nodes,
  }
  readonly #listeners = new Set<(commit: Commit) => void>()
  readonly #unsubscribe: () => void
  #takenOver: readonly Pair[] = []

  constructor(store: StoreView, isReachable: (nodeId: string) => boolean) {
    this.#store = store
    this.#isReachable = isReachable
    this.#correctAll()
    this.#unsubscribe = store.onCommit((commit) => this.#onStoreCommit(commit))
  }

  /** Replaces a node's report. */
  setReport(nodeId: string, report: TaskReport): void {
    this.#reports.set(nodeId, report)
    this.refresh(nodeId)
  }

  /**
   * Sets the pairs whose recorded primary this node has replaced. That node may become reachable
   * before it has stopped its task, and must not get any more writes.
   */
  setTakenOver(pairs: readonly Pair[]): void {
    const affected = [...this.#takenOver, ...pairs].map(({ primaryNodeId }) => primaryNodeId)
    this.#takenOver = pairs
    for (const nodeId of new Set(affected)) this.refresh(nodeId)
  }

  hasReport(nodeId: string): boolean {
    return this.#reports.has(nodeId)
  }

  /** Whether a report from the node matters even if its tasks match the replica. */
  needsReport(nodeId: string): boolean {
    return this.hasReport(nodeId) || this.#isStoredAsDown(nodeId)
  }

  /** Call this when a node's reachability has changed. */
  refresh(nodeId: string): void {
    const changes = this.#correct(nodeId)
    if (changes.length > 0) this.#emit({ type: 'changes', index: this.index, changes })
  }

  get index(): number {
    return this.#store.index
  }

  get<T extends TableName>(table: T, id: string): Tables[T] | undefined {
    return this.#corrections[table]?.get(id) ?? this.#store.get(table, id)
  }

  list<T extends TableName>(table: T): Tables[T][] {
    return this.#merge(table, this.#store.list(table), () => true)
  }

  find<T extends TableName, I extends keyof Indexes[T] & string>(
    table: T,
    index: I,
    key: string,
  ): Tables[T][] {
    const stored = this.#store.find(table, index, key)
    return this.#merge(table, stored, (task) => TASK_INDEXES[index]?.(task) === key)
  }

  findByIdPrefix<T extends TableName>(table: T, prefix: string): Tables[T][] {
    const stored = this.#store.findByIdPrefix(table, prefix)
    return this.#merge(table, stored, ({ id }) => id.startsWith(prefix))
  }

  readonly cluster: StoreView['cluster'] = () => this.#store.cluster()
  readonly audit: StoreView['audit'] = () => this.#store.audit()
  readonly waitForIndex: StoreView['waitForIndex'] = (index, options) =>
    this.#store.waitForIndex(index, options)

  onCommit(listener: (commit: Commit) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  [Symbol.dispose](): void {
    this.#unsubscribe()
  }

  /** Corrects the result of a query, and adds the matching tasks that the replica lacks. */
  #merge<T extends TableName>(
    table: T,
    stored: Tables[T][],
    matches: (task: Task) => boolean,
  ): Tables[T][] {
    if ((this.#corrections[table]?.size ?? 0) === 0) return stored
    const added = table === 'tasks' ? this.#tasks.values().filter(matches) : []
    const ids = new Set([...stored, ...added].map(({ id }) => id))
    return [...ids].toSorted().flatMap((id) => this.get(table, id) ?? [])
  }

  #onStoreCommit(commit: Commit): void {
    if (commit.type === 'restored') {
      this.#correctAll()
      return this.#emit(commit)
    }
    const affected = new Set<string>()
    for (const change of commit.changes) {
      const id = affectedNode(change)
      if (id !== undefined && (this.hasReport(id) || affectsStandby(change))) affected.add(id)
      for (const each of this.#confirmableNodes(change)) affected.add(each)
    }
    for (const [id, report] of this.#reports) if (this.#isRedundant(id, report)) affected.add(id)
    const corrections = [...affected].flatMap((id) => this.#correct(id))
    this.#emit({ ...commit, changes: [...commit.changes, ...corrections] })
  }

  /** Returns the nodes for which {@link #isConfirmed} may have changed. */
  #confirmableNodes({ table, id, before, after }: Change): string[] {
    if (table === 'tasks')
      return [before, after].flatMap((task) => task?.standby?.partnerNodeId ?? [])
    if (table !== 'nodes' || ![before, after].some((node) => node?.status.state === 'down'))
      return []
    const standbys = this.#store.find('tasks', 'nodeId', id)
    return [id, ...standbys.flatMap(({ standby }) => standby?.partnerNodeId ?? [])]
  }

  /** Whether a standby has found that the node has lost only its daemon. */
  #isConfirmed(nodeId: string): boolean {
    const store = this.#store
    return store
      .find('tasks', 'nodeId', nodeId)
      .flatMap((task) => (task.status.pair ? store.find('tasks', 'slot', slotKey(task)) : []))
      .some((task) => {
        const isPartner = task.standby?.partnerNodeId === nodeId
        return isPartner && confirmsPrimary(task) && !this.#isStoredAsDown(task.nodeId)
      })
  }

  #correctAll(): void {
    this.#tasks.clear()
    const nodeIds = this.#store.list('nodes').map(({ id }) => id)
    for (const id of new Set([...nodeIds, ...this.#reports.keys()])) this.#correct(id)
  }

  #isRedundant(nodeId: string, { isStored, index }: TaskReport): boolean {
    return isStored && index <= this.index && !this.#isStoredAsDown(nodeId)
  }

  #isStoredAsDown(nodeId: string): boolean {
    return this.#store.get('nodes', nodeId)?.status.state === 'down'
  }

  /** Applies a node's report to the current replica, and returns the changes to this view. */
  #correct(nodeId: string): Change[] {
    const report = this.#reports.get(nodeId)
    const isMember = this.#store.get('nodes', nodeId) !== undefined
    const isCurrent = report !== undefined && isMember && !this.#isRedundant(nodeId, report)
    if (!isCurrent) this.#reports.delete(nodeId)
    const stored = this.#store.find('tasks', 'nodeId', nodeId)
    const waiting = stored.flatMap((task) => asWaitingStandby(task) ?? [])
    const reported = isCurrent ? correctedTasks(this.#store, nodeId, report).values() : []
    const tasks = new Map([...waiting, ...reported].map((task) => [task.id, task]))
    const lostSlots = this.#takenOver.filter((pair) => pair.primaryNodeId === nodeId).map(slotKey)
    for (const task of lostSlots.length === 0 ? [] : [...stored, ...tasks.values()]) {
      if (lostSlots.includes(slotKey(task)) && hasStarted(task))
        tasks.set(task.id, { ...task, status: { ...task.status, state: 'ready' } })
    }
    return [...this.#replaceTasks(nodeId, tasks), ...this.#correctNode(nodeId)]
  }

  #replaceTasks(nodeId: string, tasks: ReadonlyMap<string, Task>): Change[] {
    const previous = this.#tasks.values().filter((task) => task.nodeId === nodeId)
    return [...new Set([...previous.map(({ id }) => id), ...tasks.keys()])].flatMap((id) => {
      const before = this.get('tasks', id)
      const task = tasks.get(id)
      if (task === undefined) this.#tasks.delete(id)
      else this.#tasks.set(id, task)
      const after = this.get('tasks', id)
      if (isSameTask(before, after)) return []
      return [{ table: 'tasks', id, ...(before && { before }), ...(after && { after }) }]
    })
  }

  #correctNode(id: string): Change[] {
    const before = this.get('nodes', id)
    const stored = this.#store.get('nodes', id)
    const isReporting = (): boolean => this.hasReport(id) && this.#isReachable(id)
    if (stored?.status.state === 'down' && (isReporting() || this.#isConfirmed(id)))
      this.#nodes.set(id, { ...stored, status: { ...stored.status, state: 'ready' } })
    else this.#nodes.delete(id)
    const after = this.get('nodes', id)
    if (before === after) return []
    return [{ table: 'nodes', id, ...(before && { before }), ...(after && { after }) }]
  }

  #emit(commit: Commit): void {
    for (const listener of this.#listeners) listener(commit)
  }
}

function affectsStandby({ table, before, after }: Change): boolean {
  return table === 'tasks' && (before?.standby ?? after?.standby) !== undefined
}

/** Returns the ID of the node whose record or task has changed. */
export function affectedNode(change: Change): string | undefined {
  if (change.table === 'tasks') return (change.after ?? change.before)?.nodeId
  return change.table === 'nodes' ? change.id : undefined
}
