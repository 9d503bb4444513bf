/**
 * Carries out the move of one replica. The new task is created for the chosen node while the old
 * task keeps running. The old task is stopped once the new one is running (`start-first`), or has
 * its image and is ready to start (`stop-first`). Until then, the move can be dropped at no cost.
 *
 *   moving ─new task ran for the monitoring period and the delay─► moved
 *      ├─new task failed─► returning ─replica is back on its old node─► failed
 *      └─a node was lost, or the service changed─► (dropped)
 *
 * Each step is derived from the tasks, so a new leader, or a pass after a full plan, repeats it.
 */
import type { ReplicaMove } from '../../store/tables/rebalance-status.ts'
import type { Service } from '../../store/tables/services.ts'
import { compareTaskStates, isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { ServiceContext } from '../orchestrator/service-work.ts'
import type { UpdateSettings } from '../orchestrator/update-settings.ts'
import { isLost, isServing, maybeCreateTask } from '../orchestrator/slots.ts'
import type { Slot } from '../indexes/slot-index.ts'
import type { Plan } from '../plan.ts'
import { meetsConstraintExpressions } from '../scheduler/constraints.ts'
import { wouldFit } from '../scheduler/fit-check.ts'
import { isUnassigned, shouldRun } from '../task-state.ts'
import { awaitsHandover } from '../../store/specs/task-handover.ts'
import { features } from '../../store/features.ts'
import { isAtSite } from '../sites/site-slots.ts'

/** A service that is being rebalanced, and its update settings. */
export interface MoveContext extends ServiceContext {
  readonly settings: UpdateSettings
}

/** Whether the move still needs attention. */
export function isInProgress({ state }: ReplicaMove): boolean {
  return state === 'moving' || state === 'returning'
}

/**
 * Whether the slot has a move whose old task is still serving. The orchestrator must leave such a
 * slot alone, because it would treat the new task as a duplicate or start it too early.
 */
export function isHeldByMove(plan: Plan, { rebalanceStatus }: Service, slot: Slot): boolean {
  if (rebalanceStatus?.state !== 'running' || slot.live.length < 2) return false
  return rebalanceStatus.moves.some((move) => {
    return move.slot === slot.number && isInProgress(move) && servingTask(plan, move) !== undefined
  })
}

/** Creates the move's new task. Returns false if it does not fit in the plan. */
export function maybeStartMove(
  { plan, service, settings }: MoveContext,
  move: ReplicaMove,
): boolean {
  const isHandover = settings.order === 'stop-first' && features(plan.store).handovers
  return maybeCreateTask(plan, service, {
    handover: isHandover ? {} : undefined,
    id: move.newTaskId,
    number: move.slot,
    nodeId: move.toNodeId,
    desiredState: settings.order === 'start-first' ? 'running' : 'ready',
    predecessor: plan.get('tasks', move.oldTaskId),
  })
}

/**
 * Advances a move by one step, and returns its new state, or undefined if it has been dropped. With
 * `shouldDrop`, it is dropped unless its old task has already been stopped.
 */
export function advanceMove(
  context: MoveContext,
  move: ReplicaMove,
  { slot, shouldDrop }: { readonly slot: Slot; readonly shouldDrop: boolean },
): ReplicaMove['state'] | undefined {
  const { plan } = context
  if (!plan.hasCapacity(slot.live.length)) return move.state
  const task = plan.get('tasks', move.newTaskId)
  if (move.state === 'returning' || (task !== undefined && hasFailed(context, task))) {
    return sendBack(context, move, slot)
  }
  const old = servingTask(plan, move)
  if (old === undefined) return task && monitor(context, task)
  if (task !== undefined && !shouldDrop && handOver(context, old, task)) return 'moving'
  stopAllExcept(plan, slot, old)
  return undefined
}

/** Returns the move's old task, if it is still serving. */
function servingTask(plan: Plan, { oldTaskId }: ReplicaMove): Task | undefined {
  const task = plan.get('tasks', oldTaskId)
  return task !== undefined && shouldRun(task) && isServing(plan, task) ? task : undefined
}

/** Whether the task never ran, or failed within the monitoring period, through its own fault. */
function hasFailed({ plan, service, observations, settings }: MoveContext, task: Task): boolean {
  if (task.status.state !== 'failed' && task.status.state !== 'rejected') return false
  const node = plan.get('nodes', task.nodeId)
  const constraints = service.spec.TaskTemplate.Placement?.Constraints
  if (node === undefined || !meetsConstraintExpressions(constraints, node)) return false
  if (!isAtSite(node, task.site)) return false
  const runningMs = observations.runningSinceMs(task.id) ?? Infinity
  return observations.endedAtMs(task.id) - runningMs <= settings.monitorMs
}

/** Stops the old task if the new one can take over. Returns false if it never will. */
function handOver(context: MoveContext, old: Task, task: Task): boolean {
  const { plan, service, observations, settings } = context
  if (!shouldRun(task) || isTerminal(task.status.state) || isLost(plan, task)) return false
  if (isUnassigned(task)) {
    // Another task took the room on the node. Giving up only after a while limits the retry rate.
    const deadlineMs = observations.firstSeenMs(task.id) + settings.monitorMs
    plan.requeueAt(service.id, deadlineMs)
    return plan.context.nowMs < deadlineMs
  }
  if (compareTaskStates(task.status.state, task.desiredState) < 0) return true
  plan.setDesiredState(old, 'shutdown')
  if (awaitsHandover(task)) plan.setDesiredState(task, 'running')
  else observations.restartWait(task.id, plan.context.nowMs)
  return true
}

/** Watches the new task of a move whose old task is no longer serving. */
function monitor(context: MoveContext, task: Task): ReplicaMove['state'] | undefined {
  const { plan, service, observations, settings } = context
  // The slot must not be left waiting for one particular node.
  if (isUnassigned(task)) plan.setDesiredState(task, 'shutdown')
  if (isUnassigned(task) || isLost(plan, task)) return undefined
  const runningMs = observations.runningSinceMs(task.id)
  const isLive = shouldRun(task) && !isTerminal(task.status.state)
  if (runningMs === undefined) return isLive ? 'moving' : undefined
  const doneMs = runningMs + Math.max(settings.monitorMs, settings.delayMs)
  if (doneMs <= plan.context.nowMs) return 'moved'
  plan.requeueAt(service.id, doneMs)
  return 'moving'
}

/**
 * Takes a replica off the node on which it failed, because that node would restart it forever. If
 * its old node no longer has room for it, it is left to the restart policy.
 */
function sendBack(context: MoveContext, move: ReplicaMove, slot: Slot): ReplicaMove['state'] {
  const { plan, service } = context
  const old = servingTask(plan, move)
  if (old !== undefined) {
    stopAllExcept(plan, slot, old)
    return 'failed'
  }
  const last = slot.live.at(-1) ?? slot.tasks.at(-1)
  if (last === undefined) return 'failed'
  if (last.nodeId === move.fromNodeId) return awaitReturn(plan, last)
  const { specVersion, spec } = service
  const returned = { ...last, specVersion, spec: spec.TaskTemplate, nodeId: move.fromNodeId }
  const stopping = slot.tasks.filter((task) => !shouldRun(task))
  if (!wouldFit(plan, service, returned, stopping)) return 'failed'
  const { number } = slot
  const seed = {
    number,
    nodeId: move.fromNodeId,
    desiredState: 'ready',
    predecessor: last,
  } as const
  if (maybeCreateTask(plan, service, seed, slot.live.length)) stopAllExcept(plan, slot, undefined)
  return 'returning'
}

/** Waits until a returning task is assigned. If its node refuses it, any other node will do. */
function awaitReturn(plan: Plan, task: Task): ReplicaMove['state'] {
  if (!isUnassigned(task)) return 'failed'
  const isRefused = task.status.err !== undefined
  return isRefused && plan.maybePut('tasks', { ...task, nodeId: '' }) ? 'failed' : 'returning'
}

function stopAllExcept(plan: Plan, slot: Slot, kept: Task | undefined): void {
  for (const task of slot.live) if (task.id !== kept?.id) plan.setDesiredState(task, 'shutdown')
}
