/**
 * Replaces tasks that have ended but should be running. A node restarts its own tasks
 * (`agent/local-restarts.ts`), so the leader steps in only when the node cannot:
 * - If the node is down, drained or removed, a new task is created elsewhere immediately.
 * - If the node rejected the task, a new one is created on any node, subject to the restart policy.
 * - If a healthy node has not created the successor within a grace period, the leader creates it.
 * - If the task waits for a device that another node has, it is replaced (`device-waits.ts`).
 * - So is a task that waits for data that another node has.
 *
 * This module also starts a replacement once its predecessor has stopped. A task on a down node
 * keeps its desired state until its successor runs or its lease runs out, because the node may
 * return first. A task on a drained node keeps it while its volumes are first copied.
 */
import { isTerminal, lacksData, type Task } from '../../store/tables/tasks.ts'
import { features } from '../../store/features.ts'
import {
  isInterrupted,
  isUnenforceable,
  restartDelayNs,
  buildSuccessor,
  shouldRestart,
} from '../../store/specs/restart-policy.ts'
import { hasLeaseExpired } from '../leases/handover.ts'
import { canTakeOver, pairedSlot } from '../standbys/pair-state.ts'
import { runsDuringMove, findFailover } from '../volumes/volume-placement.ts'
import { shouldFollowDevice } from './device-waits.ts'
import { replacementSource } from './earlier-spec.ts'
import type { ServiceContext } from './service-work.ts'
import { hasStopped, isLost, isServing, maySurviveOutage, maybeCreateTask } from './slots.ts'
import type { Slot } from '../indexes/slot-index.ts'
import { NS_PER_MS } from '../../base/numbers.ts'
import { slotVolumesId } from '../../store/tables/slot-volumes.ts'
import { withFields, withoutCopies } from '../volumes/copy-records.ts'
import { policyOf } from '../volumes/volume-policy.ts'
import { OLD_TASK_WAIT_MS, awaitsHandover } from '../../store/specs/task-handover.ts'
import { advanceHandover } from './download-first.ts'
import { isDirty } from './outdated-tasks.ts'
import { awaitsDependency } from '../sites/site-dependencies.ts'

/** A disk that is mounted late in the boot must not cause a failover. */
export const MISSING_DATA_GRACE_MS = 60_000

/** How long a healthy node may take to restart its own task, on top of the policy's delay. */
export const LEADER_RESTART_GRACE_MS = 15_000

/** Restarts or replaces the tasks of a slot that should be running and are not. */
export function restartInSlot(context: ServiceContext, before: Slot): void {
  const advanced = advanceHandover(context, before)
  const slot = advanced && dropFailedSuccessors(context, advanced)
  if (slot === undefined) return
  for (const task of slot.live) {
    if (awaitsHandover(task)) continue
    if (isLost(context.plan, task)) onLost(context, slot, task)
    else if (isTerminal(task.status.state)) onEnded(context, slot, task)
    else if (mayLeaveNode(context, slot, task) && maybeGiveUpOnNode(context, task)) {
      replace(context, slot, task, task.attempt)
    } else if (task.desiredState === 'ready') maybeStart(context, slot, task)
    else if (mayLeaveNode(context, slot, task) && shouldFollowDevice(context, task)) {
      replace(context, slot, task, task.attempt)
    }
  }
}

/**
 * Stops the failing new tasks of a paused `start-first` update once the old task has to move,
 * because they would count as its successors. Returns the slot as it is afterwards.
 */
function dropFailedSuccessors({ plan, service }: ServiceContext, slot: Slot): Slot | undefined {
  if (slot.live.length < 2 || slot.nodeId !== '') return slot
  const old = slot.live.findLast((task) => isDirty(plan, service, task))
  if (old === undefined || !isLost(plan, old)) return slot
  if (replacementSource(plan.store, service, old) === service) return slot
  // While the old task stays live, a new one may be on trial because the earlier spec was rejected.
  const canWait = maySurviveOutage(plan, old) || runsDuringMove(plan, service, old)
  for (const task of slot.live.slice(slot.live.indexOf(old) + 1)) {
    const hasFailed = isTerminal(task.status.state) || task.restartDelay !== undefined
    const isOnTrial = canWait && !hasFailed && !isLost(plan, task)
    if (!isOnTrial && !isServing(plan, task) && plan.hasCapacity())
      plan.setDesiredState(task, 'shutdown')
  }
  return plan.slots.get(service.id, slot.key)
}

/** A standby takes over from a primary that lacks its data or a device. */
function mayLeaveNode({ plan }: ServiceContext, slot: Slot, task: Task): boolean {
  const paired = pairedSlot(plan, task)
  return isNewestLive(slot, task) && (paired === undefined || !canTakeOver(plan, paired))
}

