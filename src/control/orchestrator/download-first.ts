/**
 * Keeps an outdated task running until its successor can start without the network. The successor
 * is an ordinary assigned task with the desired state READY, so its node gets the image, the keys,
 * the admission verdict and the identity as for any other task.
 *
 *   preparing ─reports READY, or the old task is gone─► old task stops and successor starts
 *      ├─failed, and the update continues─► replaced by another successor after a delay
 *      └─its node was lost, the spec changed or the update paused─► dropped
 *
 * The old task stops and the successor starts in one transaction, so a node that is cut off has
 * seen both changes or neither. Each step is derived from the tasks, so a new leader continues.
 */
import { features } from '../../store/features.ts'
import { stopsBeforeDownload } from '../../store/specs/service-labels.ts'
import { awaitsHandover, isTakingOver } from '../../store/specs/task-handover.ts'
import { compareTaskStates, isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { Slot } from '../indexes/slot-index.ts'
import type { Plan } from '../plan.ts'
import { isUnassigned } from '../task-state.ts'
import { belongsToUpdate, isDirty } from './outdated-tasks.ts'
import type { ServiceContext } from './service-work.ts'
import { isLost, maybeCreateTask } from './slots.ts'
import type { SlotProgress } from './update-progress.ts'
import { updateSettings } from './update-settings.ts'

/** The restart policy does not apply to a successor that was never told to start. */
const RETRY_DELAY_MS = 5_000

/** Returns the outdated task that should keep running while its successor is prepared, if any. */
export function taskToKeep(
  { plan, service }: ServiceContext,
  outdated: readonly Task[],
): Task | undefined {
  if (!features(plan.store).handovers || stopsBeforeDownload(service.spec.Labels)) return undefined
  const usable = outdated.filter((task) => !isLost(plan, task) && runsUnaided(task))
  return usable.findLast(({ status }) => status.state === 'running') ?? usable.at(-1)
}

/** Whether the task is running, or its node is about to start or restart it. */
function runsUnaided({ desiredState, status: { state, err }, restartDelay }: Task): boolean {
  if (desiredState !== 'running' || state === 'rejected') return false
  if (compareTaskStates(state, 'starting') >= 0) return true
  return err === undefined && (state === 'ready' || restartDelay !== undefined)
}

/** Creates a successor for `old`, and stops the slot's other tasks. */
export function prepareSuccessor({ plan, service }: ServiceContext, slot: Slot, old: Task): void {
  const { number, nodeId, live } = slot
  const seed = { number, nodeId, desiredState: 'ready', predecessor: old, handover: {} } as const
  const others = live.filter(({ id }) => id !== old.id)
  if (maybeCreateTask(plan, service, { ...seed, mayBeCanary: true }, others.length))
    stop(plan, others)
}

/** Advances the slot's handover, if it has one, and returns the slot as it is afterwards. */
export function advanceHandover(context: ServiceContext, slot: Slot): Slot | undefined {
  const { plan, service } = context
  const successor = slot.live.find(awaitsHandover) ?? slot.live.findLast(isTakingOver)
  if (successor === undefined) return slot
  const others = slot.live.filter((task) => task !== successor)
  if (awaitsHandover(successor)) advancePreparation(context, slot, successor, others)
  else if (isPrepared(context, successor)) {
    // An old task was restarted just before the handover, or its node has returned.
    const rivals = others.filter((task) => !isLost(plan, task) && isDirty(plan, service, task))
    stop(plan, rivals)
  }
  return plan.slots.get(service.id, slot.key)
}

function advancePreparation(
  context: ServiceContext,
  slot: Slot,
  successor: Task,
  others: readonly Task[],
): void {
  const { plan, observations } = context
  const old = taskToKeep(context, others)
  if (shouldDrop(context, successor, others)) stop(plan, [successor])
  else if (old === undefined || (isPrepared(context, successor) && !hasFailed(context, slot))) {
    // A task on a node that is down stays until its successor runs (`restarts.ts`).
    handOver(
      plan,
      successor,
      others.filter((task) => !isLost(plan, task)),
    )
  } else if (isTerminal(successor.status.state)) {
    const retryAtMs = observations.endedAtMs(successor.id) + RETRY_DELAY_MS
    if (retryAtMs > plan.context.nowMs) plan.requeueSlotAt(successor, retryAtMs)
    else prepareSuccessor(context, slot, old)
  }
}

/** Whether a task of the current spec failed in this slot and the update continued. */
export function hasFailed(
  { plan, service, observations }: ServiceContext,
  { tasks }: Slot,
): boolean {
  // A retry that has been given a new turn is awaited like a first attempt.
  if (tasks.some(isTakingOver)) return false
  return tasks.some((task) => {
    const { state } = task.status
    const isFailure = state === 'failed' || state === 'rejected'
    return isFailure && belongsToUpdate(plan, service, task) && !observations.isExcused(task.id)
  })
}

/**
 * A slot loses its turn when its successor fails. Once a retry is prepared, it waits for a new
 * turn, or all replicas would stop together when a registry comes back.
 */
export function maybeHandOverRetried(
  context: ServiceContext,
  slots: readonly SlotProgress[],
): boolean {
  const { plan, service } = context
  const { parallelism } = updateSettings(service)
  const busy = slots.filter(({ state }) => state === 'busy')
  if (parallelism > 0 && busy.length >= parallelism) return false
  for (const { state, upToDate, outdated } of slots) {
    const successor = upToDate.find(awaitsHandover)
    if (state !== 'done' || successor === undefined || !isPrepared(context, successor)) continue
    handOver(plan, successor, outdated)
    return true
  }
  return false
}

function shouldDrop(
  { plan, service }: ServiceContext,
  successor: Task,
  others: readonly Task[],
): boolean {
  if (others.length === 0) return false
  if (isLost(plan, successor) || isDirty(plan, service, successor)) return true
  if (service.updateStatus?.state.endsWith('paused') === true) return true
  const present = others.filter((task) => !isLost(plan, task))
  if (present.length === 0) return isUnassigned(successor) || isTerminal(successor.status.state)
  return present.some((task) => !isDirty(plan, service, task))
}

function isPrepared({ plan, service }: ServiceContext, task: Task): boolean {
  return task.status.state === 'ready' && !isLost(plan, task) && !isDirty(plan, service, task)
}

/** Stops the old tasks and starts their successor. If the plan is too full, it does neither. */
export function handOver(plan: Plan, successor: Task, old: readonly Task[]): void {
  if (!plan.hasCapacity(old.length + 1)) return
  stop(plan, old)
  plan.setDesiredState(successor, 'running')
}

function stop(plan: Plan, tasks: readonly Task[]): void {
  for (const task of tasks) if (plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
}
