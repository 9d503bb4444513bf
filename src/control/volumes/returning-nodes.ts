/**
 * Keeps the order in which nodes return from deciding where tasks run. The successor of a task on a
 * down node stays pending if no other node suits it, and would take the first node that came back.
 * For a grace period, a node that has returned therefore takes over nothing from the nodes that
 * were down with it. No site label is needed, and a failover to any other node is not delayed.
 * If the managers were down too, no node is known to have stayed online, so all of them wait, but
 * only for tasks with local volumes.
 *
 * The state is in the nodes' status (`planner/node-planner.ts`), so a new leader and a dry run
 * share it.
 */
import type { Node } from '../../store/tables/nodes.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import { isLost, mayReturn } from '../model/node-condition.ts'
import { isUnassigned } from '../model/task-state.ts'
import type { Plan } from '../plan/plan.ts'
import { maySurviveOutage } from '../state/slots.ts'
import { startsAfresh } from './claims.ts'
import { findSlotData, liveTasks } from './volume-records.ts'

const MINUTE_MS = 60_000

/** Covers the different boot times of a site's machines. A new leader starts it again. */
export const RETURN_GRACE_MS = 5 * MINUTE_MS

/**
 * A failover with local volumes loses writes, so this also covers a disk check or a machine that is
 * switched on by hand. It is finite because an unattended site must recover from a dead machine.
 */
export const DATA_GRACE_MS = 60 * MINUTE_MS

interface Absence {
  readonly node: Node
  readonly hasData: boolean
}

/** Returns the down node that has the pending task's data, or may still run its predecessor. */
export function findAbsence(plan: Plan, task: Task): Absence | undefined {
  const data = findSlotData(plan, task)
  if (data !== undefined && startsAfresh(data)) return undefined
  const origin = data?.current ?? siblings(plan, task).find((old) => maySurviveOutage(plan, old))
  const node = origin && plan.get('nodes', origin.nodeId)
  return node !== undefined && mayReturn(node) ? { node, hasData: data !== undefined } : undefined
}

/** Whether `node` has just returned from an outage that it shared with `absent`. */
export function waitsFor({ status }: Node, { node: absent, hasData }: Absence): boolean {
  if (status.state !== 'ready') return false
  if (hasData && absent.status.hasDataGrace === true) return true
  const isInGrace = hasData ? status.hasDataGrace : status.isReturning
  return isInGrace === true && (absent.status.sinceIndex ?? 0) < (status.sinceIndex ?? 0)
}

/** Returns why the pending task may not be assigned to the node yet, if it may not. */
export function returnWait(plan: Plan, task: Task, nodeId: string): string | undefined {
  const [node, absence] = [plan.get('nodes', nodeId), findAbsence(plan, task)]
  if (node === undefined || absence === undefined || !waitsFor(node, absence)) return undefined
  const minutes = (absence.hasData ? DATA_GRACE_MS : RETURN_GRACE_MS) / MINUTE_MS
  return (
    `waiting up to ${minutes} minutes for node ${absence.node.description.hostname}, ` +
    'because a node that was down with it has returned'
  )
}

/**
 * Whether the task was created to replace one whose node has since returned with it. If that task
 * is outdated, it then waits for the rolling update like any other.
 */
export function isUnneededSuccessor(plan: Plan, task: Task): boolean {
  if (task.nodeId !== '') return false
  return siblings(plan, task).some((other) => {
    if (isUnassigned(other) || isTerminal(other.status.state) || isLost(plan, other)) return false
    return task.meta.createdVersion <= (plan.get('nodes', other.nodeId)?.status.sinceIndex ?? 0)
  })
}

function siblings(plan: Plan, task: Task): readonly Task[] {
  return task.predecessor === undefined ? [] : liveTasks(plan, task)
}
