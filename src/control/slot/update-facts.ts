/** The facts about a slot's part in a rolling update. */
import { features } from '../../store/features.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isDown, isNodePaused, isLost } from '../model/node-condition.ts'
import type { Slot } from '../model/slot-index.ts'
import { isUnplaced } from '../model/task-state.ts'
import { isFallback } from '../state/late-slots.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { awaitsItsSite } from '../state/site-state.ts'
import { maySurviveOutage, occupants } from '../state/slots.ts'
import type { Plan } from '../plan/plan.ts'
import { awaitsDependency } from '../state/site-dependencies.ts'

/** The tasks that occupy the slot, and that the update may replace. */
export interface SlotUpdate {
  readonly outdated: readonly Task[]
  readonly upToDate: readonly Task[]
}

/** Returns undefined if the slot is empty, or must first wait for a dependency or its node. */
export function findUpdate(context: ServiceContext, slot: Slot): SlotUpdate | undefined {
  const { plan, service } = context
  if (slot.tasks.length === 0 || mustWait(context, slot)) return undefined
  const present = presentTasks(plan, slot)
  const outdated = present.filter((task) => isDirty(plan, service, task))
  return { outdated, upToDate: present.filter((task) => !outdated.includes(task)) }
}

/** Returns the tasks that occupy the slot, except for those that an update must leave alone. */
export function presentTasks(plan: Plan, slot: Slot): readonly Task[] {
  return occupants(slot).filter((task) => !isOutOfReach(plan, task))
}

/** A replica waits if its node is down, and no other node has accepted its up-to-date successor. */
function mustWait(
  { plan, service }: ServiceContext,
  { number, nodeId, tasks, live }: Slot,
): boolean {
  if (awaitsDependency(plan.store, service, number)) return true
  // A paused node gets no new task, but the old one must stop once its successor runs.
  const isReplaced = (task: Task, index: number): boolean =>
    index > 0 && task.status.state === 'running' && !isDirty(plan, service, task)
  if (nodeId !== '')
    return isDown(plan, nodeId) || (isNodePaused(plan, nodeId) && !live.some(isReplaced))
  if (awaitsItsSite(plan, service, number)) return true
  const isAway = (task: Task): boolean =>
    isOutOfReach(plan, task) || (isFallback(task) && isLost(plan, task))
  const isStuck = (task: Task): boolean => isUnplaced(task) && !isDirty(plan, service, task)
  return tasks.some(isAway) && live.every((task) => isAway(task) || isStuck(task))
}

/** Such a task is left alone until its node returns or its successor runs. */
function isOutOfReach(plan: Plan, task: Task): boolean {
  return maySurviveOutage(plan, task) && features(plan.store).returningNodes
}
