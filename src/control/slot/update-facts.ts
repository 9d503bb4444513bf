/** The facts about a slot's part in a rolling update. */
import type { Task } from '../../store/tables/tasks.ts'
import { isDown, isNodePaused } from '../model/node-condition.ts'
import type { Slot } from '../model/slot-index.ts'
import { awaitsItsNode, isOutOfReach } from '../state/late-slots.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { finishedTask } from '../state/slots.ts'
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
  if (slot.tasks.length === 0 || isOutOfUpdate(context, slot)) return undefined
  const present = presentTasks(plan, slot)
  const outdated = present.filter((task) => isDirty(plan, service, task))
  return { outdated, upToDate: present.filter((task) => !outdated.includes(task)) }
}

function isOutOfUpdate({ plan, service }: ServiceContext, slot: Slot): boolean {
  if (awaitsDependency(plan.store, service, slot.number)) return true
  if (slot.nodeId === '') return awaitsItsNode(plan, service, slot)
  return isNodePaused(plan, slot.nodeId) || isDown(plan, slot.nodeId)
}

export function presentTasks(plan: Plan, slot: Slot): readonly Task[] {
  const finished = finishedTask(slot)
  return finished === undefined ? slot.live.filter((task) => !isOutOfReach(plan, task)) : [finished]
}
