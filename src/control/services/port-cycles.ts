/**
 * Services that swap host-mode ports would wait for each other forever, because each old task runs
 * until its successor is prepared, and no successor can be placed. One of the
 * old tasks therefore stops first. A service that merely waits for a port keeps running.
 */
import { awaitsHandover } from '../../store/specs/task-handover.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { slotKeyOf } from '../model/slot-index.ts'
import type { Plan } from '../plan/plan.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { wouldFit } from '../scheduler/fit-check.ts'
import { hostPortKeys } from '../plan/node-usage.ts'
import { isPending, isStandby, isUnassigned, shouldRun } from '../model/task-state.ts'
import type { ServiceContext, SlotProgress } from '../plan/service-work.ts'

/** Returns the slot to stop if the update is part of a cycle, and no replica is down yet. */
export function slotInPortCycle(
  { plan, service }: ServiceContext,
  unsettled: readonly SlotProgress[],
): SlotProgress | undefined {
  const [first] = unsettled
  if (first?.upToDate.some(awaitsHandover) !== true) return undefined
  if (unsettled.some(({ state, outdated }) => state !== 'stuck' || outdated.length === 0))
    return undefined
  const awaitedIds = new Set(awaitedServiceIds(plan, service.id))
  for (const id of awaitedIds) for (const next of awaitedServiceIds(plan, id)) awaitedIds.add(next)
  return awaitedIds.has(service.id) ? first : undefined
}

/** Returns the services whose outgoing tasks are all that keeps this one from placing a task. */
function awaitedServiceIds(plan: Plan, serviceId: string): string[] {
  const service = plan.get('services', serviceId)
  const wanted = service === undefined ? [] : portsOf(service)
  if (service === undefined || wanted.length === 0) return []
  const pending = plan.tasksOfService(serviceId).filter(isPending)
  const oldTasks = (task: Task): readonly Task[] =>
    plan.slots.get(serviceId, slotKeyOf(task))?.live.filter(isActive) ?? []
  // A service that has already stopped an old task has broken the cycle.
  const isWaiting = (task: Task): boolean =>
    oldTasks(task).length > 0 && !wouldFit(plan, service, task, oldTasks(task))
  if (!pending.every(isWaiting)) return []
  const holders = plan
    .list('services')
    .filter(
      ({ id, updateStatus }) =>
        id !== serviceId && updateStatus !== undefined && updateStatus.completedAt === undefined,
    )
    .flatMap((other) => outgoingHolders(plan, other, wanted))
  const wouldHelp =
    holders.length > 0 &&
    pending.every((task) => wouldFit(plan, service, task, [...oldTasks(task), ...holders]))
  return pending.length > 0 && wouldHelp ? holders.map((task) => task.serviceId) : []
}

/** Returns the tasks that hold one of the ports, and whose successors will not need it there. */
function outgoingHolders(plan: Plan, service: Service, ports: readonly string[]): Task[] {
  const isKept = portsOf(service).some((port) => ports.includes(port))
  return plan.tasksOfService(service.id).filter((task) => {
    if (!isActive(task) || !hostPortKeys(task).some((port) => ports.includes(port))) return false
    const node = plan.get('nodes', task.nodeId)
    return !isKept || (node !== undefined && !meetsPlacement(service.spec.TaskTemplate, node))
  })
}

function portsOf({ endpoint }: Service): string[] {
  return hostPortKeys({ ports: endpoint?.ports ?? [] })
}

function isActive(task: Task): boolean {
  return shouldRun(task) && !isUnassigned(task) && !isStandby(task)
}
