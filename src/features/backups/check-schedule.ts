/**
 * Checks the repositories of this node's backups at intervals, with or without a leader.
 *
 * Nodes that share a server need only one check between them. Nobody is elected for it: each waits
 * according to its position, and skips the check if another has reported one by then.
 */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { backoffMs } from '../../base/backoff.ts'
import { flooredTimeMs } from '../../base/clock.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import type { LoopBody, LoopHandle, Loops } from '../../store/loops/loop.ts'
import { truncateReportText } from '../../store/report-limits.ts'
import { isMetered } from '../../store/specs/node-labels.ts'
import type { Backup } from '../../store/tables/backups.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { checkReportOf, checkReportSchema } from './check-reports.ts'
import type { CheckReport, CheckResult } from './check-reports.ts'
import type { CheckRequest } from './repository-check.ts'

const DAY_MS = 24 * 3_600_000
const BUDGETS = {
  normal: { intervalMs: DAY_MS, sampleMebibytes: 64, usesCache: false },
  metered: { intervalMs: 7 * DAY_MS, sampleMebibytes: 8, usesCache: true },
}
/** After damage, or many failures, this many checks are made in one interval. */
const RECHECKS = 6
/** A link may be down for a while, so this many failures in a row are not reported. */
const SILENT_FAILURES = 3
/** The time between two passes, between the checks of two nodes, and before the first retry. */
const STEP_MS = 10 * 60_000
/** In a larger swarm, the remaining nodes share the last position. */
const POSITION_MAX = 36

export interface CheckComponents extends ClockAndLog {
  readonly nodeId: string
  readonly store: StoreView
  readonly proposer: Proposer
  readonly loops: Loops
  readonly signal: AbortSignal
  /** The IDs of the secrets whose repositories a backup has found to have lost files. */
  readonly losses: Set<string>
  /** Whether the repository is a directory, which may be another one on each node. */
  readonly isLocal: (backup: Backup) => boolean
  readonly check: (
    backup: Backup,
    request: Omit<CheckRequest, 'scratch'>,
  ) => Promise<Omit<CheckResult, 'checkedMs'>>
}

/** `atMs` is monotonic. */
interface Attempt {
  readonly atMs: number
  readonly failures: number
}

/** All maps are keyed by the ID of the repository's secret. */
export class CheckSchedule implements LoopBody {
  readonly #components: CheckComponents
  readonly #path: string
  readonly #reports: Map<string, CheckReport>
  readonly #nextAttempts = new Map<string, Attempt>()
  /** The monotonic times at which checks were found to be due. */
  readonly #dueSinceMs = new Map<string, number>()
  readonly #reporting: LoopHandle

  private constructor(components: CheckComponents, path: string, saved: readonly CheckReport[]) {
    this.#components = components
    this.#path = path
    this.#reports = new Map(saved.map((report) => [report.secretId, report]))
    this.#reporting = components.loops.add({
      name: 'backup check reports',
      runsOn: 'all',
      wakesOn: ['backups'],
      backoff: { minMs: 500, maxMs: 30_000 },
      load: ({ signal }) => ({ pass: () => this.#report(signal) }),
    })
  }

  /** `path` is the file of reports. */
  static async open(components: CheckComponents, path: string): Promise<CheckSchedule> {
    const { data = [] } = z.array(checkReportSchema).safeParse(await readJsonFile(path))
    return new CheckSchedule(components, path, data)
  }

  async stop(): Promise<void> {
    await this.#reporting[Symbol.asyncDispose]()
  }

