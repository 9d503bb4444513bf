/** Works out how far services have got towards their desired state, and whether they still can. */
import { filterQuery, type SwarmApi } from '../../client/swarm-api.ts'
import { CommandError } from '../../base/command-error.ts'
import {
  finalTasks,
  hasFailed,
  isDesired,
  isJob,
  slotKey,
  taskReason,
} from '../../api/problems/task-history.ts'
import type { ScheduleJson } from '../../api/services/schedule-json.ts'
import { SCHEDULE_OFF } from '../../store/specs/job-schedule.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'
import type { ServiceJson } from '../../api/services/service-json.ts'
import type { TaskJson } from '../../api/services/task-json.ts'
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
  const [tasks, nodes] = await Promise.all([
    api.tasks(filterQuery({ service: ids, '_up-to-date': ['true'] })),
    api.nodes(),
  ])
  const final = await confirmFinal(api, finalTasks(tasks))
  // Read the services last, so that a failed task is never seen without the update it is part of.
  const services = await api.services({ ...filterQuery({ id: ids }), status: 'true' })
  const removed = ids.find((id) => !services.some(({ ID }) => ID === id))
  if (removed !== undefined) throw new CommandError(`service ${removed} has been removed`)
  const byService = Map.groupBy(tasks, ({ ServiceID }) => ServiceID)
  const progress = services.map((service) => {
    const state = { tasks: byService.get(service.ID) ?? [], final, nodes }
    const own = serviceProgress(service, state, options)
    return service.SkeinSchedule ? runProgress(own, service.SkeinSchedule, options.iteration) : own
  })
  return { services: progress, tasks, nodes }
}

/**
 * Returns the IDs of the candidates that are still final when outdated tasks are included. After a
 * rollback, a slot's old tasks are up to date again while its latest task is not.
 */
async function confirmFinal(
  api: SwarmApi,
  candidates: readonly TaskJson[],
): Promise<ReadonlySet<string>> {
  if (candidates.length === 0) return new Set()
  const all = await api.tasks(filterQuery({ service: candidates.map((task) => task.ServiceID) }))
  const final = new Set(finalTasks(all).map(({ ID }) => ID))
  return final.intersection(new Set(candidates.map(({ ID }) => ID)))
}

interface SwarmState {
  /** The service's up-to-date tasks. */
  readonly tasks: readonly TaskJson[]
  /** IDs of the tasks that have ended and will not be replaced. */
  readonly final: ReadonlySet<string>
  readonly nodes: readonly NodeJson[]
}

