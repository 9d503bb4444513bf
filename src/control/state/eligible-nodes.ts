/** The nodes on which a global service or job runs. */
import { features } from '../../store/features.ts'
import type { FormatSource } from '../../store/format.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import { meetsConstraintExpressions } from '../model/constraints.ts'
import { isUsable } from '../model/node-condition.ts'
import { meetsPlatforms } from '../model/platforms.ts'
import { serviceOnNode } from '../model/canaries.ts'

/** Whether the node should run a task of this global service. */
export function isEligible(store: FormatSource, service: Service, node: Node): boolean {
  const template = serviceOnNode(service, node).spec.TaskTemplate
  return (
    isUsable(node) &&
    meetsConstraintExpressions(template.Placement?.Constraints, node) &&
    meetsPlatforms({ spec: template }, node, features(store))
  )
}
