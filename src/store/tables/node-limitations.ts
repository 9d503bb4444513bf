/** What a node reports that it cannot do for its tasks, with the cause and the fix. */
import { fields, listOf, maybe, text } from '../transactions/shape.ts'

/**
 * Something that a service can rely on. Every service relies on `tasks`. Nodes of different
 * releases exchange these names, so they never change.
 */
export type ServiceNeed =
  | 'tasks'
  | 'published-ports'
  | 'overlay-networks'
  | 'network-rules'
  | 'memory-limit'
  | 'swap-limit'
  | 'swappiness'
  | 'cpu-limit'
  | 'pids-limit'
  | 'journald'

export interface Limitation {
  /** The limitation is a problem only for the services that rely on one of these. */
  readonly affects: readonly ServiceNeed[]
  /** The effect and its cause. It is replicated, so it must not hold counters or times. */
  readonly message: string
  /** Instructions for fixing it on the node. */
  readonly advice: string
  /**
   * Set if the operator chose this, or if no host could do better. Deployments still get a warning,
   * but `info` omits it, and its problem is intended.
   */
  readonly isExpected?: true
  /**
   * Set if the node has tried to do something and keeps retrying. Such a failure is a problem of
   * its own kind, and causes no warning at deployment. If `affects` is empty, it always counts.
   */
  readonly isFailure?: true
  /** If set, only the services with these IDs are affected. */
  readonly services?: readonly string[]
}

/** Receives the limitations of this node from the components that find them. */
export interface LimitationReporter {
  /** Replaces the limitation that was reported under `topic`. Undefined withdraws it. */
  set(topic: string, limitation: Limitation | undefined): void
}

/** Builds the report of a failure, or returns undefined if there are no causes. */
export function failureOf(
  causes: readonly string[] = [],
  {
    effect,
    ...details
  }: Partial<Pick<Limitation, 'affects' | 'services' | 'advice'>> & {
    readonly effect?: string
  } = {},
): Limitation | undefined {
  if (causes.length === 0) return undefined
  const cause = [...new Set(causes)].toSorted().join('; ')
  const message = effect === undefined ? cause : `${effect}: ${cause}`
  const advice = 'the node keeps retrying; for the cause, run on it: skein doctor'
  return { isFailure: true, affects: [], message, advice, ...details }
}

const limitationList = listOf(
  fields({ affects: listOf(text), message: text, advice: text, services: maybe(listOf(text)) }),
)

/**
 * Returns the limitations in a node's description. Older releases store the field unchecked, so
 * rejecting a malformed one when the log is applied would make replicas diverge.
 */
export function limitationsOf(description: {
  readonly limitations?: readonly Limitation[]
}): readonly Limitation[] {
  const { limitations = [] } = description
  return limitationList(limitations) === undefined ? limitations : []
}
