/**
 * Reloads the configs of a running container (`Task.reload`): replaces its files, then sends the
 * service's reload signal to its process. On failure, the container is left as it is and the error
 * is reported.
 */
import { errorText } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { signalNumber } from '../formats/signals.ts'
import { truncateReportText } from '../store/report-limits.ts'
import type { Task, TaskReload, TaskState, TaskStatus } from '../store/tables/tasks.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import type { InjectedFile } from '../runtime/executor.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'

/** How long after a program starts we wait for its handler before sending the signal anyway. */
const HANDLER_TIMEOUT_MS = 10_000

export interface ReloadComponents {
  readonly runtimes: Runtimes
  readonly log: Logger
  /**
   * Returns the task's desired files.
   * @throws INVALID_ARGUMENT, UNAVAILABLE
   */
  readonly files: (task: Task) => readonly InjectedFile[]
}

/** A task whose process is running. */
export interface ReloadableTask {
  readonly directory: string
  /** Monotonic time at which the process started or, for an adopted task, was adopted. */
  readonly startedMs: number
  /** Returns the task's current record. */
  record(): TaskRecord
  /** Records a new status for the task. */
  enter(state: TaskState, details: Partial<TaskStatus>): Promise<void>
  /**
   * Resolves when the task's `reload` in the store differs from `known`.
   * @throws the signal's reason
   */
  untilReloadRequested(known: TaskReload | undefined, signal: AbortSignal): Promise<void>
}

/**
 * Applies the task's `reload` request every time it changes.
 * @throws the signal's reason
 */
export async function watchConfigReloads(
  components: ReloadComponents,
  task: ReloadableTask,
  signal: AbortSignal,
): Promise<void> {
  for (;;) {
    const { reload } = task.record().task
    if (reload !== undefined) {
      const failure = await tryReload(components, task, { reload, signal })
      signal.throwIfAborted()
      await report(task, { specVersion: reload.specVersion, ...failure })
    }
    await task.untilReloadRequested(reload, signal)
  }
}

async function tryReload(
  components: ReloadComponents,
  task: ReloadableTask,
  request: { readonly reload: TaskReload; readonly signal: AbortSignal },
): Promise<{ readonly err?: string }> {
  const record = task.record().task
  try {
    await reloadFiles(components, task, request)
    return {}
  } catch (error) {
    request.signal.throwIfAborted()
    components.log.warn(
      { err: error, task: record.id },
      'could not reload the configs of a container',
    )
    return {
      err: truncateReportText(`the container still has its previous configs: ${errorText(error)}`),
    }
  }
}

async function reloadFiles(
  { runtimes, files }: ReloadComponents,
  task: ReloadableTask,
  { reload, signal }: { readonly reload: TaskReload; readonly signal: AbortSignal },
): Promise<void> {
  const { directory, startedMs } = task
  const capability = await runtimes.require(directory, 'reload')
  await capability.reload(directory, {
    files: files(task.record().task),
    signalNumber: signalNumber(reload.signal),
    handlerDeadlineMs: startedMs + HANDLER_TIMEOUT_MS,
    signal,
  })
}

function report(task: ReloadableTask, reload: TaskStatus['reload'] & object): Promise<void> {
  const { state, timestamp: _timestamp, reload: last, err, ...rest } = task.record().status
  const unrelatedError = err === undefined || err === last?.err ? {} : { err }
  return task.enter(state, { ...rest, ...unrelatedError, reload })
}