  async pass(): Promise<number> {
    const { store, nodeId } = this.#components
    const bySecret = Map.groupBy(store.find('backups', 'nodeId', nodeId), (own) => own.secretId)
    for (const map of [this.#reports, this.#nextAttempts, this.#dueSinceMs])
      for (const id of map.keys()) if (!bySecret.has(id)) map.delete(id)
    for (const [secretId, backups] of bySecret) {
      const inherited = backups.flatMap((other) => checkReportOf(other) ?? [])
      const previous = this.#reports.get(secretId) ?? inherited.find(isBad) ?? inherited[0]
      // Until the first snapshot, and on a standby's node, the repository may not exist.
      const backup = backups.find(({ status, secretKey, isStandby }) => {
        return secretKey !== '' && (isBad(previous) || (status.last && isStandby !== true))
      })
      if (backup !== undefined && this.#isDue(backup, previous)) await this.#check(backup, previous)
    }
    return STEP_MS
  }

  #isDue(backup: Backup, previous: CheckReport | undefined): boolean {
    const { clock, losses } = this.#components
    const [{ secretId }, nowMs] = [backup, clock.monotonicMs()]
    if (losses.delete(secretId)) return true
    const next = this.#nextAttempts.get(secretId)
    if (next !== undefined && nowMs < next.atMs) return false
    if (isBad(previous)) return true
    const sharers = this.#sharers(backup)
    const reports = [this.#reports.get(secretId), ...sharers.map(checkReportOf)]
    if (reports.some((report) => report?.secretId === secretId && this.#isRecent(report))) {
      this.#dueSinceMs.delete(secretId)
      return false
    }
    const sinceMs = this.#dueSinceMs.get(secretId) ?? nowMs
    this.#dueSinceMs.set(secretId, sinceMs)
    const position = [...new Set(sharers.map(({ nodeId }) => nodeId))].indexOf(backup.nodeId)
    return nowMs - sinceMs >= Math.min(position, POSITION_MAX) * STEP_MS
  }

  /** Returns the backups whose checks can replace this one's, in the order of their positions. */
  #sharers(backup: Backup): Backup[] {
    const { store, isLocal } = this.#components
    if (isLocal(backup)) return []
    const rank = ({ nodeId }: Backup): number => Number(this.#isMetered(nodeId))
    return store
      .list('backups')
      .filter(({ secretId }) => secretId === backup.secretId)
      .toSorted((a, b) => rank(a) - rank(b) || (a.nodeId < b.nodeId ? -1 : 1))
  }

  /** A check from the future was timed by a wrong clock, and does not count. */
  #isRecent({ last }: CheckReport): boolean {
    const ageMs = flooredTimeMs(this.#components.clock) - (last?.checkedMs ?? -Infinity)
    return ageMs > -STEP_MS && ageMs < this.#budget().intervalMs
  }

  #isMetered(nodeId: string): boolean {
    const node = this.#components.store.get('nodes', nodeId)
    return node !== undefined && isMetered(node)
  }

  #budget(): (typeof BUDGETS)['normal'] {
    return this.#isMetered(this.#components.nodeId) ? BUDGETS.metered : BUDGETS.normal
  }

  async #check(backup: Backup, previous: CheckReport | undefined): Promise<void> {
    const { clock, log, signal, check } = this.#components
    const [{ secretId }, { intervalMs, ...budget }] = [backup, this.#budget()]
    const retry = { minMs: STEP_MS, maxMs: intervalMs / RECHECKS }
    const repeatAfter = (waitMs: number, failures = 0): void => {
      this.#nextAttempts.set(secretId, { atMs: clock.monotonicMs() + waitMs, failures })
    }
    try {
      const result = await check(backup, { ...budget, packs: previous?.last?.packs ?? [] })
      const last = { ...result, checkedMs: Math.max(0, Math.round(flooredTimeMs(clock))) }
      if (last.damage !== undefined) log.warn(last, 'a backup repository is damaged')
      this.#reports.set(secretId, { secretId, last })
      repeatAfter(last.damage === undefined ? intervalMs : retry.maxMs)
    } catch (error) {
      if (signal.aborted) return
      log.warn({ err: error }, 'cannot check a backup repository')
      const { failures = 0 } = this.#nextAttempts.get(secretId) ?? {}
      // A check that ran out of time has used up the whole budget.
      const isSpent = isSwarmError(error, 'TIMED_OUT')
      repeatAfter(isSpent ? intervalMs : backoffMs(failures, retry), failures + 1)
      if (!isSpent && failures < SILENT_FAILURES) return
      const reason = truncateReportText(errorText(error))
      this.#reports.set(secretId, { ...previous, secretId, error: reason })
    }
    this.#dueSinceMs.delete(secretId)
    this.#reporting.wake()
    await writeJsonFile(this.#path, [...this.#reports.values()])
  }

  async #report(signal: AbortSignal): Promise<void> {
    const { store, nodeId, proposer } = this.#components
    for (const { id } of store.find('backups', 'nodeId', nodeId)) {
      const backup = store.get('backups', id)
      const check = backup && this.#reports.get(backup.secretId)
      if (!backup || !check || isDeepStrictEqual(check, checkReportOf(backup))) continue
      const status = { ...backup.status, check }
      await proposer.propose([{ type: 'observeBackup', id, nodeId, status }], { signal })
    }
  }
}

/** Only the node that holds such a report can withdraw it, so that node never skips a check. */
function isBad(report: CheckReport | undefined): boolean {
  return (report?.last?.damage ?? report?.error) !== undefined
}
