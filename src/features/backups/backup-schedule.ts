/**
 * Runs this node's backups when they are due, one at a time. It needs only the replica and a file
 * of outcomes, so it works without a leader. The outcomes are reported whenever there is one.
 */
import { isDeepStrictEqual } from 'node:util'
import { backoffMs } from '../../base/backoff.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { truncateReportText } from '../../store/report-limits.ts'
import type { Backup, BackupStatus } from '../../store/tables/backups.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { deadlines } from './deadlines.ts'

/** Timers do not follow the wall clock, so it is read at least this often. */
const CLOCK_CHECK_MS = 60_000
const RETRY = { minMs: 5_000, maxMs: 15 * 60_000 }
const REPORT_BACKOFF = { backoffMinMs: 500, backoffMaxMs: 30_000 }
/** A task that starts or moves gets in the way only briefly, so this many retries are silent. */
const SILENT_FAILURES = 3

/** A snapshot has been stored. `error` is set if the old ones could not be removed. */
export type RunResult = NonNullable<BackupStatus['last']> & { readonly error?: string }

export interface ScheduleComponents {
  readonly nodeId: string
  readonly store: StoreView
  readonly proposer: Proposer
  readonly run: (backup: Backup, signal: AbortSignal) => Promise<RunResult>
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

interface Outcome extends Pick<BackupStatus, 'last' | 'error'> {
  readonly assignment: string
}

export class BackupSchedule implements AsyncDisposable {
  readonly #components: ScheduleComponents
  readonly #path: string
  readonly #outcomes: Map<string, Outcome>
  /** Consecutive failures, and the monotonic time of the next attempt, by assignment. */
  readonly #retries = new Map<string, { readonly failures: number; readonly atMs: number }>()
  readonly #stop = new AbortController()
  readonly #runs: LatestTask<void>
  readonly #reports: RetryLoop
  readonly #unsubscribe: () => void
  #running: { readonly backup: Backup; readonly stop: AbortController } | undefined
  #timer: Timer | undefined
  #lastRunId = ''

