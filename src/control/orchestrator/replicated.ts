/**
 * Orchestrates replicated services, which have one slot per replica. Scaling up fills the lowest
 * free slot numbers. Scaling down removes slots from the nodes with the most replicas first, then
 * slots that are not running yet. A service with node-local data is scaled differently: scaling
 * down keeps, and scaling up refills, the lowest-numbered slots that have data. The behaviour
 * follows SwarmKit's `manager/orchestrator/replicated/{services,slot}.go`.
 */
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { maybeTrimRivals } from '../leases/handover.ts'
import type { Plan } from '../plan.ts'
import { isHeldByMove } from '../rebalancing/moves.ts'
import { planRebalance } from '../rebalancing/rebalance.ts'
import { restartInSlot, type ServiceContext } from './restarts.ts'
import { isDirty, planUpdate } from './rolling-update.ts'
import { replicasOf } from './service-mode.ts'
import {
  finishedTask,
  isOccupied,
  isLost,
  isServing,
  maybeCreateTask,
  listSlots,
  type Slot,
} from './slots.ts'
import { hasLocalData, slotsWithData } from '../volumes/volume-records.ts'

/** Reconciles one replicated service with its spec. */
export function planReplicated(context: ServiceContext): void {
  const { plan, service } = context
  const freeSlots = () => listSlots(plan, service).filter((s) => !isHeldByMove(plan, service, s))
  for (const slot of freeSlots()) restartInSlot(context, slot)
  const occupied = listSlots(plan, service).filter(isOccupied)
  const replicas = replicasOf(service.spec)
  if (occupied.length > replicas) {
    for (const slot of surplusSlots(context, occupied, replicas)) removeSlot(plan, slot)
  } else if (occupied.length < replicas) {
    fillSlots(plan, service, occupied, replicas)
  }
  for (const slot of freeSlots()) trimSlot(plan, service, slot)
  planUpdate(context)
  planRebalance(context)
}

function fillSlots(
  plan: Plan,
  service: Service,
  occupied: readonly Slot[],
  replicas: number,
): void {
  const numbers = new Set(occupied.map((slot) => slot.number))
  const preferred = slotsWithData(plan, service).values()
  for (let lowest = 1; numbers.size < replicas;) {
    const number = preferred.next().value ?? lowest++
    if (numbers.has(number)) continue
    const seed = { number, nodeId: '', desiredState: 'running' } as const
    if (!maybeCreateTask(plan, service, seed)) return
    numbers.add(number)
  }
}

/**
 * Chooses the slots to remove when scaling down. Slots on the nodes with the most replicas go
 * first, then slots that are not running. If the service has node-local data, the lowest-numbered
 * slots with data are kept instead.
 */
function surplusSlots(
  { plan, service }: ServiceContext,
  occupied: readonly Slot[],
  replicas: number,
): Slot[] {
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
  for (const task of [...history, ...occupants]) {
    if (!plan.hasCapacity()) return
    if (task !== undefined) plan.setDesiredState(task, 'remove')
  }
}

/**
 * Shuts down duplicate tasks in a slot. Outdated tasks are left to the rolling update, and tasks on
 * a lost node are not counted.
 */
export function trimSlot(plan: Plan, service: Service, slot: Slot): void {
  if (maybeTrimRivals(plan, slot)) return
  const present = slot.live.filter((task) => !isLost(plan, task))
  const upToDate = present.filter((task) => !isDirty(plan, service, task))
  if (upToDate.length < 2) return
  const running = upToDate.filter((task) => task.status.state === 'running')
  const kept = running.at(-1) ?? upToDate.at(-1)
  for (const task of upToDate) {
    if (task !== kept && plan.hasCapacity()) plan.setDesiredState(task, 'shutdown')
  }
}
