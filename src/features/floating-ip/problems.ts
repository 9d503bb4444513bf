/** Finds the labels that cannot work. Each node reports the failures of its own keepalived. */
import type { Problem } from '../../api/problems/problem.ts'
import { isOlder } from '../../host/requirements/installed.ts'
import {
  FLOATING_LABEL,
  floatingLabelProblem,
  hasFloatingLabel,
} from '../../store/specs/floating-label.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'

const FIRST_RELEASE = '0.4.0'

export function labelProblems(store: StoreView): Problem[] {
  const nodes = store.list('nodes')
  return nodes.filter(hasFloatingLabel).flatMap((node) => {
    const finding = examine(node, nodes)
    if (finding === undefined) return []
    const subject = { SubjectID: node.id, Subject: node.description.hostname }
    return { Kind: 'floating-ip-unusable', ...subject, State: 'error', ...finding }
  })
}

function examine(
  node: Node,
  nodes: readonly Node[],
): Pick<Problem, 'Reason' | 'Advice'> | undefined {
  const { engineVersion } = node.description
  const Reason = floatingLabelProblem(node, nodes)
  const Advice = `skein node update --label-add ${FLOATING_LABEL}=ADDRESS/PREFIX ${node.id}`
  if (Reason !== undefined) return { Reason, Advice }
  if (!isOlder(engineVersion, FIRST_RELEASE)) return undefined
  return {
    Reason: `the node runs Skein ${engineVersion}, which ignores the label ${FLOATING_LABEL}`,
    Advice: `upgrade the node to ${FIRST_RELEASE} or later`,
  }
}
