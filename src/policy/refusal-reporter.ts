/**
 * Sends a node's policy violations to the audit log, in the background. The first occurrence is
 * reported immediately, and its repeats are counted and reported once per window. Unsent reports
 * are kept in a file, so that they outlast a restart of a node that is cut off. Each has a request
 * ID, so sending it again does not record it twice.
 */
import { rm } from 'node:fs/promises'
import { delay, wallTimeText, type Timer } from '../base/clock.ts'
import { newIdentifier } from '../base/identifiers.ts'
import { readJsonFile, writeJsonFile } from '../base/json-file.ts'
import { TokenBuckets } from '../base/token-buckets.ts'
import { truncate } from '../base/wording.ts'
import {
  REPORTED_RULES_MAX,
  REPORT_NAME_MAX,
  REPORT_RATE,
  REPORT_REASON_MAX,
  violationReport,
  type ViolationReport,
} from '../store/audit/violation-report.ts'
import { fields, identifier, listOf } from '../store/transactions/shape.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { Refusal, Refusals } from './refusals.ts'
import type { BaseComponents } from '../base/components.ts'
import type { LoopHandle, Loops } from '../store/loops/loop.ts'
import { StateWriter } from '../store/loops/state-writer.ts'

/** The minimum time between two reports of one violation. */
export const REPEAT_WINDOW_MS = 10 * 60_000

/** Maximum number of distinct violations that a node tracks. Further ones are only counted. */
export const TRACKED_MAX = 100

const BACKOFF = { minMs: 1_000, maxMs: 30_000 }

export interface ReporterComponents extends BaseComponents {
  readonly proposer: Proposer
  readonly loops: Loops
}

interface Unsent {
  readonly requestId: string
  readonly report: ViolationReport
}

const unsentList = listOf(fields({ requestId: identifier, report: violationReport }))

/** A violation that is waiting to be sent, or whose window is open. */
interface Tracked {
  /** The occurrences since the last report was queued. */
  repeats?: ViolationReport | undefined
  /** Ends the window. It starts when the report has been recorded. */
  timer?: Timer | undefined
}

export class RefusalReporter implements Refusals {
  readonly #components: ReporterComponents
  readonly #nodeId: string
  readonly #tracked = new Map<string, Tracked>()
  readonly #queue: Unsent[] = []
  readonly #loop: LoopHandle
  readonly #saving: StateWriter<readonly Unsent[]>
  readonly #rate: TokenBuckets
  #isClosed = false
  #dropped = 0

