/**
 * Starts and ends the runs of scheduled jobs. It runs on the leader. Everything that decides
 * whether a run starts is in the store; only the time limit and the length of a wait are measured
 * in memory, so a new leader starts counting again.
 */
import { isDeepStrictEqual } from 'node:util'
import { flooredTimeMs } from '../../base/clock.ts'
import { updateAction } from '../../control/model/entry-size.ts'
import type { LoopBody, LoopContext } from '../../store/loops/loop.ts'
import { SCHEDULE_OFF, jobSchedule } from '../../store/specs/job-schedule.ts'
import { activeRun, type ScheduleStatus } from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { Change } from '../../store/view.ts'
import type { JobState } from '../../control/commands/job-commands.ts'
import { parseCron } from '../../formats/cron.ts'
import { checkDependencies, type DependencyComponents } from './dependencies.ts'
import { planSchedule, startOrWait, startableTime, type ScheduleInput } from './schedule-plan.ts'

/** Timers do not follow the wall clock, so it is read at least this often to notice a jump. */
const CLOCK_CHECK_MS = 30_000

/** Interval between checks of a waiting run's dependencies. */
const DEPENDENCY_CHECK_MS = 2_000

export interface ScheduleComponents extends DependencyComponents {
  readonly nodeId: string
  readonly proposer: Proposer
}

interface Watched {
  /** The monotonic time at which the job must be planned again. */
  dueMs: number
  parsed?: Pick<ScheduleInput, 'schedule' | 'next'> & { readonly specVersion: number }
  /** When this leader first saw the iteration in progress, on the monotonic clock. */
  run?: { readonly iteration: number | undefined; readonly sinceMs: number }
  /** When this leader first checked the queued run's dependencies, on the monotonic clock. */
  waitingSinceMs?: number
}

export class ScheduleLoop implements LoopBody {
  readonly #components: ScheduleComponents & LoopContext
  readonly #watched = new Map<string, Watched>()

  constructor(components: ScheduleComponents & LoopContext) {
    this.#components = components
  }

  onChange({ table, id, before, after }: Change): void {
    if (table === 'services') this.#mark(id)
    else if (table === 'nodes') for (const jobId of this.#watched.keys()) this.#mark(jobId)
    else if (table === 'tasks') {
      const { serviceId = '' } = after ?? before ?? {}
      if (this.#watched.has(serviceId)) this.#mark(serviceId)
    }
  }

  markAll(): void {
    for (const { id } of this.#components.store.list('services')) this.#mark(id)
  }

  #mark(id: string): void {
    const watched = this.#watched.get(id)
    if (watched !== undefined) watched.dueMs = 0
    else if (this.#components.store.get('services', id)?.scheduleStatus === undefined) return
    else this.#watched.set(id, { dueMs: 0 })
    this.#components.requestPass()
  }

  /** A job that cannot be planned stays due, and does not hold up the others. */
  async pass(): Promise<number> {
    const { clock, signal } = this.#components
    const errors: unknown[] = []
    for (const [id, watched] of this.#watched) {
      signal.throwIfAborted()
      if (watched.dueMs > clock.monotonicMs()) continue
      await this.#planJob(id, watched).catch((error: unknown) => errors.push(error))
    }
    if (errors.length > 0) throw errors[0]
    const dueMs = this.#watched.values().reduce((min, job) => Math.min(min, job.dueMs), Infinity)
    return dueMs - clock.monotonicMs()
  }

  async #planJob(id: string, watched: Watched): Promise<void> {
    const { store, clock, nodeId } = this.#components
    const service = store.get('services', id)
    const status = service?.scheduleStatus
    if (service === undefined || status === undefined || service.awaitedVolumes !== undefined) {
      this.#watched.delete(id)
      return
    }
    const [nowMs, wallMs] = [clock.monotonicMs(), flooredTimeMs(clock)]
    const { schedule, next } = parsedSchedule(watched, service)
    const runningMs = runningTimeMs(watched, status, nowMs)
    const leader = { id: nodeId, floorMs: clock.floorMs?.() ?? wallMs }
    const input = { store, service, schedule, next, wallMs, leader, runningMs }
    const planned = planSchedule(input, status)
    const scheduledMs = startableTime(input, planned)
    if (scheduledMs !== undefined)
      return await this.#planStart(watched, input, planned, scheduledMs)
    if (!isDeepStrictEqual(planned, status))
      return await this.#propose(service, { scheduleStatus: planned })
    const untilLimitMs = activeRun(status) === undefined ? Infinity : schedule.timeoutMs - runningMs
    const untilNextMs = (status.nextMs ?? Infinity) - wallMs
    watched.dueMs = nowMs + Math.min(CLOCK_CHECK_MS, untilLimitMs, untilNextMs)
  }

  async #planStart(
    watched: Watched,
    input: ScheduleInput,
    status: ScheduleStatus,
    scheduledMs: number,
  ): Promise<void> {
    const { service } = input
    const readiness = await checkDependencies(this.#components, service, scheduledMs)
    const nowMs = this.#components.clock.monotonicMs()
    watched.waitingSinceMs = (status.waiting && watched.waitingSinceMs) ?? nowMs
    const state = startOrWait(input, status, {
      scheduledMs,
      ...readiness,
      waitedMs: nowMs - watched.waitingSinceMs,
    })
    if (isDeepStrictEqual(state.scheduleStatus, service.scheduleStatus))
      watched.dueMs = nowMs + DEPENDENCY_CHECK_MS
    else await this.#propose(service, state)
  }

  async #propose(service: Service, state: JobState): Promise<void> {
    const { proposer, log, signal } = this.#components
    await proposer.propose([updateAction('services', { ...service, ...state })], { signal })
    if (state.jobStatus === undefined) return
    const { iteration } = state.jobStatus
    log.info({ service: service.spec.Name, iteration }, 'started a scheduled run')
  }
}

function parsedSchedule(watched: Watched, { spec, specVersion }: Service) {
  if (watched.parsed?.specVersion === specVersion) return watched.parsed
  const schedule = jobSchedule(spec.Labels)
  const next = schedule.expression === SCHEDULE_OFF ? undefined : parseCron(schedule)
  watched.parsed = { specVersion, schedule, next }
  return watched.parsed
}

function runningTimeMs(watched: Watched, status: ScheduleStatus, nowMs: number): number {
  const { iteration } = activeRun(status) ?? {}
  if (watched.run === undefined || watched.run.iteration !== iteration)
    watched.run = { iteration, sinceMs: nowMs }
  return nowMs - watched.run.sinceMs
}
