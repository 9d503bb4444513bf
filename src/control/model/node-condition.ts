/**
 * The condition of a node, and what it means for the node's tasks. A node is *up* unless the leader
 * has marked it as down or it has been removed. It is *ready* once the leader has also reached it.
 */
import { LEFT_MESSAGE, type Node } from '../../store/tables/nodes.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isUnassigned } from './task-state.ts'

/** A store or a plan. */
type View = Pick<StoreView, 'get'>

export function isReady(view: View, nodeId: string): boolean {
  return view.get('nodes', nodeId)?.status.state === 'ready'
}

export function isUp(view: View, nodeId: string): boolean {
  return (view.get('nodes', nodeId)?.status.state ?? 'down') !== 'down'
}

/** A node that has been removed is neither up nor down. */
export function isDown(view: View, nodeId: string): boolean {
  return view.get('nodes', nodeId)?.status.state === 'down'
}

export function isDrained(view: View, nodeId: string): boolean {
  return view.get('nodes', nodeId)?.spec.Availability === 'drain'
}

export function isNodePaused(view: View, nodeId: string): boolean {
  return view.get('nodes', nodeId)?.spec.Availability === 'pause'
}

/** Whether the node's ID will never be used again. */
export function isGone(view: View, nodeId: string): boolean {
  const node = view.get('nodes', nodeId)
  return node === undefined || node.status.message === LEFT_MESSAGE
}

/** Whether tasks may stay on the node. */
export function isUsable(node: Node | undefined): boolean {
  return node !== undefined && node.status.state !== 'down' && node.spec.Availability !== 'drain'
}

/** Whether the node is down, and will be usable if it comes back. */
export function mayReturn({ status, spec }: Node): boolean {
  return status.state === 'down' && status.message !== LEFT_MESSAGE && spec.Availability !== 'drain'
}

/** Whether the task's node is removed, down or drained. */
export function isLost(view: View, task: Task): boolean {
  return !isUnassigned(task) && !isUsable(view.get('nodes', task.nodeId))
}

/** Whether the task has released its resources, as far as the leader knows. */
export function hasStopped(view: View, task: Task): boolean {
  return isTerminal(task.status.state) || isUnassigned(task) || !isUp(view, task.nodeId)
}
