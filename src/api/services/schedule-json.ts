/** The `SkeinSchedule` field of a scheduled job. Times are in RFC 3339 format. */
import { wallTimeText } from '../../base/clock.ts'
import { jobSchedule } from '../../store/specs/job-schedule.ts'
import type { JobRun } from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'

export interface RunJson {
  readonly State: JobRun['state']
  readonly Iteration?: number | undefined
  /** Absent if a user started the run. */
  readonly ScheduledAt?: string | undefined
  readonly StartedAt?: string | undefined
  readonly EndedAt?: string | undefined
  readonly Message?: string | undefined
  /** The number of consecutive runs that were skipped. */
  readonly Count?: number | undefined
}

export interface ScheduleJson {
  /** A cron expression, or `off`. */
  readonly Expression: string
  readonly Timezone: string
  readonly NextRun?: string | undefined
  /** The scheduled time of a run that waits for the previous one or for a dependency. */
  readonly QueuedRun?: string | undefined
  /** Set while that run waits for a dependency. It is overdue after five minutes. */
  readonly Waiting?: { readonly Reason: string; readonly Overdue: boolean } | undefined
  /** Why the leader cannot follow the schedule. */
  readonly Obstacle?: string | undefined
  /** Newest first. */
  readonly Runs: readonly RunJson[]
}

export function scheduleJson({ spec, scheduleStatus: status }: Service): ScheduleJson | undefined {
  if (status === undefined) return undefined
  const { expression, timezone } = jobSchedule(spec.Labels)
  return {
    Expression: expression,
    Timezone: timezone,
    NextRun: timeJson(status.nextMs),
    QueuedRun: timeJson(status.queuedMs),
    Waiting: status.waiting && { Reason: status.waiting.reason, Overdue: status.waiting.isOverdue },
    Obstacle: status.obstacle,
    Runs: status.runs.toReversed().map((run) => ({
      State: run.state,
      Iteration: run.iteration,
      ScheduledAt: timeJson(run.scheduledMs),
      StartedAt: timeJson(run.startedMs),
      EndedAt: timeJson(run.endedMs),
      Message: run.message,
      Count: run.count,
    })),
  }
}

function timeJson(timeMs: number | undefined): string | undefined {
  return timeMs === undefined ? undefined : wallTimeText(timeMs)
}
