/** The state of a scheduled job. Times are milliseconds since the Unix epoch. */
import { fields, listOf, maybe, natural, oneOf, text } from '../transactions/shape.ts'

/** @limit services Past runs that a scheduled job remembers. The oldest are dropped. */
const RUNS_MAX = 10

const RUN_STATES = [
  'running',
  'completed',
  'failed',
  'timed-out',
  'replaced',
  'skipped',
  'missed',
] as const

export interface JobRun {
  readonly state: (typeof RUN_STATES)[number]
  /** The job iteration of the run's tasks. Absent if the run never started. */
  readonly iteration?: number
  /** Absent if a user started the run. */
  readonly scheduledMs?: number
  readonly startedMs?: number
  readonly endedMs?: number
  /** Why the run did not complete. It never quotes a task's output. */
  readonly message?: string
  /** The number of consecutive runs that were skipped, starting with this one. */
  readonly count?: number
  /** Requires the `siteReplicas` feature. */
  readonly omitted?: OmittedSites
}

/** The sites that get no tasks in a run, because its dependencies were not met there. */
export interface OmittedSites {
  readonly sites: readonly string[]
  /** Absent if all of them were merely unavailable, which is not a failure. */
  readonly failure?: string
}

/** A period that includes both of its ends. */
export interface TimeSpan {
  readonly fromMs: number
  readonly toMs: number
}

export interface ScheduleStatus {
  /**
   * The periods whose scheduled times must not start another run, in order
   * (`features/schedules/handled-times.ts`). Empty until the leader has seen the schedule.
   */
  readonly handled: readonly TimeSpan[]
  /** Oldest first. */
  readonly runs: readonly JobRun[]
  /** The scheduled time of a run that waits for the previous one or for a dependency. */
  readonly queuedMs?: number
  /** Set while the queued run waits for a dependency. Requires the feature `jobDependencies`. */
  readonly waiting?: { readonly reason: string; readonly isOverdue: boolean }
  /** The next scheduled time. For display only. */
  readonly nextMs?: number
  /**
   * Node ID → the time floor by which that leader expects to have handled the next time. Only a
   * leader whose clock is ahead of its floor has an entry.
   */
  readonly dueFloorsMs?: Readonly<Record<string, number>>
  /** Why the leader cannot follow the schedule. */
  readonly obstacle?: string
}

export const scheduleStatus = maybe(
  fields({
    handled: listOf(fields({ fromMs: natural, toMs: natural })),
    runs: listOf(
      fields({
        state: oneOf(RUN_STATES),
        iteration: maybe(natural),
        omitted: maybe(fields({ sites: listOf(text) })),
      }),
    ),
    queuedMs: maybe(natural),
    nextMs: maybe(natural),
    obstacle: maybe(text),
  }),
)

/** Returns the run that is in progress. There is at most one. */
export function activeRun(status: ScheduleStatus | undefined): JobRun | undefined {
  return status?.runs.find(({ state }) => state === 'running')
}

/** Whether the service is a scheduled job between two runs. */
export function isBetweenRuns(service: { readonly scheduleStatus?: ScheduleStatus }): boolean {
  return service.scheduleStatus !== undefined && activeRun(service.scheduleStatus) === undefined
}

/** Returns the newest run that ended with a result of its own. */
function lastResult({ runs }: ScheduleStatus): JobRun | undefined {
  return runs.findLast(({ state }) => ['completed', 'failed', 'timed-out'].includes(state))
}

/** Appends a run. The run in progress and the last result are never dropped to make room. */
export function withRun(status: ScheduleStatus, run: JobRun): ScheduleStatus {
  const kept = new Set([activeRun(status), lastResult(status)])
  const dropped = status.runs.length < RUNS_MAX ? undefined : status.runs.find((r) => !kept.has(r))
  return { ...status, runs: [...status.runs.filter((other) => other !== dropped), run] }
}

/** Ends the run that is in progress, if there is one. */
export function withRunEnded(
  status: ScheduleStatus,
  result: Pick<JobRun, 'state' | 'endedMs' | 'message'>,
): ScheduleStatus {
  const runs = status.runs.map((run) => (run.state === 'running' ? { ...run, ...result } : run))
  return { ...status, runs }
}
