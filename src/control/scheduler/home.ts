/** Whether a task can run on its home, the node that `volume-placement.ts` has bound it to. */
import type { Service } from '../../store/tables/services.ts'
import type { VolumeLocation } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { hasStopped } from '../model/node-condition.ts'
import { updateSettings } from '../model/update-settings.ts'
import type { Plan } from '../plan/plan.ts'
import { LOAD_FILTERS, rejectingFilters, rejectionReason } from './filters.ts'
import { measureNode } from '../plan/measure-node.ts'
import { pairedSlot } from '../state/pair-state.ts'
import { isStandby, shouldRun } from '../model/task-state.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import { disk, devices } from './node-filters.ts'
import { buildRequirements } from './requirements.ts'

export const STILL_STOPPING = 'a previous task is still stopping'

/** The node that a task must be assigned to. */
export interface Home extends VolumeLocation {
  /**
   * Why the node cannot run the task. This is set only if the task must wait nevertheless, because
   * it would otherwise be placed elsewhere.
   */
  readonly obstacle: string | undefined
  /** Whether the only obstacles are a missing device and a full disk, which the task waits out. */
  readonly isTemporary?: boolean
  /** Whether the node is only too full. */
  readonly lacksCapacity?: boolean
  /** The monotonic time at which the task stops waiting for the node. */
  readonly retryAtMs?: number
  /** Replaces the usual explanation of why the task waits. */
  readonly reason?: string
  /** The node that the volumes are moving to, where the task needs capacity. */
  readonly nextNodeId?: string
}

export function homeAt(plan: Plan, service: Service, task: Task, location: VolumeLocation): Home {
  const node = plan.get('nodes', location.nodeId)
  if (node === undefined) return { ...location, obstacle: 'the node has been removed' }
  if (node.status.state === 'down') return { ...location, obstacle: 'the node is down' }
  if (node.spec.Availability === 'drain') return { ...location, obstacle: 'the node is drained' }
  // Standbys make room for the task (`demands.ts`).
  const isStaying = (other: Task): boolean =>
    shouldRun(other) && !isStandby(other) && !isSameSlot(task, other)
  const requirements = buildRequirements(task, service, plan.store)
  const usage = measureNode(plan, node, isStaying)
  const obstacle = rejectionReason(requirements, usage)
  if (obstacle === undefined) return { ...location, obstacle }
  const filters = rejectingFilters(requirements, usage).filter(
    ({ name }) => name !== 'availability',
  )
  return {
    ...location,
    obstacle,
    isTemporary: filters.every((filter) => filter === devices || filter === disk),
    lacksCapacity: filters.every((filter) => filter === disk || LOAD_FILTERS.includes(filter)),
  }
}

/**
 * Whether the task may start on its home node as soon as there is capacity. The previous task must
 * have released the volume first, unless the new task's desired state is READY, which already makes
 * it wait. A node that has just returned may still be running the previous task, so in that case
 * the decision is deferred to a later pass.
 */
export function isHomeReady(plan: Plan, task: Task, { nodeId, obstacle }: Home): boolean {
  if (obstacle !== undefined || pairedSlot(plan, task)?.standby.nodeId === nodeId) return false
  if (plan.store.get('nodes', nodeId)?.status.state !== 'ready') return false
  if (task.desiredState === 'ready') return true
  // A pass that ran out of room may not have stopped the previous task yet.
  const service = plan.get('services', task.serviceId)
  const mayOverlap = service !== undefined && updateSettings(service).order === 'start-first'
  return plan.tasksOfNode(nodeId).every((other) => {
    if (!isSameSlot(task, other) || hasStopped(plan, other)) return true
    // A task that has survived an outage makes its successor unnecessary.
    const isSurvivor = other.status.state === 'running' && other.specVersion === task.specVersion
    return mayOverlap && shouldRun(other) && !isSurvivor
  })
}

/**
 * Returns the node on which capacity must be reserved for a waiting task, unless a live task of the
 * same slot is holding that capacity.
 */
export function reservedNodeId(plan: Plan, task: Task, home: Home): string | undefined {
  const nodeId = home.obstacle === undefined ? home.nodeId : home.nextNodeId
  if (nodeId === undefined) return undefined
  const isHeld = plan
    .tasksOfNode(nodeId)
    .some((other) => isSameSlot(task, other) && shouldRun(other))
  return isHeld ? undefined : nodeId
}

/** Explains, for `service ps`, why a task is waiting for its home, and which setting makes it. */
export function waitingReason(home: Home, setting?: string): string {
  const subject = `waiting for node ${home.hostname}, which has ${formatVolumes(home.volumes)}`
  const cause = setting === undefined ? '' : ` (${setting})`
  return home.reason ?? `${subject}${cause}: ${home.obstacle ?? STILL_STOPPING}`
}

/**
 * Whether two tasks belong to the same slot. Services are compared by name, because the tasks of a
 * removed service of that name may still be using the volume.
 */
function isSameSlot(task: Task, other: Task): boolean {
  return task.serviceName === other.serviceName && task.slot === other.slot
}