  private constructor(components: ReporterComponents, nodeId: string, path: string) {
    this.#components = components
    this.#nodeId = nodeId
    this.#rate = new TokenBuckets(components.clock, REPORT_RATE)
    this.#loop = components.loops.add({
      name: 'policy violation reports',
      runsOn: 'all',
      backoff: BACKOFF,
      load: ({ signal }) => ({ pass: () => this.#send(signal) }),
    })
    this.#saving = new StateWriter(components.loops, 'saving policy violations', (queue) =>
      queue.length > 0 ? writeJsonFile(path, queue) : rm(path, { force: true }),
    )
  }

  /** Resumes sending the reports in the file at `path`, if there is one. */
  static async open(
    components: ReporterComponents,
    { nodeId, path }: { readonly nodeId: string; readonly path: string },
  ): Promise<RefusalReporter> {
    const saved = await readJsonFile(path)
    const reporter = new RefusalReporter(components, nodeId, path)
    if (unsentList(saved) !== undefined) return reporter
    for (const unsent of (saved as readonly Unsent[]).slice(0, TRACKED_MAX)) {
      reporter.#tracked.set(keyOf(unsent.report), {})
      reporter.#queue.push(unsent)
    }
    reporter.#loop.wake()
    return reporter
  }

  record(refusal: Refusal): void {
    if (refusal.violations.length === 0 || this.#isClosed) return
    const report = buildReport(refusal, wallTimeText(this.#components.clock.wallMs()))
    const tracked = this.#tracked.get(keyOf(report))
    if (tracked !== undefined) {
      tracked.repeats = { ...report, count: (tracked.repeats?.count ?? 0) + 1 }
    } else if (this.#makeRoom()) {
      this.#enqueue(report)
    } else {
      this.#dropped += 1
    }
  }

  /** Saves the unsent reports and the counts for the next daemon. */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.#loop[Symbol.asyncDispose]()
    for (const { repeats, timer } of this.#tracked.values()) {
      timer?.cancel()
      if (repeats !== undefined && this.#queue.length < TRACKED_MAX) this.#enqueue(repeats)
    }
    const last = this.#queue.pop()
    if (last !== undefined) {
      const dropped = last.report.dropped + this.#dropped
      this.#queue.push({ ...last, report: { ...last.report, dropped } })
      this.#saving.request(this.#queue)
    }
    await this.#saving.close()
  }

  /** If the table is full, forgets a violation that has nothing left to report. */
  #makeRoom(): boolean {
    if (this.#tracked.size < TRACKED_MAX) return true
    for (const [key, { timer, repeats }] of this.#tracked) {
      if (timer === undefined || repeats !== undefined) continue
      timer.cancel()
      return this.#tracked.delete(key)
    }
    return false
  }

  #enqueue(report: ViolationReport): void {
    this.#tracked.set(keyOf(report), {})
    this.#queue.push({ requestId: newIdentifier(this.#components.random), report })
    this.#saving.request(this.#queue)
    if (this.#queue.length === 1) this.#loop.wake()
  }

  async #send(signal: AbortSignal): Promise<void> {
    const { proposer } = this.#components
    for (let next = this.#queue[0]; next !== undefined; next = this.#queue[0]) {
      await this.#pace(signal)
      const { requestId } = next
      const dropped = this.#dropped
      const report = { ...next.report, dropped: next.report.dropped + dropped }
      const action = { type: 'reportViolation', nodeId: this.#nodeId, report } as const
      await proposer.propose([action], { requestId, signal })
      this.#dropped -= dropped
      this.#queue.shift()
      this.#saving.request(this.#queue)
      this.#openWindow(keyOf(report))
    }
  }

  /** Waits until the rate limit allows another report. */
  async #pace(signal: AbortSignal): Promise<void> {
    for (;;) {
      const seconds = this.#rate.take(this.#nodeId)
      if (seconds === 0) return
      await delay(this.#components.clock, seconds * 1000, signal)
    }
  }

  #openWindow(key: string): void {
    const tracked = this.#tracked.get(key) ?? {}
    this.#tracked.set(key, tracked)
    tracked.timer?.cancel()
    tracked.timer = this.#components.clock.after(REPEAT_WINDOW_MS, () => {
      this.#tracked.delete(key)
      if (tracked.repeats !== undefined) this.#enqueue(tracked.repeats)
    })
  }
}

function buildReport({ workload, violations, requester }: Refusal, at: string): ViolationReport {
  const enforced = violations.filter(({ mode }) => mode === 'enforce')
  const relevant = enforced.length > 0 ? enforced : violations
  // Many violations of one rule must not hide the other rules.
  const firstOfEach = [...Map.groupBy(relevant, ({ rule }) => rule).values()].flatMap((group) =>
    group.slice(0, 1),
  )
  const rules = [...new Set([...firstOfEach, ...relevant])]
    .slice(0, REPORTED_RULES_MAX)
    .map(({ rule, field, reason }) => ({
      rule: short(rule),
      field: short(field),
      reason: short(reason, REPORT_REASON_MAX),
    }))
  return {
    at,
    user: short(requester?.user),
    command: short(requester?.command),
    outcome: enforced.length > 0 ? 'refused' : 'warned',
    kind: workload.kind,
    name: short(workload.name),
    rules,
    count: 1,
    dropped: 0,
  }
}

function short(text = '', length = REPORT_NAME_MAX): string {
  return truncate(text, length).toWellFormed()
}

/** Reports with the same key are repeats of each other. */
function keyOf({ user, command, outcome, kind, name, rules }: ViolationReport): string {
  return JSON.stringify([user, command, outcome, kind, name, rules])
}
