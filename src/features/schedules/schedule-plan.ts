/**
 * Computes the next state of a scheduled job. The caller writes the result in one conditional
 * transaction, so a run and the record that its scheduled time is handled exist together or not at
 * all.
 */
import { EARLIEST_TIME_MS, wallTimeText } from '../../base/clock.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { pluralise } from '../../base/wording.ts'
import { startedRun, type JobState } from '../../control/commands/job-commands.ts'
import { isEligible } from '../../control/model/eligible-nodes.ts'
import { hasStopped, isLost } from '../../control/model/node-condition.ts'
import { slotKeyOf, type SlotKey } from '../../control/model/slot-index.ts'
import { isGlobal, iterationOf, jobSize } from '../../control/model/service-mode.ts'
import { slotsAt } from '../../control/model/site-slots.ts'
import { awaitsItsSite, siteCensus, type SiteCensus } from '../../control/state/site-state.ts'
import { byAge, shouldRun } from '../../control/model/task-state.ts'
import { latestTime, type NextTime } from '../../formats/cron.ts'
import { formatGoDuration } from '../../formats/quantity.ts'
import { ON_TIME_MS, type JobSchedule } from '../../store/specs/job-schedule.ts'
import {
  activeRun,
  withRun,
  withRunEnded,
  type ScheduleStatus,
  type JobRun,
} from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { Readiness } from './dependencies.ts'
import { nextUnhandled, reopenSpan, spanBefore, withSpan } from './handled-times.ts'

/** A longer gap is more likely a wrong clock than an outage, so no run makes up for it. */
const OUTAGE_MS_MAX = 366 * 24 * 3_600_000

/**
 * A new span reaches back this far, so that the next leader does not find itself in the gap before
 * it only because its clock is slightly behind.
 */
const CLOCK_SKEW_MS = 5 * ON_TIME_MS

/** A dependency may take this long to start before the wait becomes a problem. */
const OVERDUE_MS = 5 * 60_000

/** Leaves time for one more check of the dependencies before a run is too late to start. */
const LAST_CHECK_MS = 15_000

export interface ScheduleInput {
  readonly store: StoreView
  readonly service: Service
  readonly schedule: JobSchedule
  /** Undefined if the schedule is off, and the reason if it is invalid. */
  readonly next: NextTime | string | undefined
  /** The leader's wall time, or its floor. */
  readonly wallMs: number
  readonly leader: { readonly id: string; readonly floorMs: number }
  /** How long this leader has seen the current run in progress, on its monotonic clock. */
  readonly runningMs: number
}

/** Ends the current run and queues the next one, as far as they are due. */
export function planSchedule(input: ScheduleInput, stored: ScheduleStatus): ScheduleStatus {
  return endWait(input, followSchedule(input, endRun(input, stored)))
}

/** Returns the scheduled time of the queued run, unless an earlier run is in its way. */
export function startableTime(
  { store, service }: ScheduleInput,
  status: ScheduleStatus,
): number | undefined {
  if (status.queuedMs === undefined || activeRun(status) !== undefined) return undefined
  const tasks = store.find('tasks', 'serviceId', service.id)
  return tasks.every((task) => hasStopped(store, task)) ? status.queuedMs : undefined
}

/**
 * Starts the queued run, or records the `reason` why it waits for a dependency. Sites that are
 * ready wait for the others only until the wait is overdue, or would cost them the run.
 */
export function startOrWait(
  { service, schedule, wallMs }: ScheduleInput,
  status: ScheduleStatus,
  run: Readiness & { readonly scheduledMs: number; readonly waitedMs: number },
): JobState {
  const { scheduledMs, reason, omitted, waitedMs } = run
  const { queuedMs: _queuedMs, waiting, ...dequeued } = status
  const isOverdue = waiting?.isOverdue === true || waitedMs >= OVERDUE_MS
  const latestMs = Math.min(scheduledMs + schedule.latenessMsMax, status.nextMs ?? Infinity)
  const isUrgent = waitedMs >= OVERDUE_MS || wallMs >= latestMs - LAST_CHECK_MS
  if (reason === undefined || (omitted !== undefined && isUrgent)) {
    const started = { scheduledMs, startedMs: wallMs, ...withoutUndefined({ omitted }) }
    return startedRun(service, dequeued, started)
  }
  return { scheduleStatus: { ...status, waiting: { reason, isOverdue } } }
}

/** A waiting run fails once it is too late to start. A manual run takes its place. */
function endWait({ schedule, wallMs }: ScheduleInput, status: ScheduleStatus): ScheduleStatus {
  const { queuedMs, waiting, ...dequeued } = status
  if (queuedMs === undefined || waiting === undefined) return status
  if (activeRun(status) !== undefined) return dequeued
  if (wallMs - queuedMs <= schedule.latenessMsMax) return status
  const message = `it could not start in time, because ${waiting.reason}`
  return withRun(dequeued, { state: 'failed', scheduledMs: queuedMs, endedMs: wallMs, message })
}

