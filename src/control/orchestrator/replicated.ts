/**
 * Orchestrates replicated services, which have one slot per replica. Scaling up fills the lowest
 * free slot numbers. Scaling down removes slots from the nodes with the most replicas first, then
 * slots that are not running yet. A service with node-local data is scaled differently: scaling
 * down keeps, and scaling up refills, the lowest-numbered slots that have data. The behaviour
 * follows SwarmKit's `manager/orchestrator/replicated/{services,slot}.go`.
 */
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { TRANSACTION_ACTIONS_MAX } from '../../store/transactions/transaction.ts'
import { maybeTrimRivals } from '../leases/handover.ts'
import type { Plan } from '../plan.ts'
import { isHeldByMove } from '../rebalancing/moves.ts'
import { planRebalance } from '../rebalancing/rebalance.ts'
import { isHeldByPair } from '../standbys/pair-state.ts'
import { restartInSlot } from './restarts.ts'
import type { Orchestrator, ServiceWork } from './service-work.ts'
import { planUpdate, trackUpdate } from './rolling-update.ts'
import { isDirty } from './outdated-tasks.ts'
import { isJob, replicasOf } from './service-mode.ts'
import { finishedTask, isOccupied, isLost, isServing, createReplicas, listSlots } from './slots.ts'
import type { Slot, SlotKey } from '../indexes/slot-index.ts'
import { hasLocalData, slotsWithData } from '../volumes/volume-records.ts'
import { isUnneededSuccessor } from '../returning-nodes.ts'
import { enterSlot } from './canary-slots.ts'

export const replicatedOrchestrator: Orchestrator = {
  planSlots(work) {
    for (const key of work.slotKeys)
      work.summary.occupied.set(key, planSlot(enterSlot(work, key), key))
    trackUpdate(work)
  },

  planService(work) {
    const missing = replicasOf(work.service.spec) - work.summary.occupied.size
    if (missing > 0) fillSlots(work, missing)
    else if (missing < 0) removeSurplus(work, -missing)
    planUpdate(work)
    planRebalance(work)
  },
}

/** Reconciles one slot, and returns whether it is occupied. */
function planSlot(work: ServiceWork, key: SlotKey): boolean {
  const { plan, service } = work
  for (const task of plan.slots.get(service.id, key)?.live ?? []) {
    if (isUnneededSuccessor(plan, task) && plan.hasCapacity())
      plan.setDesiredState(task, 'shutdown')
  }
  const before = plan.slots.get(service.id, key)
  if (before === undefined) return false
  if (isHeldByPair(plan, { serviceId: service.id, slot: before.number })) return isOccupied(before)
  if (!isHeldByMove(plan, service, before)) restartInSlot(work, before)
  const slot = plan.slots.get(service.id, key)
  if (slot === undefined) return false
  // Trimming always leaves one task.
  if (!isHeldByMove(plan, service, slot)) trimSlot(plan, service, slot)
  return isOccupied(slot)
}

function fillSlots({ plan, service, summary: { occupied } }: ServiceWork, missing: number): void {
  const preferred = new Set(slotsWithData(plan, service))
  const count = Math.min(missing, TRANSACTION_ACTIONS_MAX + 1)
  const free = [...preferred].filter((number) => !occupied.has(number))
  const others = occupied.gaps(count).filter((number) => !preferred.has(number))
  createReplicas(plan, service, [...free, ...others].slice(0, count))
}

/** Removes `count` slots. They are chosen once, even if removing them takes several passes. */
function removeSurplus(work: ServiceWork, count: number): void {
  const { plan, service, summary } = work
  const chosen = summary.surplus.filter((key) => summary.occupied.has(key))
  const keys = chosen.length === count ? chosen : surplusSlots(work).map(({ key }) => key)
  const fits = keys.every((key) => {
    const slot = plan.slots.get(service.id, key)
    return slot === undefined || plan.fitsAll(() => removeSlot(plan, slot))
  })
  summary.surplus = fits ? [] : keys
}

/**
 * Chooses the slots to remove when scaling down. Slots on the nodes with the most replicas go
 * first, then slots that are not running. If the service has node-local data, the lowest-numbered
 * slots with data are kept instead.
 */
function surplusSlots({ plan, service }: ServiceWork): Slot[] {
  const occupied = listSlots(plan, service).filter(isOccupied)
  const replicas = replicasOf(service.spec)
  if (occupied.some(({ live }) => live.some((task) => hasLocalData(plan, task)))) {
    const withData = new Set(slotsWithData(plan, service))
    const rank = ({ number }: Slot): number => Number(!withData.has(number))
    return occupied.toSorted((a, b) => rank(a) - rank(b) || a.number - b.number).slice(replicas)
  }
  const servingRank = (slot: Slot): number =>
    Number(slot.live.some((task) => isServing(plan, task)))
  const runningFirst = occupied.toSorted(
    (a, b) => servingRank(b) - servingRank(a) || a.number - b.number,
  )
  const replicasPerNode = new Map<string, number>()
  const ranked = runningFirst.map((slot, order) => {
    const nodeId = lastTask(slot)?.nodeId ?? ''
    const indexOnNode = replicasPerNode.get(nodeId) ?? 0
    replicasPerNode.set(nodeId, indexOnNode + 1)
    // Unassigned slots are removed first, because removing them loses nothing.
    return { slot, order, copy: nodeId === '' ? Number.MAX_SAFE_INTEGER : indexOnNode }
  })
  const kept = ranked.toSorted((a, b) => a.copy - b.copy || a.order - b.order)
  return kept.slice(replicas).map(({ slot }) => slot)
}

function lastTask(slot: Slot): Task | undefined {
  return slot.live.at(-1) ?? finishedTask(slot)
}

/**
 * Removes a slot and all its tasks. The tasks that keep the slot occupied are removed last, so that
 * the next pass resumes the removal if the slot's task history does not fit in one plan.
 */
export function removeSlot(plan: Plan, slot: Slot): void {
  const occupants = new Set([...slot.live, finishedTask(slot)])
  const history = slot.tasks.filter((task) => !occupants.has(task))
  for (const task of [...history, ...slot.standbys, ...occupants]) {
    if (!plan.hasCapacity()) return
    if (task !== undefined) plan.setDesiredState(task, 'remove')
  }
}

/**
 * Shuts down duplicate tasks in a slot. Outdated tasks are left to the rolling update, unless it is
 * paused or the service is a job. Tasks on a lost node are not counted.
 */
export function trimSlot(plan: Plan, service: Service, slot: Slot): void {
  if (slot.live.length < 2 || maybeTrimRivals(plan, slot)) return
  const present = slot.live.filter((task) => !isLost(plan, task))
  const rivals = present.filter((task) => isJob(service.spec) || !isDirty(plan, service, task))
  keepOne(plan, rivals)
  if (service.updateStatus?.state !== 'paused') return
  const outdated = present.filter((task) => !rivals.includes(task))
  for (const alike of Map.groupBy(outdated, ({ specVersion }) => specVersion).values())
    keepOne(plan, alike)
}

function keepOne(plan: Plan, rivals: readonly Task[]): void {
  const running = rivals.filter((task) => task.status.state === 'running')
  const kept = running.at(-1) ?? rivals.at(-1)
  for (const task of rivals) {
    if (task !== kept && plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
  }
}
