/** Labels of nodes that Skein itself obeys. */
import type { Node } from '../tables/nodes.ts'

/** `metered`: each byte to or from this node costs, so an idle swarm says little there. */
const LINK_LABEL = 'skein.link'
const METERED = 'metered'
/** Any name: metered workers with the same one are behind the same line. */
export const SITE_LABEL = 'skein.site'

/** Whether each byte to or from `node` costs. */
export function isMetered({ spec }: Pick<Node, 'spec'>): boolean {
  return spec.Labels?.[LINK_LABEL] === METERED
}

type NodeLabels = Readonly<Record<string, string>>

/** Why new labels cannot be obeyed; undefined: they can, or the node had them `before`. */
export function nodeLabelFault(
  labels: NodeLabels = {},
  before: NodeLabels = {},
): string | undefined {
  const value = labels[LINK_LABEL]
  if (value === undefined || value === METERED || value === before[LINK_LABEL]) return undefined
  return `label ${LINK_LABEL} "${value}" is not "${METERED}"`
}
