/** Computes what a node's load would be without some of its tasks. */
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Plan } from './plan.ts'
import { isUnassigned } from '../model/task-state.ts'
import { NodeUsage } from './node-usage.ts'

/** Computes the load of one node, counting only the tasks for which `shouldCount` is true. */
export function measureNode(
  plan: Plan,
  node: Node,
  shouldCount: (task: Task) => boolean,
): NodeUsage {
  const usage = new NodeUsage(node)
  for (const task of plan.tasksOfNode(node.id)) {
    if (!isUnassigned(task) && shouldCount(task)) usage.add(task)
  }
  return usage
}