function endRun(input: ScheduleInput, status: ScheduleStatus): ScheduleStatus {
  if (activeRun(status) === undefined) return status
  const { store, service, schedule, runningMs, wallMs: endedMs } = input
  const outcome = runOutcome(store, service)
  if (outcome !== undefined) return withRunEnded(status, { ...outcome, endedMs })
  if (runningMs < schedule.timeoutMs) return status
  const message = `stopped at its time limit of ${formatGoDuration(schedule.timeoutMs * 1e6)}`
  return withRunEnded(status, { state: 'timed-out', message, endedMs })
}

function followSchedule(input: ScheduleInput, stored: ScheduleStatus): ScheduleStatus {
  const { next, wallMs } = input
  const { nextMs: _nextMs, obstacle: _obstacle, dueFloorsMs, ...rest } = stored
  if (next === undefined) return rest
  if (typeof next === 'string') return { ...rest, obstacle: `the schedule is invalid: ${next}` }
  if (wallMs < EARLIEST_TIME_MS) {
    const year = wallTimeText(wallMs).slice(0, 4)
    return { ...rest, obstacle: `the leader's clock is not set: it shows the year ${year}` }
  }
  const followed = handleDueTime(input, rest, next)
  const status = handleSetBack(wallMs, followed, next)
  const nextMs = nextUnhandled(status.handled, next, wallMs)
  if (nextMs === Infinity) return status
  return watchFloor(input, { ...status, nextMs }, followed === rest ? dueFloorsMs : undefined)
}

/**
 * A clock that shows the same future date at each boot may never reach the next time. The floor
 * reveals that. It starts no run, because it can also jump.
 */
function watchFloor(
  { leader: { id, floorMs }, wallMs }: ScheduleInput,
  status: ScheduleStatus & { readonly nextMs: number },
  earlier: ScheduleStatus['dueFloorsMs'] = {},
): ScheduleStatus {
  const { [id]: dueMs = floorMs + status.nextMs - wallMs, ...others } = earlier
  const isAhead = wallMs > floorMs + CLOCK_SKEW_MS
  const dueFloorsMs = isAhead ? { ...others, [id]: dueMs } : others
  const watched = Object.keys(dueFloorsMs).length === 0 ? status : { ...status, dueFloorsMs }
  if (!isAhead || floorMs <= dueMs + CLOCK_SKEW_MS) return watched
  return { ...watched, obstacle: "a run is overdue, because the leader's clock has jumped back" }
}

/**
 * Deals with a clock by which the next scheduled time has been handled already. If it is behind by
 * up to one period, the job waits, because that run was recent. Otherwise it follows this clock.
 */
function handleSetBack(wallMs: number, status: ScheduleStatus, next: NextTime): ScheduleStatus {
  const upcomingMs = next(wallMs)
  const span = status.handled.find(({ fromMs, toMs }) => fromMs <= upcomingMs && upcomingMs <= toMs)
  if (span === undefined || span.toMs - wallMs <= CLOCK_SKEW_MS) return status
  if (next(upcomingMs) <= span.toMs)
    return { ...status, handled: reopenSpan(status.handled, span, wallMs) }
  const cause = "the leader's clock is behind the last run"
  return { ...status, obstacle: `the next run is more than a period away, because ${cause}` }
}

/** Handles the latest time that is due. One run makes up for any number of earlier ones. */
function handleDueTime(
  input: ScheduleInput,
  status: ScheduleStatus,
  next: NextTime,
): ScheduleStatus {
  const { schedule, wallMs } = input
  const span = spanBefore(status.handled, wallMs)
  if (span === undefined) {
    return { ...status, handled: withSpan(status.handled, { fromMs: wallMs, toMs: wallMs }) }
  }
  const firstMs = next(span.toMs)
  if (firstMs > wallMs) return status
  const dueMs = latestTime(next, firstMs, wallMs)
  const fromMs = dueMs === firstMs ? span.toMs : dueMs - CLOCK_SKEW_MS
  const handled = { ...status, handled: withSpan(status.handled, { fromMs, toMs: dueMs }) }
  const latenessMsMax = wallMs - firstMs > OUTAGE_MS_MAX ? ON_TIME_MS : schedule.latenessMsMax
  if (wallMs - dueMs <= latenessMsMax) return enqueue(input, handled, dueMs)
  const message = 'there was no leader at that time, or its clock jumped'
  return withRun(handled, { state: 'missed', scheduledMs: dueMs, message })
}

