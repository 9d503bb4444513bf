/** The progress of a scheduled job, which depends on what the user is waiting for. */
import type { ScheduleJson } from '../../api/services/schedule-json.ts'
import { hasFailed } from '../../api/problems/task-history.ts'
import { SCHEDULE_OFF } from '../../store/specs/job-schedule.ts'
import type { ServiceProgress } from './progress-state.ts'

/** Waits for the run `iteration`, or without one, only until the leader has seen the schedule. */
export function runProgress(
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