  private constructor(components: ScheduleComponents, path: string, saved: [string, Outcome][]) {
    this.#components = components
    this.#path = path
    this.#outcomes = new Map(saved)
    this.#runs = new LatestTask(
      () => this.#runNext(),
      (error) => components.log.error({ err: error }, 'could not schedule the backups'),
    )
    this.#reports = new RetryLoop(components, REPORT_BACKOFF, {
      isNeeded: () => this.#unreported().length > 0,
      attempt: () => this.#report(),
    })
    this.#unsubscribe = components.store.onCommit((commit) => {
      const changes = commit.type === 'changes' ? commit.changes : undefined
      if (changes?.some(({ table }) => table === 'backups') !== false) this.#onChange()
    })
    this.#onChange()
  }

  /** `path` is the file of outcomes. */
  static async open(components: ScheduleComponents, path: string): Promise<BackupSchedule> {
    // The cast is safe because only this module writes the file.
    const saved = ((await readJsonFile(path)) ?? []) as [string, Outcome][]
    return new BackupSchedule(components, path, saved)
  }

  /** Resolves when no backup is running. */
  settled(): Promise<void> {
    return this.#runs.settled()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#unsubscribe()
    this.#stop.abort(new SwarmError('ABORTED', 'the node is stopping'))
    this.#reports.stop()
    await Promise.all([this.settled(), this.#reports.settled()])
    this.#timer?.cancel()
  }

  #assigned(): Backup[] {
    return this.#components.store.find('backups', 'nodeId', this.#components.nodeId)
  }

  #onChange(): void {
    const keys = new Set(this.#assigned().map(assignmentOf))
    const running = this.#running
    if (running !== undefined && !keys.has(assignmentOf(running.backup)))
      running.stop.abort(new SwarmError('ABORTED', 'the backup is no longer assigned to this node'))
    for (const key of this.#retries.keys()) if (!keys.has(key)) this.#retries.delete(key)
    this.#runs.request()
    this.#reports.scheduleWithin(0)
  }

  #outcomeOf(backup: Backup): Outcome | undefined {
    const outcome = this.#outcomes.get(backup.id)
    return outcome?.assignment === assignmentOf(backup) ? outcome : undefined
  }

  #waitMs(backup: Backup): number {
    const { clock } = this.#components
    const retry = this.#retries.get(assignmentOf(backup))
    if (retry !== undefined) return retry.atMs - clock.monotonicMs()
    // A new assignment has no outcome and runs immediately, which tests a new secret.
    const outcome = this.#outcomeOf(backup)
    const nowMs = clock.wallMs()
    return deadlines(backup.schedule, { lastMs: outcome?.last?.takenMs, nowMs }).dueMs - nowMs
  }

  async #runNext(): Promise<void> {
    this.#timer?.cancel()
    const backups = this.#assigned().toSorted((a, b) => (a.id < b.id ? -1 : 1))
    if (backups.length === 0 || this.#stop.signal.aborted) return
    const waitMs = Math.min(CLOCK_CHECK_MS, ...backups.map((backup) => this.#waitMs(backup)))
    this.#timer = this.#components.clock.after(Math.max(0, waitMs), () => this.#runs.request())
    // Backups take turns, so that one that is always due cannot keep the others from running.
    const due = backups.filter((backup) => this.#waitMs(backup) <= 0)
    const next = due.find(({ id }) => id > this.#lastRunId) ?? due[0]
    if (next === undefined) return
    this.#lastRunId = next.id
    await this.#run(next)
  }

  async #run(backup: Backup): Promise<void> {
    const { clock, log, run } = this.#components
    const stop = new AbortController()
    const signal = AbortSignal.any([stop.signal, this.#stop.signal])
    const key = assignmentOf(backup)
    this.#running = { backup, stop }
    let outcome: Pick<Outcome, 'last' | 'error'>
    try {
      const { error, ...last } = await run(backup, signal)
      outcome = withoutUndefined({ last, error })
      this.#retries.delete(key)
    } catch (error) {
      if (signal.aborted) return
      const failures = this.#retries.get(key)?.failures ?? 0
      const atMs = clock.monotonicMs() + backoffMs(failures, RETRY)
      this.#retries.set(key, { failures: failures + 1, atMs })
      if (isSwarmError(error, 'ABORTED') && failures < SILENT_FAILURES) return
      log.warn({ volumes: backup.volumes, err: error }, 'a scheduled backup failed')
      const { last } = this.#outcomeOf(backup) ?? {}
      outcome = withoutUndefined({ last, error: truncateReportText(errorText(error)) })
    } finally {
      this.#running = undefined
    }
    await this.#record(backup, outcome)
  }

  async #record(backup: Backup, outcome: Pick<Outcome, 'last' | 'error'>): Promise<void> {
    const { store } = this.#components
    this.#outcomes.set(backup.id, { ...outcome, assignment: assignmentOf(backup) })
    for (const id of this.#outcomes.keys()) if (!store.get('backups', id)) this.#outcomes.delete(id)
    this.#reports.scheduleWithin(0)
    await writeJsonFile(this.#path, [...this.#outcomes])
  }

  #unreported(): Action[] {
    const { nodeId, clock } = this.#components
    return this.#assigned().flatMap((backup): Action[] => {
      const { id, schedule, status: stored } = backup
      const { last = stored.last, error } = this.#outcomeOf(backup) ?? stored
      const isNewSnapshot = !isDeepStrictEqual(last, stored.last)
      if (!isNewSnapshot && error === stored.error) return []
      const { dueMs, overdueMs } = isNewSnapshot
        ? deadlines(schedule, { lastMs: last?.takenMs, nowMs: clock.wallMs() })
        : stored
      const status = { dueMs, overdueMs, ...withoutUndefined({ last, error }) }
      return [{ type: 'observeBackup', id, nodeId, status }]
    })
  }

  async #report(): Promise<void> {
    const { proposer, log } = this.#components
    try {
      for (const action of this.#unreported())
        await proposer.propose([action], { signal: this.#stop.signal })
    } catch (error) {
      log.debug({ err: error }, 'could not report a backup yet')
    }
  }
}

function assignmentOf({ id, assignedIndex }: Backup): string {
  return `${id} ${assignedIndex}`
}
