/**
 * Keeps a task on its home node, the node that holds its slot's data. The task is placed elsewhere
 * only if the home node is lost or drained, or would be unable to run the task even after the tasks
 * that are stopping there have stopped. Failures and rejections never move a task: most would recur
 * on any node, and an attempt that did succeed elsewhere would start without the data. A pinned
 * task never moves, and neither does one whose home only lacks a device, which may be back soon.
 */
import { PIN, VOLUMES_LABEL, isPinned } from '../../store/specs/service-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { VolumeLocation } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { devices } from '../scheduler/device-filters.ts'
import { buildRequirements, rejectingFilters, rejectionReason } from '../scheduler/filters.ts'
import { measureNode } from '../scheduler/measure-node.ts'
import type { Plan } from '../plan.ts'
import { isUnassigned, shouldRun } from '../task-state.ts'
import { hasStopped } from '../orchestrator/slots.ts'
import { hasStarted, formatVolumes } from './task-volumes.ts'
import { findSlotData, hasLocalData, locationOf } from './volume-records.ts'

/** The node that a task must be assigned to. */
interface Home extends VolumeLocation {
  /**
   * Why the node cannot run the task. This is set only for a pinned task or a missing device,
   * because the task would otherwise be placed elsewhere.
   */
  readonly obstacle: string | undefined
  /** Whether a missing device is the only obstacle. */
  readonly awaitsDevice?: boolean
}

/** Returns the task's home, or undefined if the task may be assigned to any node. */
export function findHome(plan: Plan, service: Service, task: Task): Home | undefined {
  if (!hasLocalData(plan, task)) return undefined
  const withObstacle = (location: VolumeLocation): Home => {
    const node = plan.get('nodes', location.nodeId)
    return { ...location, ...findObstacle(plan, service, task, node) }
  }
  const data = findSlotData(plan, task)
  const home = data && withObstacle(data.current)
  const mustWait = home?.awaitsDevice === true || isPinned(service.spec.Labels)
  if (home && (home.obstacle === undefined || mustWait)) return home
  // The slot has no usable data, but another of its tasks may be starting and already writing data.
  // If so, use that task's node.
  return plan
    .tasksOfSlot(task)
    .filter((other) => !hasStarted(other) && !hasStopped(plan, other) && hasLocalData(plan, other))
    .map((other) => withObstacle(locationOf(plan, other)))
    .find(({ obstacle }) => obstacle === undefined)
}

function findObstacle(
  plan: Plan,
  service: Service,
  task: Task,
  node: Node | undefined,
): Pick<Home, 'obstacle' | 'awaitsDevice'> {
  if (node === undefined) return { obstacle: 'the node has been removed' }
  if (node.status.state === 'down') return { obstacle: 'the node is down' }
  if (node.spec.Availability === 'drain') return { obstacle: 'the node is drained' }
  const isStaying = (other: Task): boolean => shouldRun(other) && !isSameSlot(task, other)
  const requirements = buildRequirements(task, service, plan.store)
  const usage = measureNode(plan, node, isStaying)
  const obstacle = rejectionReason(requirements, usage)
  if (obstacle === undefined) return { obstacle }
  const awaitsDevice = rejectingFilters(requirements, usage).every(
    (filter) => filter === devices || filter.name === 'availability',
  )
  return { obstacle, awaitsDevice }
}

/**
 * Whether the task may start on its home node as soon as there is capacity. The previous task must
 * have released the volume first, unless the new task's desired state is READY, which already makes
 * it wait. A node that has just returned may still be running the previous task, so in that case
 * the decision is deferred to a later pass.
 */
export function isHomeReady(plan: Plan, task: Task, { nodeId, obstacle }: Home): boolean {
  if (obstacle !== undefined) return false
  if (plan.store.get('nodes', nodeId)?.status.state !== 'ready') return false
  if (task.desiredState === 'ready') return true
  return plan.tasksOfNode(nodeId).every((other) => {
    return !isSameSlot(task, other) || shouldRun(other) || hasStopped(plan, other)
  })
}

/**
 * Whether capacity must be reserved on a waiting task's home node, because no live task of the same
 * slot is holding that capacity.
 */
export function needsReservation(plan: Plan, task: Task, { nodeId, obstacle }: Home): boolean {
  if (obstacle !== undefined) return false
  return !plan.tasksOfNode(nodeId).some((other) => isSameSlot(task, other) && shouldRun(other))
}

/** Explains, for `service ps`, why a task is waiting for its home. */
export function waitingReason({ hostname, volumes, obstacle, awaitsDevice }: Home): string {
  const node = `waiting for node ${hostname}, which has ${formatVolumes(volumes)}`
  if (obstacle === undefined) return `${node}: a previous task is still stopping`
  if (awaitsDevice === true) return `${node}: ${obstacle}`
  return `${node} (${VOLUMES_LABEL}=${PIN}): ${obstacle}`
}

/**
 * Whether `next` is waiting to be assigned to the node on which `previous` uses the slot's data.
 */
export function awaitsVolumeOf(plan: Plan, next: Task, previous: Task): boolean {
  return isUnassigned(next) && findSlotData(plan, next)?.current.nodeId === previous.nodeId
}

/**
 * Whether two tasks belong to the same slot. Services are compared by name, because the tasks of a
 * removed service of that name may still be using the volume.
 */
function isSameSlot(task: Task, other: Task): boolean {
  return task.serviceName === other.serviceName && task.slot === other.slot
}
