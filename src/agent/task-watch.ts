/**
 * The time of a task in which its process lives: it is attended until it is ready and as long as it
 * has a health check, and it ends by itself, because it is to stop, or because it is unhealthy.
 *
 * An unhealthy one goes the way of one that is to stop: out of all balancers first (`quiesce.ts`),
 * then its stop signal, the grace period, SIGKILL. Nothing here depends on who watched before:
 * after a crash the same begins again, with what the record says of the task's health.
 * Source: moby `daemon/cluster/executor/container/controller.go`, in its behaviour.
 */
import { STOP_SIGNAL_DEFAULT } from '../formats/signals.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { TaskState, TaskStatus } from '../store/tables/tasks.ts'
import { attend } from './health/health-monitor.ts'
import type { AttendantParts } from './health/health-monitor.ts'
import { watchConfigReloads } from './config-reload.ts'
import type { ReloadComponents, ReloadedTask } from './config-reload.ts'
import type { Executor, TaskExit } from '../runtime/executor.ts'
import { quiesce } from './quiesce.ts'
import type { QuiesceParts } from './quiesce.ts'
import { stopGraceMs } from '../runtime/shared/stop-process.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'

/** What watching needs of the agent. */
export interface WatchParts
  extends Omit<AttendantParts, 'executor'>, QuiesceParts, ReloadComponents {
  readonly executor: Executor
  /** Aborts when the agent stops; containers go on. */
  readonly signal: AbortSignal
  /** Whether tasks go on when they are unhealthy. */
  readonly keepsIll?: boolean
}

/** A process as its executor has started or found it. */
export interface TaskProcess {
  readonly pid: number
  readonly ports?: TaskStatus['ports']
}

/** The task that is watched. */
interface WatchedTask extends ReloadedTask {
  readonly process: TaskProcess
  /** Aborts when the task is no longer wanted running. */
  readonly stopping: AbortSignal
}

/** Waits for the end of a task, or brings it about. @throws the reason of `parts.signal` */
export async function watchTask(parts: WatchParts, task: WatchedTask): Promise<TaskExit> {
  const { executor, signal } = parts
  const over = new AbortController()
  const unwell = new AbortController()
  const attending = attendTask(parts, task, over.signal)
  const attended = attending.then(
    (isWell) => (isWell ? undefined : unwell.abort()),
    () => unwell.abort(),
  )
  const reloaded = watchConfigReloads(parts, task, over.signal).catch((error: unknown) => {
    if (over.signal.aborted) return
    parts.log.error({ err: error, task: task.record().task.id }, 'a task gets no new configs')
  })
  const ends = AbortSignal.any([signal, task.stopping, unwell.signal])
  try {
    return await executor.wait(task.directory, { signal: ends })
  } catch (error) {
    signal.throwIfAborted()
    if (!ends.aborted) throw error
  } finally {
    over.abort()
    await Promise.all([attended, reloaded])
  }
  // What kept it from being attended, if anything did.
  await attending
  await quiesce(parts, () => task.record())
  await executor.stop(task.directory, stopOptions(task.record()))
  return executor.wait(task.directory, { signal })
}

/** Gives false when the task is unhealthy, and why in its record. */
async function attendTask(
  parts: WatchParts,
  task: WatchedTask,
  signal: AbortSignal,
): Promise<boolean> {
  const record = task.record()
  const { id } = record.task
  const { pid, ports } = task.process
  const found = { container: { id, pid }, ...withoutUndefined({ ports }) }
  const { readiness } = record
  if (readiness === undefined) {
    await task.enter('running', found)
    return true
  }
  const wasReady = isRunning(record.status) || isRunning(record.task.status)
  const { keepsIll = false } = parts
  const wasUnhealthy =
    !keepsIll && [record.status, record.task.status].some((one) => one.health === 'unhealthy')
  const enter = (state: TaskState) => (details: Partial<TaskStatus>) => {
    return task.enter(state, { ...found, ...details })
  }
  const attended = {
    id,
    directory: task.directory,
    startedMs: task.startedMs,
    pid,
    ports,
    readiness,
    wasReady,
    lastIllness: record.status.health === 'unhealthy' ? record.status.err : undefined,
    onWaiting: enter('starting'),
    onReady: enter('running'),
    onIll: keepsIll ? (err: string) => enter('running')({ health: 'unhealthy', err }) : undefined,
  }
  const illness = wasUnhealthy ? 'unhealthy container' : await attend(parts, attended, signal)
  if (illness === undefined) return true
  const state = wasReady || isRunning(task.record().status) ? 'running' : 'starting'
  await enter(state)({ health: 'unhealthy', err: illness })
  return false
}

function isRunning(status: TaskStatus): boolean {
  return status.state === 'running'
}

/** How a task is stopped when nobody says otherwise. */
export function stopOptions(record: TaskRecord): {
  readonly signalName: string
  readonly graceMs: number
} {
  const container = record.task.spec.ContainerSpec
  return {
    signalName: container.StopSignal ?? record.imageStopSignal ?? STOP_SIGNAL_DEFAULT,
    graceMs: stopGraceMs(container),
  }
}
