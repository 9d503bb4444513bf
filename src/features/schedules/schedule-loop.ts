/**
 * Starts and ends the runs of scheduled jobs. It runs on the leader. Everything that decides
 * whether a run starts is in the store; only the time limit is measured in memory, so a new leader
 * gives a run its full time again.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Clock, Timer } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { Logger } from '../../base/log.ts'
import { SCHEDULE_OFF, jobSchedule } from '../../store/specs/job-schedule.ts'
import { activeRun, type ScheduleStatus } from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'
import { isOutOfSequence } from '../../store/transactions/contended-proposal.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { Commit, StoreView } from '../../store/view.ts'
import { writeJobState, type JobState } from '../../control/commands/job-commands.ts'
import { parseCron } from '../../formats/cron.ts'
import { planSchedule, type ScheduleInput } from './schedule-plan.ts'

/** Timers do not follow the wall clock, so it is read at least this often to notice a jump. */
const CLOCK_CHECK_MS = 30_000

const RETRY_MS = 1_000

export interface ScheduleComponents {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly clock: Clock
  readonly log: Logger
}

interface Watched {
  /** The monotonic time at which the job must be planned again. */
  dueMs: number
  parsed?: Pick<ScheduleInput, 'schedule' | 'next'> & { readonly specVersion: number }
  /** When this leader first saw the iteration in progress, on the monotonic clock. */
  run?: { readonly iteration: number | undefined; readonly sinceMs: number }
}

/** Follows the store from construction until `stop` is called. */
export class ScheduleLoop {
  readonly #components: ScheduleComponents
  readonly #watched = new Map<string, Watched>()
  readonly #stop = new AbortController()
  readonly #passes: LatestTask<void>
  readonly #unsubscribe: () => void
  #timer: Timer | undefined

  constructor(components: ScheduleComponents) {
    this.#components = components
    this.#passes = new LatestTask(
      () => this.#planDueJobs(),
      (error) => components.log.error({ err: error }, 'could not plan scheduled jobs'),
    )
    this.#unsubscribe = components.store.onCommit((commit) => this.#onCommit(commit))
    this.#markAll()
  }

  async stop(): Promise<void> {
    this.#unsubscribe()
    this.#stop.abort(new SwarmError('ABORTED', 'leadership has ended'))
    this.#timer?.cancel()
    await this.#passes.settled()
  }

  #onCommit(commit: Commit): void {
    if (commit.type === 'restored') return this.#markAll()
    for (const { table, id, before, after } of commit.changes) {
      if (table === 'services') this.#mark(id)
      else if (table === 'nodes') for (const jobId of this.#watched.keys()) this.#mark(jobId)
      else if (table === 'tasks') {
        const { serviceId = '' } = after ?? before ?? {}
        if (this.#watched.has(serviceId)) this.#mark(serviceId)
      }
    }
  }

  #markAll(): void {
    for (const { id } of this.#components.store.list('services')) this.#mark(id)
  }

  #mark(id: string): void {
    const watched = this.#watched.get(id)
    if (watched !== undefined) watched.dueMs = 0
    else if (this.#components.store.get('services', id)?.scheduleStatus === undefined) return
    else this.#watched.set(id, { dueMs: 0 })
    this.#passes.request()
  }

  async #planDueJobs(): Promise<void> {
    const { clock } = this.#components
    try {
      for (const [id, watched] of this.#watched) {
        if (this.#stop.signal.aborted) return
        if (watched.dueMs <= clock.monotonicMs()) await this.#planJob(id, watched)
      }
    } finally {
      this.#timer?.cancel()
      const dueMs = this.#watched.values().reduce((min, job) => Math.min(min, job.dueMs), Infinity)
      if (dueMs < Infinity && !this.#stop.signal.aborted) {
        const delayMs = Math.max(0, Math.ceil(dueMs - clock.monotonicMs()))
        this.#timer = clock.after(delayMs, () => this.#passes.request())
      }
    }
  }

  async #planJob(id: string, watched: Watched): Promise<void> {
    const { store, clock } = this.#components
    const service = store.get('services', id)
    const status = service?.scheduleStatus
    if (service === undefined || status === undefined || service.awaitedVolumes !== undefined) {
      this.#watched.delete(id)
      return
    }
    const [nowMs, wallMs] = [clock.monotonicMs(), clock.wallMs()]
    // This applies if planning or proposing fails. A commit marks the job again.
    watched.dueMs = nowMs + RETRY_MS
    const { schedule, next } = parsedSchedule(watched, service)
    const runningMs = runningTimeMs(watched, status, nowMs)
    const state = planSchedule({ store, service, schedule, next, wallMs, runningMs }, status)
    if (!isDeepStrictEqual(state.scheduleStatus, status)) return await this.#propose(service, state)
    const untilLimitMs = activeRun(status) === undefined ? Infinity : schedule.timeoutMs - runningMs
    const untilNextMs = (status.nextMs ?? Infinity) - wallMs
    watched.dueMs = nowMs + Math.min(CLOCK_CHECK_MS, untilLimitMs, untilNextMs)
  }

  async #propose(service: Service, state: JobState): Promise<void> {
    const { proposer, log } = this.#components
    const { signal } = this.#stop
    const fields = { service: service.spec.Name }
    try {
      await proposer.propose([writeJobState(service, state)], { signal })
      if (state.jobStatus === undefined) return
      log.info({ ...fields, iteration: state.jobStatus.iteration }, 'started a scheduled run')
    } catch (error) {
      if (signal.aborted || isOutOfSequence(error)) return
      if (!isSwarmError(error)) throw error
      log.warn({ ...fields, err: error }, 'could not update a scheduled job; retrying')
    }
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
