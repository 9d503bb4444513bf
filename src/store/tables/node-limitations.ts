/** What a node reports that it cannot do for its tasks, with the cause and the fix. */
import { fields, listOf, text } from '../transactions/shape.ts'

/**
 * Something that a service can rely on. Every service relies on `tasks`. Nodes of different
 * releases exchange these names, so they never change.
 */
export type ServiceNeed =
  | 'tasks'
  | 'published-ports'
  | 'overlay-networks'
  | 'memory-limit'
  | 'swap-limit'
  | 'swappiness'
  | 'cpu-limit'
  | 'pids-limit'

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
}

/** Receives the limitations of this node from the components that find them. */
export interface LimitationReporter {
  /** Replaces the limitation that was reported under `topic`. Undefined withdraws it. */
  set(topic: string, limitation: Limitation | undefined): void
}

const limitationList = listOf(fields({ affects: listOf(text), message: text, advice: text }))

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
