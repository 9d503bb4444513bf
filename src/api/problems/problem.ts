/** The problems that a swarm can have. `skein status`, alerts and metrics all use this list. */
import type { StoreView } from '../../store/view.ts'

/** The kind of problem that reports a past event. It lasts only until its alert has begun. */
export const UNCLEAN_RESTART = 'unclean-restart'

/** The kind of problem whose alert begins immediately, because writes have left a service. */
export const STANDBY_ROLLBACK = 'standby-rollback'

/** So does this one, because such writes have been deleted from their node. */
export const STANDBY_DATA_REMOVED = 'standby-data-removed'

export interface Problem {
  /** The kind of problem, such as `policy-violation`. */
  readonly Kind: string
  /**
   * Identifies the object that has the problem, in the same way on every manager: the ID of a node
   * or service, an image digest, `site:NAME`, `sites` or `managers`. A kind and a subject ID occur
   * together only once.
   */
  readonly SubjectID: string
  /** The object's name. */
  readonly Subject: string
  readonly State: string
  // Apply `redactError` before this leaves the swarm.
  /** May quote a health check's output. */
  readonly Reason: string
  /** The next step. It has at most one command, which comes last, so that it can be pasted. */
  readonly Advice: string
  /**
   * When the problem began (RFC 3339), if that is known. This is an estimate that can move
   * forwards while the problem lasts, so it is not part of the problem's identity.
   */
  readonly Since?: string
  /**
   * Set if replicas are missing only because an update, a rollback or a rebalance is replacing
   * them: the ID of the task that it has waited for longest. A new ID shows that it has progressed.
   */
  readonly AwaitedTask?: string
  /** Set if replicas or a standby are still starting, and none has reported an error. */
  readonly Starting?: true
  /** Set if the operator has chosen this state. It then fails no check and causes no alert. */
  readonly Intended?: true
  /** For `node-degraded` and `node-limited`: the services that the problem affects. */
  readonly ServiceIDs?: readonly string[]
  /** The entries of `ServiceIDs` that have a published port which the node cannot open. */
  readonly UnservedServiceIDs?: readonly string[]
  /** The site of the node that has the problem, or the only site that the problem concerns. */
  readonly Site?: string
  /** For the problem of a site: the problems that it explains, and replaces in the list. */
  readonly Includes?: readonly Problem[]
  /** Set if the cause is a lost node whose whole site may follow. No alert begins sooner. */
  readonly AlertDelaySeconds?: number
}

/** Whether the problem is the outage of one site or of all. */
export function isSiteProblem({ Kind }: Pick<Problem, 'Kind'>): boolean {
  return Kind === 'site-offline' || Kind === 'site-unconfirmed'
}

/** Whether the node is in no swarm, but is trying to join one with a token file. */
export function isWaitingToJoin({ State, Reason }: Pick<Problem, 'State' | 'Reason'>): boolean {
  return State === 'inactive' && Reason.includes('not joined with the token file')
}

/** Adds the problems that those of sites include, unless the list has that kind and subject. */
export function withIncluded(problems: readonly Problem[]): Problem[] {
  const all = [...problems, ...problems.flatMap(({ Includes = [] }) => Includes)]
  return [...Map.groupBy(all, identityOf).values()].flatMap((same) => same.slice(0, 1))
}

export function identityOf({ Kind, SubjectID }: Problem): string {
  return `${Kind} ${SubjectID}`
}

/** Runs for every report of the swarm's problems, so it must be cheap. */
export type FindProblems = (store: StoreView, nowMs: number) => readonly Problem[]

/** The problems that an optional feature finds in the store. */
export interface ProblemCheck {
  /** Each needs a comment like those in `problem-kinds.ts`. */
  readonly kinds: readonly string[]
  /** Lists them before the problems of services, which they may explain, instead of last. */
  readonly isCause?: true
  /** Called again for later reports, so it need only load what the store's current state needs. */
  readonly load: (store: StoreView) => Promise<FindProblems>
}

/**
 * Returns the `Since` field for the earliest of `times`. Nodes supply the timestamps, so invalid
 * ones are ignored, and future ones are replaced by the current time.
 */
export function since(
  nowMs: number,
  times: readonly (string | undefined)[],
): Pick<Problem, 'Since'> {
  // The tasks of a large service share a few times.
  const valid = [...new Set(times)]
    .map((time) => Date.parse(time ?? ''))
    .filter((timeMs) => timeMs > 0)
  if (valid.length === 0) return {}
  return { Since: new Date(valid.reduce((a, b) => Math.min(a, b), nowMs)).toISOString() }
}
