/**
 * Watches a task while its process is alive. The task is monitored until it is ready, and for its
 * whole life if it has a health check. Watching ends when the task exits, is asked to stop or
 * becomes unhealthy.
 *
 * An unhealthy task is stopped like any other: it is first removed from all balancers
 * (`quiesce.ts`), then gets its stop signal, the grace period and SIGKILL. No state is carried over
 * from an earlier watcher: after a crash, watching starts again from the health in the task's
 * record. Follows the behaviour of moby's `daemon/cluster/executor/container/controller.go`.
 */
import { STOP_SIGNAL_DEFAULT } from '../formats/signals.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { TaskState, TaskStatus } from '../store/tables/tasks.ts'
import { monitorTask, type MonitorComponents } from './health/health-monitor.ts'
import type { TimedStart } from './health/start-time.ts'
import { watchTargetPorts } from './health/target-ports.ts'
import { watchConfigReloads, type ReloadComponents, type ReloadableTask } from './config-reload.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import type { TaskExit } from '../runtime/executor.ts'
import type { HealthCheck } from '../runtime/health/health-check.ts'
import { quiesce, type QuiesceComponents } from './quiesce.ts'
import type { RunObserver } from './run-observer.ts'
import { stopGraceMs } from '../runtime/shared/stop-process.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'

export interface WatchComponents extends MonitorComponents, QuiesceComponents, ReloadComponents {
  readonly runtimes: Runtimes
  /** Aborts when the agent stops. Containers keep running. */
  readonly signal: AbortSignal
  /** Whether unhealthy tasks keep running. */
  readonly keepsUnhealthy?: boolean
  /** Omit this for standalone containers. */
  readonly planStart?: (record: TaskRecord, check: HealthCheck) => TimedStart | undefined
}

const UNTIMED_START: TimedStart = { waiting: {}, succeeded: () => ({}), failed: () => ({}) }

/** A process that an executor has started or adopted. */
export interface TaskProcess {
  readonly pid: number
  readonly ports?: TaskStatus['ports']
}

interface WatchedTask extends ReloadableTask {
  readonly process: TaskProcess
  readonly observer: RunObserver | undefined
  /** Aborts when the task should no longer be running. */
  readonly stopping: AbortSignal
}

/**
 * Waits for a task to exit, stopping it if necessary.
 * @throws the reason of `components.signal`
 */
export async function watchTask(components: WatchComponents, task: WatchedTask): Promise<TaskExit> {
  const { runtimes, signal } = components
  const done = new AbortController()
  const unhealthy = new AbortController()
  const ready = Promise.withResolvers<void>()
  const monitoring = monitorHealth(components, { ...task, onReady: ready.resolve }, done.signal)
  const portsWatched = ready.promise.then(() => watchPorts(components, task, done.signal))
  const monitored = monitoring.then(
    (isHealthy) => (isHealthy ? undefined : unhealthy.abort()),
    () => unhealthy.abort(),
  )
  const reloaded = watchConfigReloads(components, task, done.signal).catch((error: unknown) => {
    if (done.signal.aborted) return
    components.log.error(
      { err: error, task: task.record().task.id },
      'stopped reloading the configs of a task',
    )
  })
  const interruptSignal = AbortSignal.any([signal, task.stopping, unhealthy.signal])
  try {
    const onOutOfMemory = task.observer?.onOutOfMemory
    return await runtimes.wait(task.directory, { signal: interruptSignal, onOutOfMemory })
  } catch (error) {
    signal.throwIfAborted()
    if (!interruptSignal.aborted) throw error
  } finally {
    done.abort()
    ready.resolve()
    await Promise.all([monitored, reloaded, portsWatched])
  }
  // Rethrow the error if monitoring failed.
  await monitoring
  await quiesce(components, () => task.record())
  const onSignal = task.observer?.onStopSignal
  await runtimes.stop(task.directory, { ...stopOptions(task.record()), onSignal })
  return runtimes.wait(task.directory, { signal })
}

