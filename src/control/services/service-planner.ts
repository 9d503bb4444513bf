/**
 * Reconciles one service in one pass: its volumes, its endpoint, its changed slots, the service as
 * a whole, and its task history.
 */
import { isPerSite } from '../../store/specs/site-replicas.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import { allocateEndpoint } from '../allocator/endpoints.ts'
import { isLost } from '../model/node-condition.ts'
import type { SlotKey } from '../model/slot-index.ts'
import { isFallback } from '../state/late-slots.ts'
import { trackUpdate, planUpdate } from './rolling-update.ts'
import { countSlot, planScaling } from './scaling.ts'
import { serviceMode, isOnHold } from '../model/service-mode.ts'
import { changedSlots, type ServiceWork } from '../plan/service-work.ts'
import { reapOrphans, reapTasks } from './task-reaper.ts'
import type { Plan } from '../plan/plan.ts'
import { planRebalance } from './rebalance.ts'
import { bindSlots } from './slot-binding.ts'
import { reconcileSlot } from '../slot/apply.ts'
import { isStandby } from '../model/task-state.ts'
import { recordVolumes, releaseVolumes } from './record-starts.ts'

export interface ServiceResult {
  /** The part of the work that did not fit in the plan, if any. */
  readonly remaining: 'slots' | 'service' | undefined
  /** Why the service's endpoint cannot be allocated. */
  readonly blocked?: string | undefined
}

/** `isLastBatch` is false while more of the service's slots are waiting for a later pass. */
export function planService(marked: ServiceWork, isLastBatch: boolean): ServiceResult {
  const { plan } = marked
  const stored = { ...marked, slotKeys: skipHealthySlots(marked) }
  // No task may be replaced or reaped until the location of its data has been recorded.
  if (!recordVolumes(plan, stored.service, stored.slotKeys)) return { remaining: 'slots' }
  if (!bindSlots(stored)) return { remaining: 'slots' }
  const overflows = plan.overflows
  const current = (): Service => plan.get('services', stored.service.id) ?? stored.service
  const blocked = allocateEndpoint(plan, current())
  let work = { ...stored, service: current() }
  for (const key of stored.slotKeys) work = reconcileSlot(work, key)
  for (const key of work.slotKeys) countSlot(work, key)
  trackUpdate(work)
  if (plan.overflows > overflows) return { remaining: 'slots', blocked }
  const isServicePlanned = plan.fitsAll(() => isLastBatch && chooseSlots(work))
  const isReaped = plan.fitsAll(() => reapTasks(plan, work.service, changedSlots(work)))
  if (!isReaped) return { remaining: 'slots', blocked }
  return { remaining: isServicePlanned ? undefined : 'service', blocked }
}

/** Makes the decisions that involve all slots. */
function chooseSlots(work: ServiceWork): void {
  if (isOnHold(work.service)) return
  planScaling(work)
  planUpdate(work)
  if (serviceMode(work.service.spec) === 'replicated') planRebalance(work)
}

/**
 * Records the slots that need nothing as occupied, and returns the others. Most marked slots need
 * nothing, because their only task has just been created or has made progress towards running.
 */
function skipHealthySlots(work: ServiceWork): ReadonlySet<SlotKey> {
  const { plan, service, summary, slotKeys } = work
  const isReplicated = serviceMode(service.spec) === 'replicated'
  if (summary.update !== undefined || !isReplicated || isPerSite(plan.store, service.spec))
    return slotKeys
  const { slots } = plan
  const activeNodes = plan.hasChanged('nodes') ? undefined : plan.indexes.activeNodes
  const others = new Set<SlotKey>()
  for (const key of slotKeys) {
    const task = slots.onlyTask(service.id, key)
    const isHealthy =
      task?.desiredState === 'running' &&
      task.specVersion === service.specVersion &&
      isPlain(task) &&
      (activeNodes?.has(task.nodeId) === true || !isLost(plan, task))
    if (isHealthy) summary.occupied.set(key, true)
    else others.add(key)
  }
  return others
}

/** Whether the task has not ended, and has nothing that needs attention while it runs. */
function isPlain(task: Task): boolean {
  const { ContainerSpec, RunOptions } = task.spec
  return (
    !isTerminal(task.status.state) &&
    ContainerSpec.Mounts === undefined &&
    RunOptions?.devices === undefined &&
    task.site === undefined &&
    !isFallback(task) &&
    !isStandby(task)
  )
}

/** Stops and deletes the tasks that a removed service has left in the given slots. */
export function planRemovedService(
  plan: Plan,
  { serviceId, slotKeys }: { readonly serviceId: string; readonly slotKeys: ReadonlySet<SlotKey> },
  isLastBatch: boolean,
): ServiceResult {
  const tasks = [...slotKeys].flatMap((key) => plan.slots.get(serviceId, key)?.all ?? [])
  if (!plan.fitsAll(() => reapOrphans(plan, tasks))) return { remaining: 'slots' }
  const isReleased = plan.fitsAll(() => isLastBatch && releaseVolumes(plan, serviceId))
  return { remaining: isReleased ? undefined : 'service' }
}
