/**
 * There is one way to replace a task, whatever the cause:
 *
 *   prepare ─► copy the data ─► hand over ─► monitor ─► finish
 *      └───────── drop ◄───────────┘            └─────► undo
 *
 * This module begins a replacement, and finds the one that is under way. The rules (`rules.ts`)
 * advance it. Its state is derived from the tasks, so a new leader continues where the last
 * stopped.
 */
import { wantsStandby } from '../../store/specs/standby.ts'
import { awaitsHandover } from '../../store/specs/task-handover.ts'
import { compareTaskStates, isTerminal, type Task } from '../../store/tables/tasks.ts'
import { isUnassigned, isUnplaced } from '../model/task-state.ts'
import { isPaused } from '../model/update-settings.ts'
import { hasCompleted } from '../state/slots.ts'
import type { NewTask, Step } from './decision.ts'
import type { SlotFacts } from './facts.ts'
import type { Rebalance } from './rebalance-facts.ts'

type Order =
  /** The old task runs until the successor can start without the network. */
  | 'prepare-first'
  /** The old task runs until the successor does. */
  | 'start-first'
  /** The old task stops now, and the successor starts once it has stopped. */
  | 'stop-first'
  /** The old task stops now, and the successor does not wait for that. */
  | 'at-once'

/** By default, the successor gets the slot's spec, and the scheduler chooses its node. */
interface Options extends Partial<NewTask> {
  /** More tasks that stop now. */
  readonly stop?: readonly Task[]
}

/** Creates the successor of `old`. */
export function replace(slot: SlotFacts, old: Task, order: Order, options: Options = {}): Step {
  const { stop = [], ...fields } = options
  const keepsOld = order === 'prepare-first' || order === 'start-first'
  const create: NewTask = {
    source: slot.service,
    number: slot.number,
    nodeId: slot.nodeId,
    desiredState: order === 'prepare-first' || order === 'stop-first' ? 'ready' : 'running',
    predecessor: old,
    handover: order === 'prepare-first' && slot.hasHandovers ? {} : undefined,
    ...fields,
  }
  const stopped = slot.tasks.filter((task) => (task === old ? !keepsOld : stop.includes(task)))
  return { create, stop: stopped }
}

/**
 * Replaces a task that cannot stay where it is, with the spec that it may run outside an update.
 */
export function replaceElsewhere(slot: SlotFacts, old: Task, order: Order, failures = 0): Step {
  const source = slot.successorSource(old)
  if (source) return replace(slot, old, order, { source, attempt: old.attempt + failures })
  const reason = 'cannot be replaced while its site waits for a dependency'
  return { wait: { task: old, reason }, wakeAtMs: Infinity }
}

/** Gives the slot a new attempt at the update, while `old` keeps running. */
export function prepareUpdate(slot: SlotFacts, old: Task): Step {
  return replace(slot, old, 'prepare-first', { mayBeCanary: true, stop: slot.live })
}

/** Returns the task that should keep running while its successor is prepared, if any. */
export function taskToKeep(slot: SlotFacts, candidates: readonly Task[]): Task | undefined {
  if (!slot.downloadsFirst) return undefined
  const usable = candidates.filter((task) => !slot.isLost(task) && runsUnaided(task))
  return usable.findLast(({ status }) => status.state === 'running') ?? usable.at(-1)
}

/** Whether the task is running, or its node is about to start or restart it. */
function runsUnaided({ desiredState, status: { state, err }, restartDelay }: Task): boolean {
  if (desiredState !== 'running' || state === 'rejected') return false
  if (compareTaskStates(state, 'starting') >= 0) return true
  return err === undefined && (state === 'ready' || restartDelay !== undefined)
}

/** A replacement that has not reached its handover, and can still be dropped at no cost. */
export interface Preparation {
  readonly cause: 'update' | 'rebalance' | 'drain'
  readonly successor: Task
  /** The task that runs during the preparation. Undefined if none is worth keeping. */
  readonly old: Task | undefined
  /** Whether the successor is no longer wanted, or can never take over. */
  readonly isPointless: boolean
}

