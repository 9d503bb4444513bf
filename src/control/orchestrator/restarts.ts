/**
 * How the leader replaces tasks that ended but should be running. A node restarts its own tasks
 * (`agent/local-restarts.ts`), so the leader acts only where the node cannot: the node is down,
 * drained or gone (a new task elsewhere, at once); the node rejected the task (a new task anywhere,
 * by the restart policy); the node is well but has not created the successor within a grace period
 * (the leader then creates the same one). Also starts a replacement once the task before it has
 * stopped. What ran on a node that is down stays wanted until its successor runs: the node may come
 * back first.
 */
import type { Service } from '../../store/tables/services.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { features } from '../../store/features.ts'
import {
  isInterrupted,
  restartDelayNs,
  successorOf,
  wantsRestart,
} from '../../store/specs/restart-policy.ts'
import type { Plan } from '../plan.ts'
import type { Observations } from '../observations.ts'
import { hasStopped, isLost, isServing, mayComeBack, maybeCreateTask, type Slot } from './slots.ts'

/** How long beyond the policy's delay a healthy node may take to restart its own task. */
export const LEADER_RESTART_GRACE_MS = 15_000

/** How long a replacement waits for the task before it to stop (swarmkit: 1 minute). */
const OLD_TASK_WAIT_MS = 60_000

const NANOSECONDS_PER_MS = 1_000_000

/** One service, and what is needed to plan for it. */
export interface ServiceContext {
  readonly plan: Plan
  readonly service: Service
  readonly observations: Observations
}

/** Restarts or replaces the tasks of `slot` that should be running and are not. */
export function restartInSlot(context: ServiceContext, slot: Slot): void {
  for (const task of slot.live) {
    if (isLost(context.plan, task)) onLost(context, slot, task)
    else if (isTerminal(task.status.state)) onEnded(context, slot, task)
    else if (task.desiredState === 'ready') maybeRun(context, slot, task)
  }
}

function onLost(context: ServiceContext, slot: Slot, task: Task): void {
  const { plan } = context
  if (mayComeBack(plan, task)) {
    const later = slot.live.slice(slot.live.indexOf(task) + 1)
    if (later.length === 0) succeed(context, slot, task)
    else if (later.some((other) => isServing(plan, other))) shutDown(context, task)
    return
  }
  const ended = isTerminal(task.status.state)
  const isOver = ended && !wantsRestart(task)
  // A global slot is its node's: nothing replaces its task elsewhere.
  if (isOver || slot.nodeId !== '' || !isLastWanted(slot, task)) shutDown(context, task)
  else replace(context, slot, task, task.attempt + Number(ended && !isInterrupted(task)))
}

function onEnded(context: ServiceContext, slot: Slot, task: Task): void {
  const { plan, service, observations } = context
  if (!wantsRestart(task)) {
    shutDown(context, task)
    return
  }
  const refused = task.status.state === 'rejected' || task.nodeId === ''
  const delayMs = restartDelayNs(task.spec.RestartPolicy) / NANOSECONDS_PER_MS
  const dueMs = observations.endedMs(task.id) + delayMs + (refused ? 0 : LEADER_RESTART_GRACE_MS)
  if (dueMs > plan.context.nowMs) {
    plan.wake(service.id, dueMs)
    return
  }
  if (!isLastWanted(slot, task)) shutDown(context, task)
  else if (refused) replace(context, slot, task, task.attempt + 1)
  else succeedOnNode(context, task)
}

function shutDown({ plan }: ServiceContext, task: Task): void {
  if (plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
}

/** A new task in the slot, on any node, and the end of `task`; or neither. */
function replace(context: ServiceContext, slot: Slot, task: Task, attempt: number): void {
  if (succeed(context, slot, task, attempt)) context.plan.setDesiredState(task, 'shutdown')
}

/** A new task in the slot, on any node; returns whether the plan had room for it. */
function succeed(
  { plan, service }: ServiceContext,
  { number, nodeId }: Slot,
  predecessor: Task,
  attempt = predecessor.attempt,
): boolean {
  const seed = { number, nodeId, desiredState: 'running', predecessor, attempt } as const
  return maybeCreateTask(plan, service, seed, 1)
}

/** The successor that the node should have made itself: same id, spec, node and address. */
function succeedOnNode(context: ServiceContext, task: Task): void {
  const { plan } = context
  const successor = successorOf(
    task,
    plan.status('assigned', 'restarted by the leader'),
    features(plan.store),
  )
  if (plan.get('tasks', successor.id) !== undefined) {
    shutDown(context, task)
    return
  }
  if (plan.maybeCreateTask(successor, 1)) plan.setDesiredState(task, 'shutdown')
}

/** Lets a task with desired state READY run once all older ones in its slot have stopped. */
function maybeRun(context: ServiceContext, slot: Slot, task: Task): void {
  const { plan, service, observations } = context
  const older = slot.tasks.slice(0, slot.tasks.indexOf(task))
  const deadlineMs = observations.knownMs(task.id) + OLD_TASK_WAIT_MS
  const waiting = older.some((other) => !hasStopped(plan, other))
  if (waiting && plan.context.nowMs < deadlineMs) {
    plan.wake(service.id, deadlineMs)
    return
  }
  if (plan.hasCapacity()) plan.setDesiredState(task, 'running')
}

/** Whether `task` is the newest wanted one of its slot, so that its successor is due. */
function isLastWanted(slot: Slot, task: Task): boolean {
  return slot.live.at(-1)?.id === task.id
}
