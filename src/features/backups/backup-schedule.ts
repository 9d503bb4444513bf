/**
 * Runs this node's backups when they are due, one at a time. It needs only the replica and a file
 * of outcomes, so it works without a leader. The outcomes are reported whenever there is one.
 */
import { isDeepStrictEqual } from 'node:util'
import { backoffMs } from '../../base/backoff.ts'
import { flooredTimeMs } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { truncateReportText, withoutFileNames } from '../../store/report-limits.ts'
import type { Backup, BackupStatus } from '../../store/tables/backups.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import { deadlines } from './deadlines.ts'
import { dutyOf, primaryBackupOf, type DutySources } from './duty.ts'
import type { LoopBody, LoopHandle, Loops } from '../../store/loops/loop.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Timers do not follow the wall clock, so it is read at least this often. */
const CLOCK_CHECK_MS = 60_000
const RETRY = { minMs: 5_000, maxMs: 15 * 60_000 }
/** A task that starts or moves gets in the way only briefly, so this many retries are silent. */
const SILENT_FAILURES = 3

/** A snapshot has been stored. `error` is set if the old ones could not be removed. */
export type RunResult = NonNullable<BackupStatus['last']> & { readonly error?: string }

export interface ScheduleComponents extends ClockAndLog, DutySources {
  readonly nodeId: string
  /** Calls `listener` when `pairs` may have changed. Returns a function that unsubscribes. */
  readonly onPairsChange: (listener: () => void) => () => void
  readonly proposer: Proposer
  readonly loops: Loops
  readonly signal: AbortSignal
  readonly run: (backup: Backup, signal: AbortSignal) => Promise<RunResult>
}

interface Outcome extends Pick<BackupStatus, 'last' | 'error'> {
  readonly assignment: string
}

export class BackupSchedule implements LoopBody {
  readonly #components: ScheduleComponents
  readonly #path: string
  readonly #outcomes: Map<string, Outcome>
  /** Consecutive failures, and the monotonic time of the next attempt, by assignment. */
  readonly #retries = new Map<string, { readonly failures: number; readonly atMs: number }>()
  readonly #reports: LoopHandle
  #lastRunId = ''

  private constructor(components: ScheduleComponents, path: string, saved: [string, Outcome][]) {
    this.#components = components
    this.#path = path
    this.#outcomes = new Map(saved)
    // Reports have their own loop, so that waiting for a leader never delays a backup.
    this.#reports = components.loops.add({
      name: 'backup reports',
      runsOn: 'all',
      wakesOn: ['backups'],
      backoff: { minMs: 500, maxMs: 30_000 },
      load: ({ signal }) => ({ pass: () => this.#report(signal) }),
    })
  }

  /** `path` is the file of outcomes. */
  static async open(components: ScheduleComponents, path: string): Promise<BackupSchedule> {
    // The cast is safe because only this module writes the file.
    const saved = ((await readJsonFile(path)) ?? []) as [string, Outcome][]
    return new BackupSchedule(components, path, saved)
  }

  async stop(): Promise<void> {
    await this.#reports[Symbol.asyncDispose]()
  }

