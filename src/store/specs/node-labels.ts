/** The node labels that Skein itself interprets. */
import type { Node } from '../tables/nodes.ts'

/**
 * The value `metered` means that traffic to and from the node costs money, so idle traffic is
 * reduced.
 */
const LINK_LABEL = 'skein.link'
const METERED = 'metered'
/**
 * Names the node's site; the value is arbitrary. Metered workers at the same site share one link.
 */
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
