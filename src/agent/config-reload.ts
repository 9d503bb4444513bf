/**
 * Other configs for a container that runs (`Task.reload`): its files change, then its process gets
 * the service's signal. What cannot be done leaves the container as it is, and is reported.
 *
 * A program that has just started may have read the old files and not be ready for the signal yet,
 * so that waits until the program handles it.
 */
import type { Clock } from '../base/clock.ts'
import { errorText } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { signalNumber } from '../formats/signals.ts'
import { reportText } from '../store/report-limits.ts'
import type { Task, TaskReload, TaskState, TaskStatus } from '../store/tables/tasks.ts'
import { readTextFile } from '../base/json-file.ts'
import { replaceMemoryFiles, markNotified } from '../runtime/shared/memory-files.ts'
import type { InjectedFile } from '../runtime/executor.ts'
import { signalProcess } from '../host/process-identity.ts'
import { pause } from './status-reporter.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import { TaskFiles } from '../runtime/shared/task-files.ts'

/** Longest wait for a program to handle the signal, from its start; then it gets it anyway. */
const HANDLER_WAIT_MS_MAX = 10_000
const LOOK_MS = 100

/** What reloading needs of the agent. */
export interface ReloadParts {
  readonly clock: Clock
  readonly log: Logger
  /** The task's files as they are to be. @throws INVALID_ARGUMENT, UNAVAILABLE */
  readonly files: (task: Task) => readonly InjectedFile[]
}

/** A task whose process lives. */
export interface ReloadedTask {
  readonly directory: string
  /** When its process started, by the monotonic clock; of an adopted one: when it was found. */
  readonly startedMs: number
  /** As it is now. */
  record(): TaskRecord
  /** Something new is known of it. */
  enter(state: TaskState, details: Partial<TaskStatus>): Promise<void>
  /** Resolves when the store has another `reload` than `known`. @throws the signal's reason */
  untilReload(known: TaskReload | undefined, signal: AbortSignal): Promise<void>
}

/** Does what the task's `reload` asks, each time that it changes. @throws the signal's reason */
export async function keepConfigs(
  parts: ReloadParts,
  task: ReloadedTask,
  signal: AbortSignal,
): Promise<void> {
  for (;;) {
    const { reload } = task.record().task
    if (reload !== undefined) {
      const fault = await maybeReload(parts, task, { reload, signal })
      signal.throwIfAborted()
      await report(task, { specVersion: reload.specVersion, ...fault })
    }
    await task.untilReload(reload, signal)
  }
}

async function maybeReload(
  parts: ReloadParts,
  task: ReloadedTask,
  about: { readonly reload: TaskReload; readonly signal: AbortSignal },
): Promise<{ readonly err?: string }> {
  const record = task.record().task
  try {
    await reloadFiles(parts, task, about)
    return {}
  } catch (error) {
    about.signal.throwIfAborted()
    parts.log.warn({ err: error, task: record.id }, 'a container could not get its new configs')
    return { err: reportText(`it has its former configs: ${errorText(error)}`) }
  }
}

async function reloadFiles(
  { clock, files }: ReloadParts,
  task: ReloadedTask,
  { reload, signal }: { readonly reload: TaskReload; readonly signal: AbortSignal },
): Promise<void> {
  const { directory, startedMs } = task
  const mark = await new TaskFiles(directory).readProcess()
  if (mark === undefined) return
  const { pid } = mark
  if (!(await replaceMemoryFiles(directory, { pid, files: files(task.record().task) }))) return
  const number = signalNumber(reload.signal)
  while (!(await isHandled(pid, number))) {
    if (clock.monotonicMs() - startedMs >= HANDLER_WAIT_MS_MAX) break
    if (!(await pause(clock, LOOK_MS, signal))) return
  }
  signalProcess(mark, number)
  await markNotified(directory)
}

/** Whether the process has a handler for the signal, or holds it back to take it itself. */
async function isHandled(pid: number, number: number): Promise<boolean> {
  const text = (await readTextFile(`/proc/${pid}/status`)) ?? ''
  return [...text.matchAll(/^Sig(?:Cgt|Blk):\s*([\da-f]+)$/gm)].some(([, mask]) => {
    return ((BigInt(`0x${mask}`) >> BigInt(number - 1)) & 1n) === 1n
  })
}

function report(task: ReloadedTask, reload: TaskStatus['reload'] & object): Promise<void> {
  const { state, timestamp: _timestamp, reload: last, err, ...rest } = task.record().status
  const other = err === undefined || err === last?.err ? {} : { err }
  return task.enter(state, { ...rest, ...other, reload })
}
