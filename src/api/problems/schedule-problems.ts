/** Finds the problems of a scheduled job in the record of its runs. */
import type { ScheduleJson } from '../services/schedule-json.ts'
import { since, type Problem } from './problem.ts'

/** A run that overlaps the next one now and then is normal. One that blocks this many is not. */
const SKIPPED_RUNS_MAX = 3

type Finding = Omit<Problem, 'SubjectID' | 'Subject' | 'State'>

export function isRunInProgress({ Runs }: ScheduleJson): boolean {
  return Runs.some(({ State }) => State === 'running')
}

/** The problem lasts until a run completes, so that its alert does not resolve at every start. */
export function failedRun(
  name: string,
  { Runs }: ScheduleJson,
  nowMs: number,
): Finding | undefined {
  const run = Runs.find(({ State }) => ['completed', 'failed', 'timed-out'].includes(State))
  if (run === undefined || run.State === 'completed') return undefined
  return {
    Kind: 'job-failed',
    Reason: `the last run ${run.State === 'failed' ? 'failed:' : 'was'} ${run.Message ?? ''}`,
    Advice: `fix the cause and run the job again; see: skein logs ${name}`,
    ...since(nowMs, [run.EndedAt]),
  }
}

export function blockedSchedule(
  name: string,
  schedule: ScheduleJson,
  nowMs: number,
): Finding | undefined {
  const Kind = 'schedule-blocked'
  if (schedule.Obstacle !== undefined) {
    const Advice = `correct it; until then, to run the job: skein service run ${name}`
    return { Kind, Reason: schedule.Obstacle, Advice }
  }
  if (schedule.Waiting?.Overdue === true) {
    return {
      Kind,
      Reason: `a run is waiting, because ${schedule.Waiting.Reason}`,
      Advice: `fix that service; to run the job without it: skein service run ${name}`,
      ...since(nowMs, [schedule.QueuedRun]),
    }
  }
  const [{ Count: skipped = 0, ScheduledAt } = {}] = schedule.Runs
  if (skipped < SKIPPED_RUNS_MAX || !isRunInProgress(schedule)) return undefined
  return {
    Kind,
    Reason: `${skipped} runs were skipped, because an earlier run has not ended`,
    Advice: `to set a time limit: skein service update --schedule-timeout DURATION ${name}`,
    ...since(nowMs, [ScheduledAt]),
  }
}
