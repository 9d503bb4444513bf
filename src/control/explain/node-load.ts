/**
 * A node's load, along with the tasks that make it up. A load is never modified, so changes can be
 * tried out on copies.
 */
import type { Node } from '../../store/tables/nodes.ts'
import { holdsResources, type Task } from '../../store/tables/tasks.ts'
import type { Plan } from '../plan/plan.ts'
import { isPending, isUnassigned } from '../model/task-state.ts'
import { NodeUsage } from '../plan/node-usage.ts'
import { reservedNodeId } from '../scheduler/home.ts'
import { buildRequirements } from '../scheduler/requirements.ts'
import { findHome } from '../scheduler/volume-placement.ts'

export interface NodeLoad {
  readonly node: Node
  readonly tasks: readonly Task[]
  readonly usage: NodeUsage
}

/** Returns the load of every node. Tasks for which `isLeftOut` is true do not count. */
export function readLoads(plan: Plan, isLeftOut: (task: Task) => boolean): NodeLoad[] {
  const reservations = Map.groupBy(homeReservations(plan), ({ nodeId }) => nodeId)
  return plan.list('nodes').map((node) => {
    const assigned = plan
      .tasksOfNode(node.id)
      .filter((task) => !isUnassigned(task) && holdsResources(task))
    const reserved = reservations.get(node.id) ?? []
    const usage = new NodeUsage(node, plan.allocations.usageOf(node.id))
    for (const task of reserved) usage.add(task)
    return withoutTasks({ node, tasks: [...assigned, ...reserved], usage }, isLeftOut)
  })
}

/** Returns the pending tasks for which the scheduler keeps room on the node that has their data. */
function homeReservations(plan: Plan): Task[] {
  return plan.tasksOfNode('').flatMap((task) => {
    const service = plan.get('services', task.serviceId)
    const home = service && isPending(task) ? findHome(plan, service, task) : undefined
    const nodeId = home && reservedNodeId(plan, task, home)
    if (service === undefined || nodeId === undefined) return []
    const genericResources = buildRequirements(task, service, plan.store).resources
    return { ...task, nodeId, ports: service.endpoint?.ports ?? [], genericResources }
  })
}

/** Returns the load without the tasks for which `isLeftOut` is true. */
export function withoutTasks(load: NodeLoad, isLeftOut: (task: Task) => boolean): NodeLoad {
  if (!load.tasks.some(isLeftOut)) return load
  const usage = new NodeUsage(load.node, load.usage)
  for (const task of load.tasks.filter(isLeftOut)) usage.remove(task)
  return { node: load.node, tasks: load.tasks.filter((task) => !isLeftOut(task)), usage }
}

/** Returns the same load on a modified node. */
export function withNode({ tasks, usage }: NodeLoad, node: Node): NodeLoad {
  return { node, tasks, usage: new NodeUsage(node, usage) }
}
