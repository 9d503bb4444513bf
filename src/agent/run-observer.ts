import type { TaskExit } from '../runtime/executor.ts'
import type { Task } from '../store/tables/tasks.ts'

/** Is notified of what a task runner does to its container. The source of `docker events`. */
export interface RunObserver {
  /** The process has started, as opposed to being adopted. `task` has its templates expanded. */
  onStart(task: Task): void
  /** A health check is starting. The returned function takes its exit code. */
  readonly onCheck: (argv: readonly string[]) => (exitCode: number | undefined) => void
  onHealthChange(health: string): void
  /** The kernel has killed one of the processes for lack of memory. Called at most once per run. */
  readonly onOutOfMemory: () => void
  /** A signal was sent in order to stop the process, which may have ended a pause. */
  readonly onStopSignal: (signal: number, wasResumed: boolean) => void
  /** The process has exited, and the task has its final status. */
  onExit?(exit: TaskExit, ranMs: number | undefined): void
  /** The networks and the named volumes have been released. */
  onRelease?(volumes: readonly string[]): void
  /** The container's files have been deleted. */
  onRemove?(): void
}
