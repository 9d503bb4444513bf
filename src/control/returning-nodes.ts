/**
 * Keeps the order in which nodes return from deciding where tasks run. The successor of a task on a
 * down node stays pending if no other node suits it, and would take the first node that came back.
 * For a grace period, a node that has returned therefore takes over nothing from the nodes that
 * were down with it. No site label is needed, and a failover to any other node is not delayed.
 *
 * The state is in the nodes' status (`node-planner.ts`), so a new leader and a dry run share it.
 */
import { LEFT_MESSAGE, type Node } from '../store/tables/nodes.ts'
import { isTerminal, type Task } from '../store/tables/tasks.ts'
import { isLost, maySurviveOutage } from './orchestrator/slots.ts'
import type { Plan } from './plan.ts'
import { isUnassigned } from './task-state.ts'
import { startsAfresh } from './volumes/claims.ts'
import { findSlotData, hasLocalData } from './volumes/volume-records.ts'

const RETURN_GRACE_MINUTES = 5

/** Covers the different boot times of a site's machines. A new leader starts it again. */
export const RETURN_GRACE_MS = RETURN_GRACE_MINUTES * 60_000

export function mayReturn({ status, spec }: Node): boolean {
  return status.state === 'down' && status.message !== LEFT_MESSAGE && spec.Availability !== 'drain'
}

/** Returns the down node that has the pending task's data, or may still run its predecessor. */
export function absentNodeOf(plan: Plan, task: Task): Node | undefined {
  const data = hasLocalData(plan, task) ? findSlotData(plan, task) : undefined
  if (data !== undefined && startsAfresh(data)) return undefined
  const origin = data?.current ?? siblings(plan, task).find((old) => maySurviveOutage(plan, old))
  const node = origin && plan.get('nodes', origin.nodeId)
  return node !== undefined && mayReturn(node) ? node : undefined
}

/** Whether `node` has just returned from an outage that it shared with `absent`. */
export function waitsFor({ status }: Node, absent: Node): boolean {
  return status.isReturning === true && (absent.status.sinceIndex ?? 0) < (status.sinceIndex ?? 0)
}

/** Returns why the pending task may not be assigned to the node yet, if it may not. */
export function returnWait(plan: Plan, task: Task, nodeId: string): string | undefined {
  const node = plan.get('nodes', nodeId)
  if (node?.status.isReturning !== true) return undefined
  const absent = absentNodeOf(plan, task)
  if (absent === undefined || !waitsFor(node, absent)) return undefined
  return (
    `waiting up to ${RETURN_GRACE_MINUTES} minutes for node ${absent.description.hostname}, ` +
    'because a node that was down with it has returned'
  )
}

/**
 * Whether the task was created to replace one whose node has since returned with it. If that task
 * is outdated, it then waits for its turn in the rolling update like any other.
 */
export function isUnneededSuccessor(plan: Plan, task: Task): boolean {
  if (task.nodeId !== '') return false
  return siblings(plan, task).some((other) => {
    if (isUnassigned(other) || isTerminal(other.status.state) || isLost(plan, other)) return false
    return task.meta.createdVersion <= (plan.get('nodes', other.nodeId)?.status.sinceIndex ?? 0)
  })
}

function siblings(plan: Plan, { serviceId, slot, predecessor }: Task): readonly Task[] {
  return predecessor === undefined ? [] : (plan.slots.get(serviceId, slot)?.live ?? [])
}