export function findPreparation(slot: SlotFacts): Preparation | undefined {
  const { rebalance, live } = slot
  if (rebalance?.old !== undefined) return rebalancePreparation(slot, rebalance, rebalance.old)
  const successor = live.find(awaitsHandover)
  if (successor === undefined) return undefined
  const others = live.filter((task) => task !== successor)
  const drained = others.every((task) => slot.isLost(task)) && slot.withRole('draining').at(-1)
  if (drained) {
    const isPointless = slot.isLost(successor) || !slot.isSuccessorOf(successor, drained)
    return { cause: 'drain', successor, old: drained, isPointless }
  }
  const [old, isPointless] = [taskToKeep(slot, others), isPointlessUpdate(slot, successor, others)]
  return { cause: 'update', successor, old, isPointless }
}

function rebalancePreparation(
  slot: SlotFacts,
  rebalance: Rebalance,
  old: Task,
): Preparation | undefined {
  const successor = slot.live.findLast((task) => task !== old)
  if (successor === undefined) return undefined
  const isPointless =
    rebalance.isCancelled ||
    successor.id !== rebalance.successor?.id ||
    isTerminal(successor.status.state) ||
    slot.isLost(successor) ||
    (isUnassigned(successor) && rebalance.placeByMs <= slot.nowMs)
  return { cause: 'rebalance', successor, old, isPointless }
}

/**
 * Returns from when on the successor can take over, which is infinity while it is being prepared. A
 * drain empties its node even if a task has nowhere to go. It gets some time only if the node of an
 * earlier attempt may soon be available again, or if one of the service's standbys may make room.
 */
export function whenReady(slot: SlotFacts, { cause, successor }: Preparation): number {
  const { status, desiredState, predecessor } = successor
  if (cause === 'drain' && isUnplaced(successor)) {
    const isRetry = slot.tasks.some((t) => t !== successor && t.predecessor === predecessor)
    const mayFitSoon = isRetry || wantsStandby(slot.service.spec.Labels)
    return mayFitSoon ? slot.startByMs(successor) : -Infinity
  }
  const isReady = !isTerminal(status.state) && compareTaskStates(status.state, desiredState) >= 0
  return isReady ? -Infinity : Infinity
}

/** Whether the handover brings a new spec, so that the update has to choose the slot for it. */
export function isPartOfUpdate(slot: SlotFacts, { cause, old, successor }: Preparation): boolean {
  if (cause === 'rebalance' || old === undefined || slot.update === undefined) return false
  const isUpdating = !isPaused(slot.service.updateStatus?.state)
  return isUpdating && slot.isOutdated(old) && !slot.isOutdated(successor)
}

function isPointlessUpdate(slot: SlotFacts, successor: Task, others: readonly Task[]): boolean {
  if (others.length === 0) return false
  if (slot.isLost(successor) || slot.isOutdated(successor)) return true
  if (others.some((task) => hasCompleted(task) && !slot.isOutdated(task))) return true
  if (slot.awaitsPromotion || isPaused(slot.service.updateStatus?.state)) return true
  const present = others.filter((task) => !slot.isLost(task))
  if (present.length === 0) return isUnassigned(successor) || isTerminal(successor.status.state)
  // After a cancelled drain, a handover would stop a task that `start-first` can keep running.
  const canOverlap = (task: Task): boolean =>
    slot.isServing(task) && task.nodeId !== successor.nodeId
  const isStartFirst = slot.updateOrder === 'start-first' && successor.status.state === 'ready'
  return (
    present.some((task) => !slot.isOutdated(task)) || (isStartFirst && present.every(canOverlap))
  )
}

/**
 * Stops the old tasks and starts their successor in one transaction, so a node that is cut off has
 * seen both changes or neither. The successor's node then waits for the old task to end, except in
 * a drain. A task that is unreachable, or whose data is being copied, is left to its own rules.
 */
export function handOver(slot: SlotFacts, { cause, successor }: Preparation): Step {
  const kept = [successor, ...slot.withRole('unreachable'), ...slot.withRole('moving')]
  const stop = slot.live.filter((task) => !kept.includes(task))
  if (!awaitsHandover(successor)) return { stop }
  const { handover: _handover, ...ordinary } = successor
  return { stop, start: successor, tasks: cause === 'drain' ? [ordinary] : [] }
}
