/**
 * Decides when the alert for a problem begins and ends. The timeline damps its entries in the same
 * way, but counts only the recurrences of a problem that is flapping.
 *
 * - It begins once the problem has lasted for `forMs`. Time without the problem is subtracted, so
 *   a problem that is present most of the time is reported even if it is often interrupted.
 *   The count restarts whenever a rollout that causes the problem makes progress.
 * - It ends once the problem has been gone for `forMs` without interruption. That time doubles
 *   whenever the problem returns soon after its alert ended. A problem does not count as gone
 *   while its subject is out of service, because it may only have turned into a worse one.
 * - A problem that the problem of a site includes begins no alert, but is not gone either.
 * - An unclean restart has already happened, so its alert begins immediately. A restart with
 *   another state is a new one, whose alert begins as soon as the previous alert has ended.
 * - The alert about a takeover that has left writes behind also begins immediately.
 *
 * The damper has no timers and does no I/O. Its state is not replicated: a new leader starts
 * counting from zero, which can delay a decision but never causes one.
 */
import { backoffMs } from '../../base/backoff.ts'
import type { Alert as StoredAlert } from '../../store/tables/alerts.ts'
import { redactError, redactFailedCommand } from '../access/reader-view.ts'
import {
  STANDBY_DATA_REMOVED,
  STANDBY_ROLLBACK,
  UNCLEAN_RESTART,
  withIncluded,
  type Problem,
} from './problem.ts'
import { isOutage } from './severity.ts'

/** Upper limit for the doubled delay before an alert ends. */
export const HOLD_MAX_MS = 30 * 60_000

/** A problem counts as a recurrence if its alert begins this soon after the previous one ended. */
export const RECURRENCE_WINDOW_MS = 60 * 60_000

/** An alert about a restart ends this soon, so that it does not hide the next restart. */
const RESTART_HOLD_MS = 60_000

const UNCONFIRMED_KINDS: ReadonlySet<string> = new Set(['node-unconfirmed', 'site-unconfirmed'])

/** The fields of an alert that describe its problem. */
export type Description = Pick<
  StoredAlert,
  'kind' | 'subjectId' | 'subject' | 'state' | 'reason' | 'advice'
>

/** A decision of the damper. `agoMs` is the time since the problem appeared or disappeared. */
export type Decision = { readonly agoMs: number } & (
  | { readonly type: 'begin'; readonly problem: Description; readonly recurrences: number }
  | { readonly type: 'end'; readonly alertId: string }
)

type Alert = Pick<StoredAlert, 'id' | 'kind' | 'subjectId' | 'recurrences'> &
  Partial<Pick<StoredAlert, 'state'>>

export interface ObservedProblem extends Description {
  /** See `Problem.AwaitedTask`. */
  readonly awaitedTask?: string | undefined
  /** See `Problem.AlertDelaySeconds`. */
  readonly delayMs?: number
  /** Set if another alerter or a site's problem reports it. It then only keeps alerts firing. */
  readonly isReportedElsewhere?: boolean
}

/** A problem without an alert. */
interface Candidate {
  readonly firstSeenMs: number
  /** Time with the problem, minus time without it, up to the last observation. */
  readonly balanceMs: number
  readonly isPresent: boolean
  readonly awaitedTask: string | undefined
}

interface Evaluation {
  /** Each observation repeats a decision until the firing alerts reflect it. */
  readonly decisions: readonly Decision[]
  /** The time until another decision is due if nothing changes, or infinity. */
  readonly nextInMs: number
}

/** Identifies a problem over time. A lost quorum and a missing leader are the same outage. */
export function problemKey({ kind, subjectId }: Pick<Alert, 'kind' | 'subjectId'>): string {
  return `${kind === 'quorum-lost' ? 'no-leader' : kind} ${subjectId}`
}

/**
 * Returns the problems that are worth reporting, without the parts that may hold secrets. A node
 * that stays unconfirmed is reported as down, after the grace period that the operator chose.
 */
export function observedProblems(problems: readonly Problem[]): ObservedProblem[] {
  const listed = new Set(problems)
  return withIncluded(problems)
    .filter(({ Intended, Kind }) => Intended !== true && !UNCONFIRMED_KINDS.has(Kind))
    .map((problem) => ({
      kind: problem.Kind,
      subjectId: problem.SubjectID,
      subject: problem.Subject,
      state: problem.State,
      reason: redactFailedCommand(redactError(problem.Reason)),
      advice: problem.Advice,
      awaitedTask: problem.AwaitedTask,
      delayMs: (problem.AlertDelaySeconds ?? 0) * 1000,
      isReportedElsewhere: !listed.has(problem),
    }))
}

function isAbout(alert: Alert, problem: ObservedProblem | undefined): boolean {
  return problem !== undefined && (alert.kind !== UNCLEAN_RESTART || alert.state === problem.state)
}

