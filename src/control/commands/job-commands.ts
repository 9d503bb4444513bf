/** Decides when a user's command runs a job. `features/schedules/` starts scheduled runs. */
import { wallTimeText } from '../../base/clock.ts'
import { invalidArgument, preconditionError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { features } from '../../store/features.ts'
import {
  SCHEDULE_LABEL,
  SCHEDULE_LABELS,
  SCHEDULE_OFF,
  hasSchedule,
  jobSchedule,
} from '../../store/specs/job-schedule.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { activeRun, withRun, withRunEnded } from '../../store/tables/schedule-status.ts'
import type { JobRun, ScheduleStatus } from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { updateAction } from '../model/entry-size.ts'
import { isJob, iterationOf, jobSize, serviceMode } from '../model/service-mode.ts'
import { shouldRun } from '../model/task-state.ts'
import { holdAdvice, holdReason } from '../volumes/restored-volumes.ts'

export type JobState = Pick<Service, 'jobStatus' | 'scheduleStatus'>

/** Returns the state of a new service. */
export function initialJobState(spec: ServiceSpec): JobState {
  return isJob(spec) && hasSchedule(spec.Labels)
    ? { scheduleStatus: { handled: [], runs: [] } }
    : {}
}

/**
 * Returns the job's state after an update to `spec`. An update runs an ordinary job again. It never
 * runs a scheduled job, not even if it removes the schedule.
 */
export function jobStateAfterUpdate(
  store: StoreView,
  service: Service,
  update: { readonly spec: ServiceSpec; readonly at: string; readonly skipsRun?: boolean },
): JobState {
  const { spec, at, skipsRun = false } = update
  if (!isJob(spec)) return {}
  const { scheduleStatus: status } = service
  const wasScheduled = status !== undefined && hasSchedule(service.spec.Labels)
  if (wasScheduled || (hasSchedule(spec.Labels) && features(store).scheduledJobs)) {
    const [before, after] = [jobSchedule(service.spec.Labels), jobSchedule(spec.Labels)]
    const isSame = before.expression === after.expression && before.timezone === after.timezone
    const runs = status?.runs ?? adoptedRuns(store, service)
    return { scheduleStatus: wasScheduled && isSame ? status : { handled: [], runs } }
  }
  // Correcting the constraints of a restored job that is waiting for its volumes must not trigger
  // another run.
  if (service.awaitedVolumes !== undefined) return withoutUndefined({ scheduleStatus: status })
  const skipped = skipsRun && { restored: { completed: jobSize(spec).completions } }
  return { jobStatus: { iteration: iterationOf(service) + 1, lastExecution: at, ...skipped } }
}

/** A job that gets a schedule while it is running finishes that run. */
function adoptedRuns(store: StoreView, service: Service): ScheduleStatus['runs'] {
  if (!isRunning(store, service)) return []
  const startedMs = Date.parse(service.jobStatus?.lastExecution ?? service.meta.createdAt)
  return [{ state: 'running', iteration: iterationOf(service), startedMs }]
}

function isRunning(store: StoreView, service: Service): boolean {
  if (service.scheduleStatus !== undefined) return activeRun(service.scheduleStatus) !== undefined
  const tasks = store.find('tasks', 'serviceId', service.id)
  return tasks.some((task) => shouldRun(task) && !isTerminal(task.status.state))
}

/**
 * Starts a run now. With `replace`, a run that is in progress is stopped.
 * @throws INVALID_ARGUMENT, FAILED_PRECONDITION
 */
export function runJob(
  store: StoreView,
  service: Service,
  { nowMs, replace }: { readonly nowMs: number; readonly replace: boolean },
): Action[] {
  const { Name: name } = service.spec
  if (!isJob(service.spec)) {
    const advice = `to restart its tasks: skein service update --force ${name}`
    throw invalidArgument(`service "${name}" is not a job; ${advice}`)
  }
  const hold = holdReason(service)
  if (hold !== undefined) {
    throw preconditionError(`job "${name}": ${hold}; ${holdAdvice(name)}`)
  }
  if (!replace && isRunning(store, service)) {
    const advice = `wait for it, or stop it and start again: skein service run --replace ${name}`
    throw preconditionError(`job "${name}" is already running; ${advice}`)
  }
  const message = 'stopped for a manual run'
  const status =
    service.scheduleStatus &&
    withRunEnded(service.scheduleStatus, { state: 'replaced', endedMs: nowMs, message })
  return [
    updateAction('services', { ...service, ...startedRun(service, status, { startedMs: nowMs }) }),
  ]
}

/** Returns the state in which the job's next iteration runs. */
export function startedRun(
  service: Service,
  status: ScheduleStatus | undefined,
  run: Pick<JobRun, 'scheduledMs' | 'omitted'> & { readonly startedMs: number },
): JobState {
  const iteration = iterationOf(service) + 1
  return {
    jobStatus: { iteration, lastExecution: wallTimeText(run.startedMs) },
    ...(status && { scheduleStatus: withRun(status, { state: 'running', iteration, ...run }) }),
  }
}

/** Returns why the service cannot have a schedule, unless an older release has stored the label. */
export function scheduleProblem(spec: ServiceSpec, current?: ServiceSpec): string | undefined {
  const isStored = spec.Labels?.[SCHEDULE_LABEL] === current?.Labels?.[SCHEDULE_LABEL]
  if (isJob(spec) || isStored || !hasSchedule(spec.Labels)) return undefined
  const mode = `${serviceMode(spec)}-job`
  const action = current === undefined ? 'create the service' : 'remove the service and create it'
  return (
    `label ${SCHEDULE_LABEL} needs a job; ${action} with --mode ${mode} ` +
    `("mode: ${mode}" under deploy in a stack file)`
  )
}

/** Returns warnings about a request that will not do what its sender may expect. */
export function scheduleWarnings(
  spec: ServiceSpec,
  request: { readonly current?: ServiceSpec; readonly isSkeinClient: boolean },
): readonly string[] {
  const { Name: name, Labels: labels = {}, TaskTemplate: template } = spec
  if (!hasSchedule(labels)) {
    return SCHEDULE_LABELS.filter(({ label }) => labels[label] !== undefined).map(
      ({ label }) => `label ${label} has no effect without the label ${SCHEDULE_LABEL}`,
    )
  }
  if (!isJob(spec)) return [`label ${SCHEDULE_LABEL} has no effect, because ${name} is not a job`]
  const { ForceUpdate: forced = 0 } = request.current?.TaskTemplate ?? template
  const warnings = [
    (template.ForceUpdate ?? 0) !== forced &&
      `an update does not run a scheduled job; to run it now: skein service run ${name}`,
    spec.Mode?.ReplicatedJob?.TotalCompletions === 0 &&
      jobSchedule(labels).expression !== SCHEDULE_OFF &&
      `0 replicas do not pause a schedule; use: skein service update --schedule off ${name}`,
    !request.isSkeinClient &&
      `job ${name} runs on its schedule; without --detach, the docker CLI may wait for its next run`,
  ]
  return warnings.filter((warning) => warning !== false)
}