function serviceProgress(
  service: ServiceJson,
  state: SwarmState,
  options: ProgressOptions,
): ServiceProgress {
  const slots = latestSlots(service, state)
  const final = slots.filter(({ ID }) => state.final.has(ID))
  const done = isJob(service)
    ? (service.ServiceStatus?.CompletedTasks ?? 0)
    : slots.filter(isRunning).length + final.filter((task) => !hasFailed(task)).length
  const desired = desiredCount(service, { slots, done, nodes: state.nodes })
  // A held service has no tasks until the user resumes it, so there is nothing to wait for.
  const isConverged = service.SkeinHold !== undefined || (done === desired && !isUpdating(service))
  const failure = updateFailure(service, options) ?? taskFailure(service, final)
  return { service, tasks: state.tasks, slots, done, desired, isConverged, failure }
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
    return { service, tasks: [], slots: [], done: 0, desired: 0, isConverged, failure: undefined }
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

function latestSlots(service: ServiceJson, { tasks, final, nodes }: SwarmState): TaskJson[] {
  const usable = nodes.filter(
    ({ Status, Spec }) => Status.State !== 'down' && Spec.Availability !== 'drain',
  )
  const usableIds = new Set(usable.map(({ ID }) => ID))
  const latest = tasks.filter((task) => {
    const isOnUsableNode = task.NodeID === undefined || usableIds.has(task.NodeID)
    if (final.has(task.ID)) return isOnUsableNode || task.Slot !== undefined
    return isDesired(task) && (isOnUsableNode || (isJob(service) && isComplete(task)))
  })
  const bySlot = new Map(latest.map((task) => [slotKey(task), task]))
  return [...bySlot.values()].toSorted((a, b) => (a.Slot ?? 0) - (b.Slot ?? 0))
}

function isRunning({ Status, DesiredState }: TaskJson): boolean {
  return Status.State === 'running' && DesiredState === 'running'
}

function isComplete({ Status }: TaskJson): boolean {
  return Status.State === 'complete'
}

/**
 * Returns the number of tasks that a service needs. A global service needs one per eligible node;
 * until its tasks have been created, every active node is assumed to be eligible.
 */
function desiredCount(
  { Spec: { Mode: mode }, ServiceStatus: counts, SkeinCanary: canary }: ServiceJson,
  { slots, done, nodes }: Pick<ServiceProgress, 'slots' | 'done'> & Pick<SwarmState, 'nodes'>,
): number {
  const { Replicated: replicated, ReplicatedJob: job } = mode ?? {}
  const replicas =
    job === undefined ? replicated?.Replicas : job.TotalCompletions || (job.MaxConcurrent ?? 1)
  if (replicas !== undefined) return replicas
  const active = nodes.filter(
    ({ Status, Spec }) => Status.State === 'ready' && Spec.Availability === 'active',
  )
  // Only the canaries have up-to-date tasks.
  if (canary !== undefined) return Math.max(slots.length, counts?.DesiredTasks ?? 0)
  if (slots.length > 0) return Math.max(slots.length, done)
  // A restored job has completions but no tasks.
  return done > 0 ? done + (counts?.DesiredTasks ?? 0) : active.length
}

/** A job has no rolling updates, so the status that a rollback gives it never changes. */
function updateState(service: ServiceJson): string | undefined {
  return isJob(service) ? undefined : service.UpdateStatus?.State
}

function isUpdating(service: ServiceJson): boolean {
  if (service.SkeinCanary !== undefined) return true
  return updateState(service) === 'updating' || isRollingBack(service)
}

export function isRollingBack(service: ServiceJson): boolean {
  return updateState(service) === 'rollback_started'
}

/** Every update clears the service's update status, so a status is never left over from before. */
function updateFailure(service: ServiceJson, { isRollback }: ProgressOptions): Failure | undefined {
  const state = updateState(service)
  const message = service.UpdateStatus?.Message ?? ''
  // The API names the task only in the message, as SwarmKit does.
  const taskId = /\btask (\w+)$/.exec(message)?.[1]
  const isSettled = !isRollingBack(service)
  if (state === 'paused') return { summary: `service update paused: ${message}`, taskId, isSettled }
  if (state === 'rollback_paused') {
    return { summary: `service rollback paused: ${message}`, taskId, isSettled }
  }
  if (isRollback === true || state?.startsWith('rollback') !== true) return undefined
  const summary = `service rolled back: the update of ${service.Spec.Name} failed`
  return { summary, taskId, isSettled }
}

/** While an update is in progress, its failure action decides what a failed task leads to. */
function taskFailure(service: ServiceJson, final: readonly TaskJson[]): Failure | undefined {
  const failed = final.find(hasFailed)
  if (failed === undefined || isUpdating(service)) return undefined
  const subject = `${isJob(service) ? 'job' : 'service'} ${service.Spec.Name}`
  const summary = `${subject} failed, and its restart policy allows no further attempt`
  return { summary, taskId: failed.ID, isSettled: true }
}

/**
 * Returns how long the service's tasks must stay up. Finished tasks stay finished, and the swarm
 * has already monitored the tasks of an update that completed without failures.
 */
export function monitorMs({ service, slots, tasks }: ServiceProgress): number {
  const isMonitored = updateState(service)?.endsWith('completed') === true && !tasks.some(hasFailed)
  if (isMonitored || !slots.some(isRunning)) return 0
  const ns = service.Spec.UpdateConfig?.Monitor
  return ns === undefined || ns === 0 ? MONITOR_DEFAULT_MS : ns / 1e6
}

/** Summarises a service's progress on one line, with the reason if a task is not making any. */
export function progressLine(progress: ServiceProgress, nowMs: number): string {
  const { service, slots, tasks, done, desired, isConverged } = progress
  const reasons = isConverged ? [] : slots.map((task) => taskReason(task, tasks, nowMs))
  const reason = reasons.find((text) => text !== '') ?? canaryText(service)
  if (service.SkeinSchedule !== undefined && desired === 0) return `${service.Spec.Name}: scheduled`
  const counts = `${service.Spec.Name}: ${done} out of ${desired} tasks`
  return reason === undefined ? counts : `${counts}: ${reason}`
}