/** Reports closed target ports. A failure is only logged, because the task may be fine. */
async function watchPorts(
  components: WatchComponents,
  task: WatchedTask,
  signal: AbortSignal,
): Promise<void> {
  if (signal.aborted || task.process.ports !== undefined) return
  const { id, ports } = task.record().task
  const running = {
    pid: task.process.pid,
    ports,
    status: () => task.record().status,
    report: (details: Partial<TaskStatus>) => task.enter('running', details),
  }
  try {
    const sandboxAddress = await findSandboxAddress(components, task)
    await watchTargetPorts(components, { ...running, sandboxAddress }, signal)
  } catch (error) {
    components.log.warn({ err: error, task: id }, 'cannot check the target ports of a task')
  }
}

/**
 * Monitors the task's readiness and health. Returns false if the task is unhealthy, after recording
 * the reason in its status.
 */
async function monitorHealth(
  components: WatchComponents,
  task: WatchedTask & { readonly onReady: () => void },
  signal: AbortSignal,
): Promise<boolean> {
  const record = task.record()
  const { id } = record.task
  const { pid, ports } = task.process
  const processDetails = { container: { id, pid }, ...withoutUndefined({ ports }) }
  const { readiness } = record
  if (readiness === undefined) {
    await task.enter('running', processDetails)
    return true
  }
  const wasReady = isRunning(record.status) || isRunning(record.task.status)
  const { keepsUnhealthy = false } = components
  const wasUnhealthy =
    !keepsUnhealthy &&
    [record.status, record.task.status].some((status) => status.health === 'unhealthy')
  const enter = (state: TaskState) => (details: Partial<TaskStatus>) => {
    return task.enter(state, { ...processDetails, ...details })
  }
  const start = wasReady || wasUnhealthy ? UNTIMED_START : timeStart(components, record)
  const target = {
    id,
    directory: task.directory,
    startedMs: task.startedMs,
    pid,
    sandboxAddress: await findSandboxAddress(components, task),
    ports,
    readiness,
    wasReady,
    allowedMs: start.allowedMs,
    lastHealthError: record.status.health === 'unhealthy' ? record.status.err : undefined,
    onCheck: task.observer?.onCheck,
    onWaiting: (details: Partial<TaskStatus>) =>
      enter('starting')({ ...details, ...start.waiting }),
    async onReady(details: Partial<TaskStatus>) {
      const tookMs = components.clock.monotonicMs() - task.startedMs
      await enter('running')({ ...details, ...start.succeeded(tookMs) })
      task.onReady()
    },
    onUnhealthy: keepsUnhealthy
      ? (err: string) => enter('running')({ health: 'unhealthy', err })
      : undefined,
  }
  const healthError = wasUnhealthy
    ? 'unhealthy container'
    : await monitorTask(components, target, signal)
  if (healthError === undefined) return true
  const details = { health: 'unhealthy', err: healthError } as const
  if (wasReady || isRunning(task.record().status)) await enter('running')(details)
  else await enter('starting')({ ...details, ...start.failed(healthError) })
  return false
}

function timeStart({ planStart }: WatchComponents, record: TaskRecord): TimedStart {
  const { readiness } = record
  const start = readiness?.type === 'check' ? planStart?.(record, readiness.check) : undefined
  return start ?? UNTIMED_START
}

/** Returns the task's address if it runs in a sandbox, whose sockets the host cannot list. */
async function findSandboxAddress(
  { runtimes }: WatchComponents,
  task: WatchedTask,
): Promise<string | undefined> {
  const { isolation } = await runtimes.of(task.directory)
  return isolation === 'sandbox' ? task.record().networking?.cidr.split('/')[0] : undefined
}

function isRunning(status: TaskStatus): boolean {
  return status.state === 'running'
}

/** Returns a task's default stop signal and grace period. */
export function stopOptions(record: TaskRecord): {
  readonly signalName: string
  readonly graceMs: number
} {
  const container = record.task.spec.ContainerSpec
  return {
    signalName: container.StopSignal || record.imageStopSignal || STOP_SIGNAL_DEFAULT,
    graceMs: stopGraceMs(container),
  }
}
