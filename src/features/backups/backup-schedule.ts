/**
 * Runs this node's backups when they are due, one at a time. It needs only the replica and a file
 * of outcomes, so it works without a leader. The outcomes are reported whenever there is one.
 */
import { isDeepStrictEqual } from 'node:util'
import { backoffMs } from '../../base/backoff.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { truncateReportText, withoutFileNames } from '../../store/report-limits.ts'
import type { Backup, BackupStatus } from '../../store/tables/backups.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { deadlines } from './deadlines.ts'
import type { LoopBody, LoopHandle, Loops } from '../../store/loops/loop.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Timers do not follow the wall clock, so it is read at least this often. */
const CLOCK_CHECK_MS = 60_000
const RETRY = { minMs: 5_000, maxMs: 15 * 60_000 }
/** A task that starts or moves gets in the way only briefly, so this many retries are silent. */
const SILENT_FAILURES = 3

/** A snapshot has been stored. `error` is set if the old ones could not be removed. */
export type RunResult = NonNullable<BackupStatus['last']> & { readonly error?: string }

export interface ScheduleComponents extends ClockAndLog {
  readonly nodeId: string
  readonly store: StoreView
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

  #assigned(): Backup[] {
    return this.#components.store.find('backups', 'nodeId', this.#components.nodeId)
  }

  #isAssigned(key: string): boolean {
    return this.#assigned().some((backup) => assignmentOf(backup) === key)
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

  async pass(): Promise<number> {
    for (const key of this.#retries.keys()) if (!this.#isAssigned(key)) this.#retries.delete(key)
    const backups = this.#assigned().toSorted((a, b) => (a.id < b.id ? -1 : 1))
    if (backups.length === 0) return Number.POSITIVE_INFINITY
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
    const { store, clock, log, run } = this.#components
    const stop = new AbortController()
    const signal = AbortSignal.any([stop.signal, this.#components.signal])
    const key = assignmentOf(backup)
    const unsubscribe = store.onCommit(() => {
      if (this.#isAssigned(key)) return
      stop.abort(new SwarmError('ABORTED', 'the backup is no longer assigned to this node'))
    })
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
      unsubscribe()
    }
    await this.#record(backup, outcome)
  }

  async #record(backup: Backup, outcome: Pick<Outcome, 'last' | 'error'>): Promise<void> {
    const { store } = this.#components
    this.#outcomes.set(backup.id, { ...outcome, assignment: assignmentOf(backup) })
    for (const id of this.#outcomes.keys()) if (!store.get('backups', id)) this.#outcomes.delete(id)
    this.#reports.wake()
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

  async #report(signal: AbortSignal): Promise<void> {
    for (const action of this.#unreported())
      await this.#components.proposer.propose([action], { signal })
  }
}

function assignmentOf({ id, assignedIndex }: Backup): string {
  return `${id} ${assignedIndex}`
}