  /** Returns the backups in effect, given the takeovers and outcomes that this node knows. */
  current(): Backup[] {
    const { store, nodeId } = this.#components
    const own = this.#assigned()
    const replaced = new Set(own.map((backup) => (primaryBackupOf(store, backup) ?? backup).id))
    const others = store.list('backups').filter((backup) => {
      if (backup.isStandby === true || replaced.has(backup.id)) return false
      return backup.nodeId !== nodeId || dutyOf(this.#components, backup).type === 'unknown'
    })
    return [...others, ...own.map((backup) => ({ ...backup, status: this.#statusOf(backup) }))]
  }

  #assigned(): Backup[] {
    const { store, nodeId } = this.#components
    return store
      .find('backups', 'nodeId', nodeId)
      .filter((backup) => dutyOf(this.#components, backup).type === 'active')
  }

  /** Each turn of a pair counts as a new assignment, because the data may have changed hands. */
  #assignmentOf(backup: Backup): string {
    const duty = dutyOf(this.#components, backup)
    const turn = duty.type === 'active' && duty.turn > 0 ? ` ${duty.turn}` : ''
    return `${backup.id} ${backup.assignedIndex}${turn}`
  }

  #isAssigned(key: string): boolean {
    return this.#assigned().some((backup) => this.#assignmentOf(backup) === key)
  }

  #outcomeOf(backup: Backup): Outcome | undefined {
    const outcome = this.#outcomes.get(backup.id)
    return outcome?.assignment === this.#assignmentOf(backup) ? outcome : undefined
  }

  #waitMs(backup: Backup): number {
    const { clock } = this.#components
    const retry = this.#retries.get(this.#assignmentOf(backup))
    if (retry !== undefined) return retry.atMs - clock.monotonicMs()
    // A new assignment has no outcome and runs immediately, which tests a new secret.
    const outcome = this.#outcomeOf(backup)
    const nowMs = flooredTimeMs(clock)
    return deadlines(backup.schedule, { lastMs: outcome?.last?.takenMs, nowMs }).dueMs - nowMs
  }

  async pass(): Promise<number> {
    for (const key of this.#retries.keys()) if (!this.#isAssigned(key)) this.#retries.delete(key)
    const backups = this.#assigned().toSorted((a, b) => (a.id < b.id ? -1 : 1))
    if (this.#components.store.find('backups', 'nodeId', this.#components.nodeId).length === 0)
      return Number.POSITIVE_INFINITY
    // Backups take turns, so that one that is always due cannot keep the others from running.
    const due = backups.filter((backup) => this.#waitMs(backup) <= 0)
    const next = due.find(({ id }) => id > this.#lastRunId) ?? due[0]
    if (next === undefined)
      return Math.min(CLOCK_CHECK_MS, ...backups.map((backup) => this.#waitMs(backup)))
    this.#lastRunId = next.id
    await this.#run(next)
    return 0
  }

  async #run(backup: Backup): Promise<void> {
    const { store, clock, log, run, onPairsChange } = this.#components
    const stop = new AbortController()
    const signal = AbortSignal.any([stop.signal, this.#components.signal])
    const key = this.#assignmentOf(backup)
    const check = (): void => {
      if (this.#isAssigned(key)) return
      stop.abort(new SwarmError('ABORTED', 'the backup is no longer assigned to this node'))
    }
    const subscriptions = [store.onCommit(check), onPairsChange(check)]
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
      const reason = truncateReportText(withoutFileNames(errorText(error)))
      outcome = withoutUndefined({ last, error: reason })
    } finally {
      for (const unsubscribe of subscriptions) unsubscribe()
    }
    await this.#record(backup, { ...outcome, assignment: key })
  }

  async #record(backup: Backup, outcome: Outcome): Promise<void> {
    const { store } = this.#components
    this.#outcomes.set(backup.id, outcome)
    for (const id of this.#outcomes.keys()) if (!store.get('backups', id)) this.#outcomes.delete(id)
    this.#reports.wake()
    await writeJsonFile(this.#path, [...this.#outcomes])
  }

  /** Until a standby that has taken over has an outcome, it continues from its primary's status. */
  #statusOf(backup: Backup): BackupStatus {
    const { store, clock } = this.#components
    const outcome = this.#outcomeOf(backup)
    const inherited = primaryBackupOf(store, backup)?.status
    const stored = inherited ?? backup.status
    const { last = stored.last } = outcome ?? {}
    const { error } = outcome ?? (inherited === undefined ? stored : {})
    const { dueMs, overdueMs } = isDeepStrictEqual(last, stored.last)
      ? stored
      : deadlines(backup.schedule, { lastMs: last?.takenMs, nowMs: flooredTimeMs(clock) })
    return { dueMs, overdueMs, ...withoutUndefined({ last, error, check: backup.status.check }) }
  }

  #unreported(): Action[] {
    const { nodeId } = this.#components
    return this.#assigned().flatMap((backup): Action[] => {
      const status = this.#statusOf(backup)
      const { last, error } = backup.status
      if (isDeepStrictEqual(status.last, last) && status.error === error) return []
      return [{ type: 'observeBackup', id: backup.id, nodeId, status }]
    })
  }

  async #report(signal: AbortSignal): Promise<void> {
    for (const action of this.#unreported())
      await this.#components.proposer.propose([action], { signal })
  }
}
