/**
 * Records when the problems in the swarm's list begin and end. Every manager does so, and nothing
 * depends on which one leads. A worker, or a manager without a current replica, can judge only its
 * own contact with the managers. It leaves its other problems open until it can judge them again.
 */
import type { ApiComponents } from '../../api/components.ts'
import { Damper, observedProblems, problemKey, type Decision } from '../../api/problems/damper.ts'
import { refreshCopyProgress } from '../../api/problems/feature-problems.ts'
import { listProblems, statusReport } from '../../api/problems/list-problems.ts'
import { UNCLEAN_RESTART, type Problem } from '../../api/problems/problem.ts'
import { isLeaderless, problemSeverity } from '../../api/problems/severity.ts'
import type { LoopBody, LoopContext, NextPass } from '../../store/loops/loop.ts'
import type { StoredEntry } from './entry.ts'
import type { Journal } from './journal.ts'

/** A shorter problem, such as the missing replicas of a starting service, is not recorded. */
const SETTLE_MS = 10_000

/** A problem is flapping if it begins more often than this. Only then does its end wait longer. */
const FLAPPING = { count: 5, windowMs: 15 * 60_000 }

/** Some problems begin or end without any change to the store, as failures age. */
const POLL_MS = 60_000

/** The problems that describe one node's view, on which the nodes need not agree. */
const OWN_VIEW_KINDS = new Set(['no-leader', 'quorum-lost', 'quorum-at-risk', 'node-error'])

/** The problems that come from other nodes' answers, so that only asking again shows their end. */
const SURVEYED_KINDS = new Set([
  'clock-skew',
  'standby-unready',
  'standby-copy-failing',
  'standby-data-kept',
  'standby-data-removed',
])

interface Components extends LoopContext {
  readonly api: ApiComponents
  readonly journal: Pick<Journal, 'record' | 'openProblems'>
  readonly isCurrent: () => boolean
}

export class ProblemWatch implements LoopBody {
  readonly #components: Components
  readonly #damper = new Damper(SETTLE_MS)
  /** The problems that began within the window for flapping. */
  #beginnings: { readonly key: string; readonly atMs: number }[] = []
  #isPoll = false

  constructor(components: Components) {
    this.#components = components
  }

  /** Makes the next pass a thorough one. */
  markAll(): void {
    this.#isPoll = false
  }

  async pass(): Promise<NextPass> {
    const { api, journal, signal, isCurrent } = this.#components
    const listed = observedProblems(await this.#list())
    if (signal.aborted) return Infinity
    const { controlAvailable, state } = api.swarm.status()
    const canJudgeAll = controlAvailable && isCurrent() && !listed.some(isLeaderless)
    const canJudge = (kind = ''): boolean => canJudgeAll || OWN_VIEW_KINDS.has(kind)
    if (state === 'active' && !controlAvailable) this.#abandonSharedProblems()
    const open = journal.openProblems().filter(({ problem }) => canJudge(problem))
    const nowMs = api.clock.monotonicMs()
    this.#beginnings = this.#beginnings.filter(({ atMs }) => nowMs - atMs < FLAPPING.windowMs)
    const { decisions, nextInMs } = this.#damper.observe(
      // A restart has an entry of its own.
      listed.filter(({ kind }) => canJudge(kind) && kind !== UNCLEAN_RESTART),
      open.map(({ id, problem: kind = '', subjectId }) => {
        const key = problemKey({ kind, subjectId })
        const count = this.#beginnings.filter((each) => each.key === key).length
        return { id, kind, subjectId, recurrences: Math.max(0, count - FLAPPING.count) }
      }),
      nowMs,
    )
    for (const decision of decisions) this.#record(decision, open)
    // Nothing announces that a replica has caught up.
    const isWaiting = controlAvailable && !canJudgeAll && !listed.some(isLeaderless)
    if (isWaiting) return Math.min(nextInMs, SETTLE_MS)
    return Math.min(nextInMs, controlAvailable || listed.length > 0 ? POLL_MS : Infinity)
  }

  /** A thorough report also asks other nodes, and an idle swarm must send nothing. */
  async #list(): Promise<readonly Problem[]> {
    const { api, journal } = this.#components
    const isThorough =
      !this.#isPoll ||
      journal.openProblems().some(({ problem = '' }) => SURVEYED_KINDS.has(problem))
    this.#isPoll = true
    if (isThorough) return await listProblems(api)
    await refreshCopyProgress(api)
    return statusReport(api).Problems
  }

  #record(decision: Decision, open: readonly StoredEntry[]): void {
    const { agoMs } = decision
    if (decision.type === 'end') {
      const began = open.find(({ id }) => id === decision.alertId)
      if (began) this.#end(began, { agoMs, isShared: began.isShared, text: 'ended' })
      return
    }
    const { kind: problem, subjectId, subject, state, reason } = decision.problem
    const counts = /^\d+\/\d+$/.test(state) ? ` (${state})` : ''
    const atMs = this.#components.api.clock.monotonicMs()
    this.#beginnings.push({ key: problemKey(decision.problem), atMs })
    this.#components.journal.record({
      kind: 'problem-began',
      severity: problemSeverity(problem),
      problem,
      subjectId,
      subject,
      message: `${problem}${counts}: ${reason || state}`,
      isShared: !OWN_VIEW_KINDS.has(problem),
      agoMs,
    })
  }

  #abandonSharedProblems(): void {
    const text = 'is no longer watched, because this node is no longer a manager'
    for (const began of this.#components.journal.openProblems()) {
      if (began.isShared === true) this.#end(began, { agoMs: 0, isShared: false, text })
    }
  }

  #end(
    { problem, subjectId, subject }: StoredEntry,
    { text, ...rest }: { agoMs: number; isShared: boolean | undefined; text: string },
  ): void {
    const entry = { problem, subjectId, subject, message: `${problem} ${text}`, ...rest }
    this.#components.journal.record({ kind: 'problem-ended', severity: 'info', ...entry })
  }
}