function enqueue(input: ScheduleInput, status: ScheduleStatus, dueMs: number): ScheduleStatus {
  // The run that waits for a dependency makes up for this time too.
  if (status.waiting !== undefined) return { ...status, queuedMs: dueMs }
  const { overlap } = input.schedule
  const isOverlapping = activeRun(status) !== undefined
  if (status.queuedMs !== undefined || (isOverlapping && overlap === 'skip'))
    return withSkippedRun(status, dueMs)
  const queued = { ...status, queuedMs: dueMs }
  if (overlap !== 'replace') return queued
  const message = 'stopped for the next run'
  return withRunEnded(queued, { state: 'replaced', message, endedMs: input.wallMs })
}

function withSkippedRun(status: ScheduleStatus, scheduledMs: number): ScheduleStatus {
  const last = status.runs.at(-1)
  if (last?.state === 'skipped') {
    const counted = { ...last, count: (last.count ?? 1) + 1 }
    return { ...status, runs: [...status.runs.slice(0, -1), counted] }
  }
  const message = 'the previous run had not ended'
  return withRun(status, { state: 'skipped', scheduledMs, message, count: 1 })
}

/**
 * Decides from a job's tasks whether its current run has ended, and how.
 *
 * Returns undefined while any slot has work left.
 */
function runOutcome(
  store: StoreView,
  service: Service,
): Pick<JobRun, 'state' | 'message'> | undefined {
  const all = store.find('tasks', 'serviceId', service.id)
  // Like a global job's run, a run does not wait for a place where nothing can run.
  const tasks = all.filter(({ jobIteration, slot, status }) => {
    if (jobIteration !== iterationOf(service)) return false
    return isTerminal(status.state) || !awaitsItsSite(store, service, slot)
  })
  // A replicated job's task on a lost node is about to be replaced. A global job's never is.
  const isUnfinished = (task: Task): boolean =>
    shouldRun(task) && !(isGlobal(service.spec) && isLost(store, task))
  if (tasks.some(isUnfinished)) return undefined
  const slots = Map.groupBy(tasks, slotKeyOf)
  const { omitted } = activeRun(service.scheduleStatus) ?? {}
  const census = withOmittedSites(siteCensus(store, service), omitted?.sites)
  if (!expectedSlots(store, service, census).every((key) => slots.has(key))) return undefined
  const note = census && skippedNote(census)
  if (slots.size === 0) {
    const message = isGlobal(service.spec) ? 'no node is eligible' : 'the job has 0 replicas'
    return { state: 'failed', message: note ?? message }
  }
  const failures = [...slots.values()]
    .filter((slot) => !slot.some(({ status }) => status.state === 'complete'))
    .flatMap((slot) => slot.toSorted(byAge).slice(-1))
  const [first] = failures
  if (first === undefined) {
    if (omitted?.failure !== undefined) return { state: 'failed', message: omitted.failure }
    return { state: 'completed', ...(note && { message: note }) }
  }
  const count = slots.size === 1 ? '' : `${failures.length} of ${slots.size} tasks failed; `
  const messages = [count + describeFailure(store, first), omitted?.failure]
  return { state: 'failed', message: messages.filter(Boolean).join('; ') }
}

/** A site that the run has omitted counts as unavailable, even if it has returned since. */
function withOmittedSites(
  census: SiteCensus | undefined,
  omitted: readonly string[] = [],
): SiteCensus | undefined {
  const missing = new Set([...(census?.unavailable ?? []), ...omitted])
  return census && { ...census, unavailable: census.sites.filter((site) => missing.has(site)) }
}

function skippedNote({ sites, unavailable }: SiteCensus): string | undefined {
  if (sites.length === 0) return 'no site has a suitable node'
  if (unavailable.length === 0) return undefined
  return `${unavailable.length} of ${pluralise(sites.length, 'site')} could not be reached`
}

function expectedSlots(
  store: StoreView,
  service: Service,
  census: SiteCensus | undefined,
): readonly SlotKey[] {
  if (census !== undefined) {
    const sites = census.sites.filter((site) => !census.unavailable.includes(site))
    // Slot 0 never appears, and stands for one that has yet to be bound.
    return sites.flatMap((site) => {
      const slots = slotsAt(store, service, site)
      return slots.length < census.perSite ? [0] : slots
    })
  }
  if (!isGlobal(service.spec)) {
    return Array.from({ length: jobSize(service.spec).completions }, (_, index) => index + 1)
  }
  return store
    .list('nodes')
    .filter((node) => node.spec.Availability === 'active' && isEligible(store, service, node))
    .map(({ id }) => id)
}

function describeFailure(store: StoreView, task: Task): string {
  const { state, container } = task.status
  const hostname = store.get('nodes', task.nodeId)?.description.hostname ?? 'a removed node'
  const subject = `the task on ${hostname}`
  if (state === 'failed' && container?.exitCode) {
    return `${subject} exited with status ${container.exitCode}`
  }
  if (state === 'failed') return `${subject} failed`
  if (state === 'rejected') return `${subject} was rejected`
  return isLost(store, task) ? `${subject} was lost with its node` : `${subject} was stopped`
}
