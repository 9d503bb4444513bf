/**
 * Orchestrates jobs, which are services whose tasks run to completion. A replicated job has slots
 * numbered from 1. Each slot completes once, and the spec limits how many run at a time. A global
 * job completes once on each eligible node, including nodes that join later. Every update starts a
 * new iteration, which runs everything again and stops the remaining tasks of the previous
 * iteration. A scheduled job has tasks only while `features/schedules/` has a run in progress.
 *
 * A job's task has the desired state `running` until it completes, although clients see `complete`,
 * as in Docker. A task on a lost node is replaced, so a slot may do its work twice but counts once.
 * The behaviour follows SwarmKit's `manager/orchestrator/jobs`.
 */
import { setMember } from '../../base/set-member.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import { TRANSACTION_ACTIONS_MAX } from '../../store/transactions/transaction.ts'
import { buildSlot, type Slot, type SlotKey } from '../indexes/slot-index.ts'
import type { Plan } from '../plan.ts'
import { shouldRun } from '../task-state.ts'
import { reconcileGlobalSlot, startOnNode } from './global.ts'
import { removeSlot, trimSlot } from './replicated.ts'
import { restartInSlot } from './restarts.ts'
import { isGlobal, iterationOf, jobSize } from './service-mode.ts'
import type { Orchestrator, ServiceWork } from './service-work.ts'
import { createReplicas } from './slots.ts'
import { isBetweenRuns } from '../../store/tables/schedule-status.ts'

export const jobOrchestrator: Orchestrator = {
  planSlots(work) {
    const step = isBetweenRuns(work.service) ? stopSlot : planSlot
    for (const key of work.slotKeys) step(work, key)
  },
  planService(work) {
    if (!isGlobal(work.service.spec) && !isBetweenRuns(work.service)) fillSlots(work)
  },
}

function planSlot(work: ServiceWork, key: SlotKey): void {
  const { plan, service, summary } = work
  stopPreviousIterations(work, key)
  const before = currentSlot(work, key)
  if (before !== undefined) {
    if (isCompleted(before)) stopDuplicates(plan, before)
    else if (isGlobal(service.spec)) reconcileGlobalSlot(work, before)
    else restartInSlot(work, before)
  }
  const slot = currentSlot(work, key)
  // A node that returns keeps its task, although the leader has already created a successor.
  if (slot !== undefined && !isCompleted(slot)) trimSlot(plan, service, slot)
  if (slot === undefined && isGlobal(service.spec)) startOnNode(work, String(key))
  summary.occupied.set(key, slot !== undefined)
  setMember(summary.active, key, isActive(slot))
}

/** Whether the slot has started and not finished. */
export function isActive(slot: Slot | undefined): boolean {
  return slot !== undefined && !isCompleted(slot) && slot.live.length > 0
}

/** Stops what is left of a run that has ended. The tasks stay in the history, with their logs. */
function stopSlot({ plan, service }: ServiceWork, key: SlotKey): void {
  const slot = plan.slots.get(service.id, key)
  if (slot === undefined) return
  if (slot.nodeId !== '' && plan.get('nodes', slot.nodeId) === undefined) removeSlot(plan, slot)
  else stopDuplicates(plan, slot)
}

/** Counts the slots that have completed in the current iteration. */
export function completedCount(service: Service, tasks: readonly Task[]): number {
  const restored = service.jobStatus?.restored
  if (restored !== undefined) return restored.completed
  const current = tasks.filter((task) => task.jobIteration === iterationOf(service))
  const completed = current.filter(({ status }) => status.state === 'complete')
  return new Set(completed.map((task) => (task.slot === 0 ? task.nodeId : task.slot))).size
}

/** Returns the slot with only the tasks of the current iteration, or undefined if it has none. */
export function currentSlot({ plan, service }: ServiceWork, key: SlotKey): Slot | undefined {
  const { tasks = [] } = plan.slots.get(service.id, key) ?? {}
  return buildSlot(
    key,
    tasks.filter((task) => task.jobIteration === iterationOf(service)),
  )
}

function stopPreviousIterations({ plan, service }: ServiceWork, key: SlotKey): void {
  for (const task of plan.slots.get(service.id, key)?.tasks ?? []) {
    if (task.jobIteration === iterationOf(service)) continue
    // A task that ended just as the next run began would otherwise hold its volumes for good.
    if (isTerminal(task.status.state)) stopDuplicates(plan, { live: shouldRun(task) ? [task] : [] })
    else if (plan.hasCapacity()) plan.setDesiredState(task, 'remove')
  }
}

/** Starts new slots, up to the concurrency limit. */
function fillSlots({ plan, service, summary }: ServiceWork): void {
  const { concurrent, completions } = jobSize(service.spec)
  const count = Math.min(concurrent - summary.active.size, TRANSACTION_ACTIONS_MAX + 1)
  const numbers = summary.occupied.gaps(count).filter((number) => number <= completions)
  createReplicas(plan, service, numbers)
}

function isCompleted({ tasks }: Slot): boolean {
  return tasks.some(({ status }) => status.state === 'complete')
}

/** Keeps the completed task of a slot and shuts down any other. */
function stopDuplicates(plan: Plan, { live }: Pick<Slot, 'live'>): void {
  for (const task of live) {
    const isDone = task.status.state === 'complete'
    if (plan.hasCapacity()) plan.setDesiredState(task, isDone ? 'complete' : 'shutdown')
  }
}
