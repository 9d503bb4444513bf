/** Names tasks and their nodes for display. */
import type { NodeJson } from '../../api/nodes/node-json.ts'
import type { ServiceJson } from '../../api/services/service-json.ts'
import type { TaskJson } from '../../api/services/task-json.ts'

/** Display names of a task and its node. */
export interface TaskNames {
  readonly task: string
  readonly node: string
}

export function unresolvedNames(task: TaskJson): TaskNames {
  return { task: `${task.ServiceID}.${slotText(task)}`, node: task.NodeID ?? '' }
}

/**
 * Returns a function that names a task and its node by service name and host name instead of by ID.
 */
export function createNameResolver(
  services: readonly ServiceJson[],
  nodes: readonly NodeJson[],
): (task: TaskJson) => TaskNames {
  const serviceNames = new Map(services.map((service) => [service.ID, service.Spec.Name]))
  const hostnames = new Map(nodes.map((node) => [node.ID, node.Description.Hostname]))
  return (task) => ({
    task: `${serviceNames.get(task.ServiceID) ?? task.ServiceID}.${slotText(task)}`,
    node: hostnames.get(task.NodeID ?? '') ?? task.NodeID ?? '',
  })
}

/**
 * Returns the task's slot number as text. Tasks of global services have no slot, so the node ID is
 * used instead.
 */
function slotText(task: TaskJson): string {
  return task.Slot === undefined ? (task.NodeID ?? '') : String(task.Slot)
}
