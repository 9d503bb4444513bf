/** Groups the tasks that need a node, and invents the task that a service would create next. */
import { at } from '../../base/assert.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { assignsTaskAddresses, withTaskAddresses } from '../allocator/networks.ts'
import { isGlobal } from '../model/service-mode.ts'
import { isOccupied, listSlots, buildTask } from '../state/slots.ts'
import { Plan } from '../plan/plan.ts'
import { isUnassigned } from '../model/task-state.ts'
import { findHome } from '../scheduler/volume-placement.ts'
import { slotsWithData } from '../volumes/volume-records.ts'
import { withNode, type NodeLoad } from './node-load.ts'

/** Addresses are counted one at a time, so counting stops here. */
const COUNTED_ADDRESSES_MAX = 256

/** Identical tasks that are waiting for a node. */
export interface Demand {
  readonly task: Task
  readonly count: number
  /** The only node that the tasks may use, if they are bound to one. */
  readonly nodeId: string | undefined
  /** Whether they are bound because the node has their data. */
  readonly isHome: boolean
}

/** A demand along with all of its tasks. */
export interface TaskGroup extends Demand {
  readonly tasks: readonly Task[]
}

/** Groups tasks that the scheduler treats alike. */
export function groupTasks(plan: Plan, service: Service, tasks: readonly Task[]): TaskGroup[] {
  const bound = tasks.map((task) => {
    const home = findHome(plan, service, task)
    // The tasks of global services, and those of replicas that are being moved, name their node.
    const isPreassigned = task.nodeId !== '' && (task.slot === 0 || isUnassigned(task))
    const nodeId = home?.nodeId ?? (isPreassigned ? task.nodeId : undefined)
    return { task, nodeId, isHome: home !== undefined }
  })
  const groups = Map.groupBy(
    bound,
    ({ task, nodeId }) => `${task.specVersion}/${nodeId}/${task.site}`,
  )
  return [...groups.values()].map((group) => {
    return { ...at(group, 0), tasks: group.map(({ task }) => task), count: group.length }
  })
}

/** A paused node rejects new slots, but still accepts the tasks whose data it has. */
export function asSeenBy({ isHome, nodeId }: Demand, load: NodeLoad): NodeLoad {
  const { node } = load
  if (!isHome || nodeId !== node.id || node.spec.Availability !== 'pause') return load
  return withNode(load, { ...node, spec: { ...node.spec, Availability: 'active' } })
}

/**
 * Returns the task of one more replica, or of one more node of a global service. It is undefined if
 * the spec is too large for a task to be stored.
 */
export function nextTask(plan: Plan, service: Service): Task | undefined {
  // No single slot would be next.
  if (isPerSite(plan.store, service.spec)) return undefined
  const scratch = scratchPlan(plan)
  const number = isGlobal(service.spec) ? 0 : nextSlot(plan, service)
  const task = buildTask(scratch, service, { number, nodeId: '', desiredState: 'running' })
  return scratch.hasCapacityFor([task]) ? task : undefined
}

function scratchPlan({ store, context, indexes }: Plan): Plan {
  return new Plan(store, context, undefined, indexes)
}

function nextSlot(plan: Plan, service: Service): number {
  const occupied = listSlots(plan, service).filter(isOccupied)
  const taken = new Set(occupied.map(({ number }) => number))
  let lowest = 1
  while (taken.has(lowest)) lowest += 1
  return slotsWithData(plan, service).find((number) => !taken.has(number)) ?? lowest
}

/**
 * Returns how many of `tasks` can get an address on each of the service's macvlan and ipvlan
 * networks, and the allocator's reason if that is not all of them.
 */
export function countAddresses(
  plan: Plan,
  service: Service,
  tasks: readonly Task[],
): { readonly count: number; readonly shortage?: string } {
  const attachments = (service.endpoint?.networks ?? []).filter(({ networkId }) => {
    const network = plan.get('networks', networkId)
    return network !== undefined && assignsTaskAddresses(network)
  })
  if (attachments.length === 0) return { count: tasks.length }
  const scratch = scratchPlan(plan)
  const status = scratch.status('assigned', '')
  for (const [count, task] of tasks.entries()) {
    const networks = withTaskAddresses(scratch, attachments)
    if (typeof networks === 'string') return { count, shortage: networks }
    const isStored = scratch.maybePut('tasks', { ...task, networks, status })
    if (!isStored || count === COUNTED_ADDRESSES_MAX) return { count: count + 1 }
  }
  return { count: tasks.length }
}
