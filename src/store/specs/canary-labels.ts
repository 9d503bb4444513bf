/** The labels that make a service's updates begin with canaries. */
import type { Labels } from './spec.ts'
import { parseFailoverMs } from './volume-failover.ts'

/** A placement constraint. The tasks on the nodes that meet it are updated first. */
export const CANARY_LABEL = 'skein.update.first'

/** How long the canaries must run before the other tasks are updated. */
export const CANARY_WAIT_LABEL = 'skein.update.wait'

export const CANARY_VALUES = 'a constraint, such as "node.labels.skein.site==north"'

export function canaryConstraint(labels: Labels | undefined): string | undefined {
  return labels?.[CANARY_LABEL]
}

/** Returns undefined if the update waits for a user to promote it. */
export function canaryWaitMs(labels: Labels | undefined): number | undefined {
  return parseFailoverMs(labels?.[CANARY_WAIT_LABEL] ?? '')
}
