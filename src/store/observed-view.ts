/**
 * The store as commands on this node should see it. Without a leader the replica is frozen, while
 * the node keeps starting, stopping and restarting its tasks. This view has their latest status,
 * and the local successors that the replica lacks.
 */
import type { Indexes, TableName, Tables } from './tables.ts'
import { compareTaskStates, isTerminal, tasks as taskTable, type Task } from './tables/tasks.ts'
import type { Commit, StoreView } from './view.ts'

const TASK_INDEXES: Readonly<Record<string, (task: Task) => unknown>> = taskTable.indexes

/** The agent, which knows the latest status of this node's tasks. */
interface TaskObserver {
  tasks(): readonly Task[]
  onChange(listener: () => void): () => void
}

/** @param store the replica itself, or a view of it that has the reports of other nodes */
export function observedView(replica: StoreView, own: TaskObserver, store = replica): StoreView {
  const merge = <T extends TableName>(
    table: T,
    stored: Tables[T][],
    matches: (task: Task) => boolean,
  ): Tables[T][] => {
    const corrections: { [Name in TableName]?: Tables[Name][] } =
      table === 'tasks' ? { tasks: unreportedTasks(replica, own.tasks()).filter(matches) } : {}
    const newer: Tables[T][] = corrections[table] ?? []
    if (newer.length === 0) return stored
    const byId = new Map([...stored, ...newer].map((object) => [object.id, object]))
    return [...byId.values()].toSorted((a, b) => (a.id < b.id ? -1 : 1))
  }
  return {
    get index() {
      return store.index
    },
    get: (table, id) => merge(table, [], (task) => task.id === id)[0] ?? store.get(table, id),
    list: (table) => merge(table, store.list(table), () => true),
    find: <T extends TableName>(table: T, index: keyof Indexes[T] & string, key: string) =>
      merge(table, store.find(table, index, key), (task) =>
        [TASK_INDEXES[index]?.(task)].flat().includes(key),
      ),
    findByIdPrefix: (table, prefix) =>
      merge(table, store.findByIdPrefix(table, prefix), ({ id }) => id.startsWith(prefix)),
    cluster: () => store.cluster(),
    audit: () => store.audit(),
    waitForIndex: (index, options) => store.waitForIndex(index, options),
    onCommit(listener: (commit: Commit) => void) {
      const subscriptions = new DisposableStack()
      subscriptions.defer(store.onCommit(listener))
      subscriptions.defer(own.onChange(() => listener({ type: 'restored', index: store.index })))
      return () => subscriptions.dispose()
    },
  }
}

/** Returns the tasks that are further along than the replica says, as it will record them. */
function unreportedTasks(store: StoreView, own: readonly Task[]): Task[] {
  const unstored = own.filter(({ id }) => store.get('tasks', id) === undefined)
  const successors = new Map(unstored.map((task) => [task.predecessor, task]))
  const withSuccessors = (task: Task): Task[] => {
    const next = successors.get(task.id)
    if (next === undefined) return [task]
    const meta = {
      ...task.meta,
      createdVersion: task.meta.createdVersion + 1,
      createdAt: task.status.timestamp,
      updatedAt: next.status.timestamp,
    }
    const successor = { ...next, meta, desiredState: task.desiredState }
    return [{ ...task, desiredState: 'shutdown' }, ...withSuccessors(successor)]
  }
  return own.flatMap(({ id, status }) => {
    const stored = store.get('tasks', id)
    if (stored === undefined || isTerminal(stored.status.state)) return []
    const isAhead = compareTaskStates(status.state, stored.status.state) > 0
    return isAhead ? withSuccessors({ ...stored, status }) : []
  })
}
