/**
 * Orchestrates jobs, which are services whose tasks run to completion. A replicated job has slots
 * numbered from 1. Each slot completes once, and the spec limits how many run at a time. A global
 * job completes once on each eligible node, including nodes that join later. Every update starts a
 * new iteration, which runs everything again and stops the remaining tasks of the previous
 * iteration.
 *
 * A job's task has the desired state `running` until it completes, although clients see `complete`,
 * as in Docker. A task on a lost node is replaced, so a slot may do its work twice but counts once.
 * The behaviour follows SwarmKit's `manager/orchestrator/jobs`.
 */
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import { isEligible, acceptsNewTasks } from './global.ts'
import type { Plan } from '../plan.ts'
import { removeSlot } from './replicated.ts'
import { restartInSlot, type ServiceContext } from './restarts.ts'
import { iterationOf } from './service-mode.ts'
import { maySurviveOutage, maybeCreateTask, listSlots, type Slot } from './slots.ts'

/** Reconciles one job with its spec. */
export function planJob(context: ServiceContext): void {
  const { plan, service } = context
  if (service.jobStatus?.restored !== undefined) return
  stopPreviousIterations(plan, service)
  const nodes = plan.list('nodes')
  const isGlobal = service.spec.Mode?.ReplicatedJob === undefined
  const eligible = new Set(
    nodes.filter((node) => isEligible(plan.store, service, node)).map(({ id }) => id),
  )
  for (const slot of currentSlots(plan, service)) {
    if (isCompleted(slot)) stopDuplicates(plan, slot)
    else if (!isGlobal || eligible.has(slot.nodeId)) restartInSlot(context, slot)
    else if (plan.get('nodes', slot.nodeId) === undefined) removeSlot(plan, slot)
    else shutDownSlot(plan, slot)
  }
  if (!isGlobal) {
    fillSlots(plan, service)
    return
  }
  const started = new Set(currentSlots(plan, service).map(({ nodeId }) => nodeId))
  for (const node of nodes) {
    if (!eligible.has(node.id) || started.has(node.id) || !acceptsNewTasks(node)) continue
    const seed = { number: 0, nodeId: node.id, desiredState: 'running' } as const
    if (!maybeCreateTask(plan, service, seed)) return
  }
}

/** Returns a replicated job's concurrency and total number of completions. */
export function jobSize({ Mode: mode }: ServiceSpec): {
  readonly concurrent: number
  readonly completions: number
} {
  const { MaxConcurrent: concurrent = 1, TotalCompletions: total = 0 } = mode?.ReplicatedJob ?? {}
  return { concurrent, completions: total === 0 ? concurrent : total }
}

/** Counts the slots that have completed in the current iteration. */
export function completedCount(service: Service, tasks: readonly Task[]): number {
  const restored = service.jobStatus?.restored
  if (restored !== undefined) return restored.completed
  const current = tasks.filter((task) => task.jobIteration === iterationOf(service))
  const completed = current.filter(({ status }) => status.state === 'complete')
  return new Set(completed.map((task) => (task.slot === 0 ? task.nodeId : task.slot))).size
}

function currentSlots(plan: Plan, service: Service): Slot[] {
  const iteration = iterationOf(service)
  return listSlots(plan, service, (task) => task.jobIteration === iteration)
}

function stopPreviousIterations(plan: Plan, service: Service): void {
  for (const task of plan.tasksOfService(service.id)) {
    if (task.jobIteration === iterationOf(service) || isTerminal(task.status.state)) continue
    if (plan.hasCapacity()) plan.setDesiredState(task, 'remove')
  }
}

/** Starts new slots, up to the concurrency limit. */
function fillSlots(plan: Plan, service: Service): void {
  const { concurrent, completions } = jobSize(service.spec)
  const slots = currentSlots(plan, service)
  const started = new Set(slots.map(({ number }) => number))
  let free = concurrent - slots.filter((slot) => !isCompleted(slot) && slot.live.length > 0).length
  for (let number = 1; number <= completions && free > 0; number += 1) {
    if (started.has(number)) continue
    const seed = { number, nodeId: '', desiredState: 'running' } as const
    if (!maybeCreateTask(plan, service, seed)) return
    free -= 1
  }
}

function isCompleted({ tasks }: Slot): boolean {
  return tasks.some(({ status }) => status.state === 'complete')
}

/** Keeps the completed task of a slot and shuts down any other. */
function stopDuplicates(plan: Plan, { live }: Slot): void {
  for (const task of live) {
    const isDone = task.status.state === 'complete'
    if (plan.hasCapacity()) plan.setDesiredState(task, isDone ? 'complete' : 'shutdown')
  }
}

function shutDownSlot(plan: Plan, { live }: Slot): void {
  for (const task of live) {
    if (!maySurviveOutage(plan, task) && plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
  }
}
