/** The scheduler's rule for tasks that run in a user namespace. */
import { pluralise } from '../../base/wording.ts'
import { isRemapped, isolationConflict, remapConflict } from '../../store/specs/user-namespace.ts'
import { runtimeFor } from '../../store/tables/node-runtimes.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { NodeUsage } from '../plan/node-usage.ts'

interface Requirements {
  readonly task: Task
  readonly isOnHostNetwork: boolean
}

interface Rejection {
  readonly requirements: Requirements
  readonly usages: readonly NodeUsage[]
}

export const userNamespace = {
  name: 'user-namespace',
  accepts: (requirements: Requirements, { node }: NodeUsage): boolean =>
    remapObstacle(requirements, node) === undefined,
  explain(nodes: number, { requirements, usages }: Rejection): string {
    const [reason = ''] = usages.flatMap(({ node }) => remapObstacle(requirements, node) ?? [])
    return `cannot remap users on ${pluralise(nodes, 'node')}: ${reason}`
  },
}

/** Returns why the node cannot remap the task, if it would have to. */
export function remapObstacle(
  { task: { spec }, isOnHostNetwork }: Requirements,
  { description }: Node,
): string | undefined {
  if (!isRemapped(spec, description.remapsByDefault)) return undefined
  return (
    remapConflict(spec, { ...spec.RunOptions, isOnHostNetwork }) ??
    isolationConflict(runtimeFor(spec, description)?.isolation) ??
    description.remapProblem
  )
}
