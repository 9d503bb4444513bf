/**
 * Jobs: services whose tasks are to end. A replicated job has slots 1…n, of which each completes
 * once, and so many run at a time as its spec allows; a global job completes once on each eligible
 * node, also on those that come later. Every update begins a new iteration: all is done again, and
 * what still runs of the last one stops.
 *
 * A task of a job is wanted `running` until it completes; clients are shown `complete`, as by
 * Docker. One whose node is lost is replaced, so a slot may do its work twice, but counts once.
 * Source: swarmkit `manager/orchestrator/jobs`, in its behaviour.
 */
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import { isEligible, takesNew } from './global.ts'
import type { Plan } from '../plan.ts'
import { removeSlot } from './replicated.ts'
import { restartInSlot, type ServiceContext } from './restarts.ts'
import { iterationOf } from './service-mode.ts'
import { mayComeBack, maybeCreateTask, slotsOf, type Slot } from './slots.ts'

/** Brings a job closer to its end. */
export function planJob(context: ServiceContext): void {
  const { plan, service } = context
  if (service.jobStatus?.restored !== undefined) return
  endFormerIterations(plan, service)
  const nodes = plan.list('nodes')
  const isGlobal = service.spec.Mode?.ReplicatedJob === undefined
  const eligible = new Set(nodes.filter((node) => isEligible(service, node)).map(({ id }) => id))
  for (const slot of currentSlots(plan, service)) {
    if (isCompleted(slot)) endRivals(plan, slot)
    else if (!isGlobal || eligible.has(slot.nodeId)) restartInSlot(context, slot)
    else if (plan.get('nodes', slot.nodeId) === undefined) removeSlot(plan, slot)
    else dropSlot(plan, slot)
  }
  if (!isGlobal) {
    fillSlots(plan, service)
    return
  }
  const begun = new Set(currentSlots(plan, service).map(({ nodeId }) => nodeId))
  for (const node of nodes) {
    if (!eligible.has(node.id) || begun.has(node.id) || !takesNew(node)) continue
    const seed = { number: 0, nodeId: node.id, desiredState: 'running' } as const
    if (!maybeCreateTask(plan, service, seed)) return
  }
}

/** How many tasks of a replicated job run at a time, and how many are to complete. */
export function jobSize({ Mode: mode }: ServiceSpec): {
  readonly concurrent: number
  readonly completions: number
} {
  const { MaxConcurrent: concurrent = 1, TotalCompletions: total = 0 } = mode?.ReplicatedJob ?? {}
  return { concurrent, completions: total === 0 ? concurrent : total }
}

/** Places of the job that have completed in this iteration. */
export function completedCount(service: Service, tasks: readonly Task[]): number {
  const restored = service.jobStatus?.restored
  if (restored !== undefined) return restored.completed
  const current = tasks.filter((task) => task.jobIteration === iterationOf(service))
  const completed = current.filter(({ status }) => status.state === 'complete')
  return new Set(completed.map((task) => (task.slot === 0 ? task.nodeId : task.slot))).size
}

function currentSlots(plan: Plan, service: Service): Slot[] {
  const iteration = iterationOf(service)
  return slotsOf(plan, service, (task) => task.jobIteration === iteration)
}

function endFormerIterations(plan: Plan, service: Service): void {
  for (const task of plan.tasksOfService(service.id)) {
    if (task.jobIteration === iterationOf(service) || isTerminal(task.status.state)) continue
    if (plan.hasCapacity()) plan.setDesiredState(task, 'remove')
  }
}

/** Begins so many slots as may run beside those that do. */
function fillSlots(plan: Plan, service: Service): void {
  const { concurrent, completions } = jobSize(service.spec)
  const slots = currentSlots(plan, service)
  const begun = new Set(slots.map(({ number }) => number))
  let free = concurrent - slots.filter((slot) => !isCompleted(slot) && slot.live.length > 0).length
  for (let number = 1; number <= completions && free > 0; number += 1) {
    if (begun.has(number)) continue
    const seed = { number, nodeId: '', desiredState: 'running' } as const
    if (!maybeCreateTask(plan, service, seed)) return
    free -= 1
  }
}

function isCompleted({ tasks }: Slot): boolean {
  return tasks.some(({ status }) => status.state === 'complete')
}

/** What completed stays as it is; a second one in its place is not needed. */
function endRivals(plan: Plan, { live }: Slot): void {
  for (const task of live) {
    const isDone = task.status.state === 'complete'
    if (plan.hasCapacity()) plan.setDesiredState(task, isDone ? 'complete' : 'shutdown')
  }
}

function dropSlot(plan: Plan, { live }: Slot): void {
  for (const task of live) {
    if (!mayComeBack(plan, task) && plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
  }
}
