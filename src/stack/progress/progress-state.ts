/** Fetches the state of services together with their tasks, and puts it into words. */
import { filterQuery, type SwarmApi } from '../../client/swarm-api.ts'
import { assert } from '../../base/assert.ts'
import { CommandError } from '../../base/command-error.ts'
import { hasFailed, hasTimeToStart, isJob, taskReason } from '../../api/problems/task-history.ts'
import type { ScheduleJson } from '../../api/services/schedule-json.ts'
import { SCHEDULE_OFF } from '../../store/specs/job-schedule.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'
import type { ServiceJson } from '../../api/services/service-json.ts'
import type { StateJson } from '../../api/services/state-json.ts'
import type { TaskJson } from '../../api/services/task-json.ts'
import type { FailureKind } from '../../control/state/readiness.ts'
import { canaryText } from './canary-progress.ts'

/** How long tasks must stay up if the service does not set a monitor period. */
const MONITOR_DEFAULT_MS = 5000

/** Why a service will not reach the state that the user asked for. */
export interface Failure {
  readonly summary: string
  /** The task that caused the failure, if it is known. */
  readonly taskId: string | undefined
  /** False while the service is still being rolled back. */
  readonly isSettled: boolean
  /** Set if no task can explain the failure. */
  readonly hasNoTask?: boolean
}

/** A snapshot of one service's progress. */
export interface ServiceProgress {
  readonly service: ServiceJson
  readonly state: StateJson
  /** The tasks that match the service's spec, including those that have ended. */
  readonly tasks: readonly TaskJson[]
  /** The latest task of each slot, in order. */
  readonly slots: readonly TaskJson[]
  /** Number of tasks that are running or have finished successfully. */
  readonly done: number
  readonly desired: number
  readonly isConverged: boolean
  readonly failure: Failure | undefined
}

export interface ProgressSnapshot {
  readonly services: readonly ServiceProgress[]
  readonly tasks: readonly TaskJson[]
  readonly nodes: readonly NodeJson[]
}

export interface ProgressOptions {
  /** Whether the user asked for a rollback, which is otherwise a failure. */
  readonly isRollback?: boolean
  /** The run of a scheduled job to wait for. By default, none is awaited. */
  readonly iteration?: number
}

/** @throws ApiError, or CommandError if a service has been removed */
export async function fetchProgress(
  api: SwarmApi,
  ids: readonly string[],
  options: ProgressOptions = {},
): Promise<ProgressSnapshot> {
  // Read the services first, so that the tasks include those that their states refer to.
  let services = await api.services({ ...filterQuery({ id: ids }), state: 'true' })
  assertPresent(ids, services)
  const [tasks, nodes] = await Promise.all([
    api.tasks(filterQuery({ service: ids, '_up-to-date': ['true'] })),
    api.nodes(),
  ])
  if (services.some(({ SkeinState }) => SkeinState === undefined)) {
    const { servicesWithState } = await import('./older-daemons.ts')
    services = await servicesWithState(api, ids, { tasks, nodes })
    assertPresent(ids, services)
  }
  const byService = Map.groupBy(tasks, ({ ServiceID }) => ServiceID)
  const progress = services.map((service) => {
    const own = serviceProgress(service, byService.get(service.ID) ?? [], options)
    return service.SkeinSchedule ? runProgress(own, service.SkeinSchedule, options.iteration) : own
  })
  return { services: progress, tasks, nodes }
}

function assertPresent(ids: readonly string[], services: readonly ServiceJson[]): void {
  const removed = ids.find((id) => !services.some(({ ID }) => ID === id))
  if (removed !== undefined) throw new CommandError(`service ${removed} has been removed`)
}

