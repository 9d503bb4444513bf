/** Reads the load of nodes from a plan. */
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { NodeUsage } from './node-usage.ts'
import type { Plan } from './plan.ts'

/** Computes the load of one node, counting only the tasks for which `shouldCount` is true. */
export function measureNode(
  plan: Plan,
  node: Node,
  shouldCount: (task: Task) => boolean,
): NodeUsage {
  return NodeUsage.of(node, plan.tasksOfNode(node.id).filter(shouldCount))
}

/** Returns the load of the nodes at the task's site, or of all nodes if it is not bound to one. */
export function usagesFor({ store, allocations }: Plan, task: Pick<Task, 'site'>): NodeUsage[] {
  if (task.site === undefined) return allocations.usages()
  return store.find('nodes', 'site', task.site).flatMap(({ id }) => allocations.usageOf(id) ?? [])
}