export class Damper {
  readonly #forMs: number
  #observedMs = 0
  #candidates = new Map<string, Candidate>()
  /** The time since which the problem of each firing alert has been gone, by alert ID. */
  #goneSinceMs = new Map<string, number>()
  readonly #ended = new Map<string, { readonly atMs: number; readonly recurrences: number }>()

  constructor(forMs: number) {
    this.#forMs = forMs
  }

  /** `nowMs` is monotonic. The previous observation is assumed to have held until now. */
  observe(
    problems: readonly ObservedProblem[],
    firing: readonly Alert[],
    nowMs: number,
  ): Evaluation {
    for (const [key, { atMs }] of this.#ended) {
      if (nowMs - atMs > RECURRENCE_WINDOW_MS) this.#ended.delete(key)
    }
    const own = problems.filter(({ isReportedElsewhere }) => isReportedElsewhere !== true)
    const present = new Map(own.map((problem) => [problemKey(problem), problem]))
    const down = new Set(problems.filter(isOutage).map(({ subjectId }) => subjectId))
    const all = new Map(problems.map((problem) => [problemKey(problem), problem]))
    const gone = firing.filter(
      (alert) => !isAbout(alert, all.get(problemKey(alert))) && !down.has(alert.subjectId),
    )
    for (const alert of firing) present.delete(problemKey(alert))
    const ends = this.#findEnds(gone, nowMs)
    const beginnings = this.#findBeginnings(present, nowMs)
    this.#observedMs = nowMs
    return {
      decisions: [...ends.decisions, ...beginnings.decisions],
      nextInMs: Math.min(ends.nextInMs, beginnings.nextInMs),
    }
  }

  #waitMs(problem: ObservedProblem | undefined): number {
    return Math.max(this.#forMs, problem?.delayMs ?? 0)
  }

  #findEnds(gone: readonly Alert[], nowMs: number): Evaluation {
    this.#goneSinceMs = new Map(gone.map(({ id }) => [id, this.#goneSinceMs.get(id) ?? nowMs]))
    const decisions: Decision[] = []
    let nextInMs = Number.POSITIVE_INFINITY
    for (const alert of gone) {
      const agoMs = nowMs - (this.#goneSinceMs.get(alert.id) ?? nowMs)
      const minMs = Math.min(
        this.#forMs,
        alert.kind === UNCLEAN_RESTART ? RESTART_HOLD_MS : Infinity,
      )
      const range = { minMs, maxMs: Math.max(minMs, HOLD_MAX_MS) }
      const remainingMs = backoffMs(alert.recurrences, range) - agoMs
      if (remainingMs > 0) {
        nextInMs = Math.min(nextInMs, remainingMs)
        continue
      }
      decisions.push({ type: 'end', alertId: alert.id, agoMs })
      this.#ended.set(problemKey(alert), { atMs: nowMs, recurrences: alert.recurrences })
      this.#candidates.delete(problemKey(alert))
    }
    return { decisions, nextInMs }
  }

  #findBeginnings(unreported: ReadonlyMap<string, ObservedProblem>, nowMs: number): Evaluation {
    const elapsedMs = nowMs - this.#observedMs
    const candidates = new Map<string, Candidate>()
    for (const [key, candidate] of this.#candidates) {
      const { balanceMs: before, isPresent } = candidate
      const balanceMs = Math.min(
        this.#waitMs(unreported.get(key)),
        before + (isPresent ? elapsedMs : -elapsedMs),
      )
      const { awaitedTask = candidate.awaitedTask } = unreported.get(key) ?? {}
      if (balanceMs <= 0 || awaitedTask !== candidate.awaitedTask) continue
      candidates.set(key, { ...candidate, balanceMs, isPresent: unreported.has(key) })
    }
    const decisions: Decision[] = []
    let nextInMs = Number.POSITIVE_INFINITY
    for (const [key, problem] of unreported) {
      const candidate = candidates.get(key) ?? {
        firstSeenMs: nowMs,
        balanceMs: 0,
        isPresent: true,
        awaitedTask: problem.awaitedTask,
      }
      candidates.set(key, candidate)
      const hasHappened = [UNCLEAN_RESTART, STANDBY_ROLLBACK, STANDBY_DATA_REMOVED].includes(
        problem.kind,
      )
      const remainingMs = hasHappened ? 0 : this.#waitMs(problem) - candidate.balanceMs
      if (remainingMs > 0) {
        nextInMs = Math.min(nextInMs, remainingMs)
        continue
      }
      const recurrences = (this.#ended.get(key)?.recurrences ?? -1) + 1
      decisions.push({ type: 'begin', problem, recurrences, agoMs: nowMs - candidate.firstSeenMs })
    }
    this.#candidates = candidates
    return { decisions, nextInMs }
  }
}
