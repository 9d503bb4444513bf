/**
 * Reloads the configs of a running container (`Task.reload`): replaces its files, then sends the
 * service's reload signal to its process. On failure, the container is left as it is and the error
 * is reported.
 *
 * A program that has just started may have read the old files but not yet installed a handler, so
 * the signal is delayed until the program has a handler for it.
 */
import type { Clock } from '../base/clock.ts'
import { errorText } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { signalNumber } from '../formats/signals.ts'
import { truncateReportText } from '../store/report-limits.ts'
import type { Task, TaskReload, TaskState, TaskStatus } from '../store/tables/tasks.ts'
import { readTextFile } from '../base/json-file.ts'
import { replaceMemoryFiles, markNotified } from '../runtime/shared/memory-files.ts'
import type { InjectedFile } from '../runtime/executor.ts'
import { signalProcess } from '../host/process-identity.ts'
import { pause } from './status-reporter.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import { TaskFiles } from '../runtime/shared/task-files.ts'

/** How long after a program starts we wait for its handler before sending the signal anyway. */
const HANDLER_TIMEOUT_MS = 10_000
const POLL_MS = 100

export interface ReloadComponents {
  readonly clock: Clock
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
  { clock, files }: ReloadComponents,
  task: ReloadableTask,
  { reload, signal }: { readonly reload: TaskReload; readonly signal: AbortSignal },
): Promise<void> {
  const { directory, startedMs } = task
  const identity = await new TaskFiles(directory).readProcess()
  if (identity === undefined) return
  const { pid } = identity
  if (!(await replaceMemoryFiles(directory, { pid, files: files(task.record().task) }))) return
  const number = signalNumber(reload.signal)
  while (!(await handlesSignal(pid, number))) {
    if (clock.monotonicMs() - startedMs >= HANDLER_TIMEOUT_MS) break
    if (!(await pause(clock, POLL_MS, signal))) return
  }
  signalProcess(identity, number)
  await markNotified(directory)
}

/** Whether the process has a handler for the signal, or blocks it to receive it synchronously. */
async function handlesSignal(pid: number, number: number): Promise<boolean> {
  const text = (await readTextFile(`/proc/${pid}/status`)) ?? ''
  return [...text.matchAll(/^Sig(?:Cgt|Blk):\s*([\da-f]+)$/gm)].some(([, mask]) => {
    return ((BigInt(`0x${mask}`) >> BigInt(number - 1)) & 1n) === 1n
  })
}

function report(task: ReloadableTask, reload: TaskStatus['reload'] & object): Promise<void> {
  const { state, timestamp: _timestamp, reload: last, err, ...rest } = task.record().status
  const unrelatedError = err === undefined || err === last?.err ? {} : { err }
  return task.enter(state, { ...rest, ...unrelatedError, reload })
}