function serviceProgress(
  service: ServiceJson,
  tasks: readonly TaskJson[],
  { isRollback }: ProgressOptions,
): ServiceProgress {
  const { SkeinState: state } = service
  assert(state !== undefined, 'the service has no state')
  const { Phase: phase, Done: done, Desired: desired, Failure: cause } = state
  const ids = new Set(state.TaskIDs)
  const slots = tasks
    .filter(({ ID }) => ids.has(ID))
    .toSorted((a, b) => (a.Slot ?? 0) - (b.Slot ?? 0))
  // A held service has no tasks until the user resumes it, so there is nothing to wait for.
  const isConverged = phase === 'converged' || phase === 'held'
  const isSettled = !isRollingBack(service)
  const failure =
    cause === undefined || (cause.Kind === 'rolled-back' && isRollback === true)
      ? undefined
      : { summary: failureSummary(service, cause.Kind), taskId: cause.TaskID, isSettled }
  return { service, state, tasks, slots, done, desired, isConverged, failure }
}

function failureSummary(service: ServiceJson, kind: FailureKind): string {
  const {
    Spec: { Name: name },
    UpdateStatus: update,
  } = service
  const noun = isJob(service) ? 'job' : 'service'
  return {
    'update-paused': `service update paused: ${update?.Message}`,
    'rollback-paused': `service rollback paused: ${update?.Message}`,
    'rolled-back': `service rolled back: the update of ${name} failed`,
    'task-failed': `${noun} ${name} failed, and its restart policy allows no further attempt`,
  }[kind]
}

/** A scheduled job converges with the run `iteration`, or else once its next run is known. */
function runProgress(
  progress: ServiceProgress,
  schedule: ScheduleJson,
  iteration: number | undefined,
): ServiceProgress {
  const { service, tasks } = progress
  if (iteration === undefined) {
    const isConverged =
      schedule.Expression === SCHEDULE_OFF ||
      (schedule.NextRun ?? schedule.Obstacle ?? service.SkeinHold) !== undefined
    return {
      ...progress,
      tasks: [],
      slots: [],
      done: 0,
      desired: 0,
      isConverged,
      failure: undefined,
    }
  }
  const run = schedule.Runs.find(({ Iteration }) => Iteration === iteration)
  const { State: state, Message: message = 'its result is no longer known' } = run ?? {}
  if (state === 'running' || state === 'completed') {
    return { ...progress, isConverged: state === 'completed', failure: undefined }
  }
  const summary = `job ${service.Spec.Name} did not complete: ${message}`
  // Name a task of this run, so that the error of an earlier run is not shown in its place.
  const own = tasks.filter(({ JobIteration }) => JobIteration?.Index === iteration)
  const task = own.findLast(hasFailed) ?? own.findLast(({ Status }) => Status.State !== 'complete')
  const failure = { summary, taskId: task?.ID, isSettled: true, hasNoTask: task === undefined }
  return { ...progress, isConverged: false, failure }
}

export function isRollingBack(service: ServiceJson): boolean {
  return service.SkeinState?.Phase === 'rolling-back'
}

/**
 * Returns how long the service's tasks must stay up. Finished tasks stay finished, and the swarm
 * has already monitored the tasks of an update that completed without failures.
 */
export function monitorMs({ service, state, tasks }: ServiceProgress): number {
  const isMonitored =
    service.UpdateStatus?.State.endsWith('completed') === true && !tasks.some(hasFailed)
  if (isMonitored || isJob(service) || state.Running === 0) return 0
  const ns = service.Spec.UpdateConfig?.Monitor
  return ns === undefined || ns === 0 ? MONITOR_DEFAULT_MS : ns / 1e6
}

/** Summarises a service's progress on one line, with the reason if a task is not making any. */
export function progressLine(progress: ServiceProgress, nowMs: number): string {
  const { service, slots, tasks, done, desired, isConverged } = progress
  const reasons = isConverged ? [] : slots.map((task) => taskReason(task, tasks, nowMs))
  const reason =
    reasons.find((text) => text !== '') ??
    slots.find((task) => hasTimeToStart(task, tasks))?.Status.Message ??
    canaryText(service)
  if (service.SkeinSchedule !== undefined && desired === 0) return `${service.Spec.Name}: scheduled`
  const counts = `${service.Spec.Name}: ${done} out of ${desired} tasks`
  return reason === undefined ? counts : `${counts}: ${reason}`
}
