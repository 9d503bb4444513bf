/** The node labels that Skein itself interprets. */
import type { Node } from '../tables/nodes.ts'

/** `metered` means that traffic to and from the node costs money, so idle traffic is reduced. */
const LINK_LABEL = 'skein.link'
const METERED = 'metered'
/** An arbitrary name. Metered workers with the same site share one link. */
export const SITE_LABEL = 'skein.site'

/** Whether traffic to and from `node` costs money. */
export function isMetered({ spec }: Pick<Node, 'spec'>): boolean {
  return spec.Labels?.[LINK_LABEL] === METERED
}

type NodeLabels = Readonly<Record<string, string>>

/**
 * Returns the problem with new labels, or undefined if they are valid or unchanged from `before`.
 */
export function nodeLabelProblem(
  labels: NodeLabels = {},
  before: NodeLabels = {},
): string | undefined {
  const value = labels[LINK_LABEL]
  if (value === undefined || value === METERED || value === before[LINK_LABEL]) return undefined
  return `label ${LINK_LABEL} "${value}" is not "${METERED}"`
}