function onLost(context: ServiceContext, slot: Slot, task: Task): void {
  const { plan, service } = context
  if (runsDuringMove(plan, service, task)) {
    const hasSuccessor = slot.live.some(({ nodeId }) => nodeId !== task.nodeId)
    if (!hasSuccessor && isNewestLive(slot, task)) createSuccessor(context, slot, task)
    return
  }
  if (maySurviveOutage(plan, task)) {
    const later = slot.live.slice(slot.live.indexOf(task) + 1)
    if (later.length === 0) createSuccessor(context, slot, task)
    else if (later.some((other) => isServing(plan, other)) || hasLeaseExpired(plan, task)) {
      shutDown(context, task)
    }
    return
  }
  const ended = isTerminal(task.status.state)
  const isFinal = ended && !shouldRestart(task)
  // A global slot belongs to its node, so its task is never replaced elsewhere.
  if (isFinal || slot.nodeId !== '' || !isNewestLive(slot, task)) shutDown(context, task)
  else replace(context, slot, task, task.attempt + Number(ended && !isInterrupted(task)))
}

function onEnded(context: ServiceContext, slot: Slot, task: Task): void {
  const { plan, observations } = context
  if (!shouldRestart(task)) {
    shutDown(context, task)
    return
  }
  const rejected = task.status.state === 'rejected' || task.nodeId === ''
  const delayMs = restartDelayNs(task.spec.RestartPolicy) / NS_PER_MS
  const restartAtMs =
    observations.endedAtMs(task.id) + delayMs + (rejected ? 0 : LEADER_RESTART_GRACE_MS)
  if (restartAtMs > plan.context.nowMs) {
    plan.requeueSlotAt(task, restartAtMs)
    return
  }
  if (!isNewestLive(slot, task)) shutDown(context, task)
  else if (rejected) replace(context, slot, task, task.attempt + Number(!isUnenforceable(task)))
  else restartOnNode(context, task)
}

function shutDown({ plan }: ServiceContext, task: Task): void {
  if (plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
}

/**
 * Creates a new task in the slot on any node and shuts down `task`. If the two changes do not both
 * fit in the plan, neither is made.
 */
function replace(context: ServiceContext, slot: Slot, task: Task, attempt: number): void {
  if (createSuccessor(context, slot, task, attempt)) context.plan.setDesiredState(task, 'shutdown')
}

/** Creates a new task in the slot on any node. Returns false if that has to wait. */
function createSuccessor(
  { plan, service }: ServiceContext,
  { number, nodeId }: Slot,
  predecessor: Task,
  attempt = predecessor.attempt,
): boolean {
  const seed = { number, nodeId, desiredState: 'running', predecessor, attempt } as const
  const source = replacementSource(plan.store, service, predecessor)
  // The earlier spec can no longer run, and the current one must not run yet.
  if (source === service && awaitsDependency(plan.store, service, number)) return false
  return maybeCreateTask(plan, source, seed, 1)
}

/**
 * Creates the successor that the node should have created, with the same ID, spec, node and
 * address.
 */
function restartOnNode(context: ServiceContext, task: Task): void {
  const { plan } = context
  const successor = buildSuccessor(
    task,
    plan.status('assigned', 'restarted by the leader'),
    features(plan.store),
  )
  if (plan.get('tasks', successor.id) !== undefined) {
    shutDown(context, task)
    return
  }
  if (plan.maybeCreateTask({ ...successor, meta: plan.newMeta() }, 1))
    plan.setDesiredState(task, 'shutdown')
}

/** Starts a task with desired state READY once all older tasks in its slot have stopped. */
function maybeStart(context: ServiceContext, slot: Slot, task: Task): void {
  const { plan, observations } = context
  const older = slot.tasks.slice(0, slot.tasks.indexOf(task))
  const deadlineMs = observations.firstSeenMs(task.id) + OLD_TASK_WAIT_MS
  const waiting = older.some((other) => !hasStopped(plan, other))
  if (waiting && plan.context.nowMs < deadlineMs) {
    plan.requeueSlotAt(task, deadlineMs)
    return
  }
  if (plan.hasCapacity()) plan.setDesiredState(task, 'running')
}

/**
 * Whether `task` is the newest live task of its slot, and therefore the one that needs a successor.
 */
function isNewestLive(slot: Slot, task: Task): boolean {
  return slot.live.at(-1)?.id === task.id
}

/**
 * Replaces a task that its node holds back for lack of data, if it can do better elsewhere.
 *
 * Returns whether the task should be replaced, and if so records why.
 */
function maybeGiveUpOnNode(context: ServiceContext, task: Task): boolean {
  const { plan, service, observations } = context
  if (!lacksData(task)) return false
  const record = plan.get('slotVolumes', slotVolumesId(task.serviceName, task.slot))
  if (record === undefined) return false
  const { current, move } = record
  if (current.nodeId !== task.nodeId) {
    if (move?.phase !== 'checked' || move.toNodeId !== task.nodeId) return true
    const rest = withoutCopies(record, task.nodeId, current.volumes)
    return plan.maybePut('slotVolumes', withFields(rest, { move: undefined }), 2)
  }
  if (record.copies === undefined) return false
  const delayMs = Math.max(MISSING_DATA_GRACE_MS, policyOf(plan, service, record).failoverDelayMs)
  const dueMs = observations.firstSeenMs(task.id) + delayMs
  const { nowMs } = plan.context
  const missing = { ...record, isMissing: true } as const
  if (nowMs >= dueMs && findFailover(plan, task, missing) !== undefined)
    return plan.maybePut('slotVolumes', missing, 2)
  plan.requeueSlotAt(task, nowMs < dueMs ? dueMs : nowMs + MISSING_DATA_GRACE_MS)
  return false
}
