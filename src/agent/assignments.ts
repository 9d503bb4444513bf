/** Follows the tasks that the store assigns to one node. */
import type { Clock, Timer } from '../base/clock.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { StoreView } from '../store/view.ts'

interface AssignmentListener {
  onTask(task: Task): void
  onRemoved(taskId: string): void
  /** A snapshot has replaced the store's contents, so any task may have changed. */
  onRestored(): void
}

/** Returns a function that stops watching. */
export function watchAssignments(
  { store, clock }: { readonly store: StoreView; readonly clock: Clock },
  nodeId: string,
  listener: AssignmentListener,
): () => void {
  const changedIds = new Set<string>()
  let timer: Timer | undefined
  const deliver = (): void => {
    timer = undefined
    const ids = [...changedIds]
    changedIds.clear()
    for (const id of ids) {
      const task = store.get('tasks', id)
      if (task === undefined) listener.onRemoved(id)
      else listener.onTask(task)
    }
  }
  const unwatch = store.onCommit((commit) => {
    if (commit.type === 'restored') {
      listener.onRestored()
      return
    }
    for (const change of commit.changes) {
      if (change.table !== 'tasks') continue
      if ((change.after ?? change.before)?.nodeId === nodeId) changedIds.add(change.id)
    }
    // Defer the work: a replica that is catching up applies many entries in a row, and only a
    // task's last state is worth acting on.
    if (changedIds.size > 0) timer ??= clock.after(0, deliver)
  })
  return () => {
    unwatch()
    timer?.cancel()
  }
}
