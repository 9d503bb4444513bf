/**
 * Keeps a task on its home node, the node that holds its slot's data. The task is placed elsewhere
 * only if the home node is lost or drained, or would be unable to run the task even after the tasks
 * that are stopping there have stopped. Failures and rejections never move a task: most would recur
 * on any node, and an attempt that did succeed elsewhere would start without the data. A pinned
 * task never moves, and neither does one whose home only lacks a device, which may be back soon.
 *
 * With `skein.volumes=move`, the task waits until its volumes have a new home (`move-planner.ts`).
 * Any other task that has to leave its home goes to the node with the newest copy, if there is one.
 */
import {
  MOVE,
  PIN,
  VOLUMES_LABEL,
  copySchedule,
  isPinned,
  movesVolumes,
} from '../../store/specs/service-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { VolumeLocation } from '../../store/tables/slot-volumes.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { devices } from '../scheduler/device-filters.ts'
import { buildRequirements, rejectingFilters, rejectionReason } from '../scheduler/filters.ts'
import { measureNode } from '../scheduler/measure-node.ts'
import type { Plan } from '../plan.ts'
import { isUnassigned, shouldRun } from '../task-state.ts'
import { isJob } from '../orchestrator/service-mode.ts'
import { hasStopped } from '../orchestrator/slots.ts'
import { completeCopies } from './copy-records.ts'
import { copyText, moveText } from './move-text.ts'
import { ownersOf } from './shared-volumes.ts'
import { hasStarted, formatVolumes } from './task-volumes.ts'
import { findSlotData, hasLocalData, locationOf, type SlotData } from './volume-records.ts'

const STILL_STOPPING = 'a previous task is still stopping'

/** The node that a task must be assigned to. */
interface Home extends VolumeLocation {
  /**
   * Why the node cannot run the task. This is set only if the task must wait nevertheless, because
   * it would otherwise be placed elsewhere.
   */
  readonly obstacle: string | undefined
  /** Whether a missing device is the only obstacle. */
  readonly awaitsDevice?: boolean
  /** Replaces the usual explanation of why the task waits. */
  readonly reason?: string
  /** The node that the volumes are moving to, where the task needs capacity. */
  readonly nextNodeId?: string
}

/** Returns the task's home, or undefined if the task may be assigned to any node. */
export function findHome(plan: Plan, service: Service, task: Task): Home | undefined {
  if (!hasLocalData(plan, task)) return undefined
  const data = findSlotData(plan, task)
  if (data === undefined) return firstHome(plan, service, task)
  const home = homeAt(plan, service, task, data.current)
  const { phase, toNodeId = '' } = data.move ?? {}
  if (phase === 'blocked' || phase === 'first-copy' || phase === 'final-copy') {
    const reason = moveText(plan.store, data)
    return { ...home, obstacle: reason, reason, ...(toNodeId !== '' && { nextNodeId: toNodeId }) }
  }
  if (!mayLeave(service, home)) return home
  const other = startingHome(plan, service, task) ?? copyHome(plan, service, task, data)
  if (other !== undefined || !movesVolumes(service.spec.Labels)) return other
  const reason = isUp(plan, home.nodeId)
    ? moveText(plan.store, data)
    : `${waitingFor(home)} (${VOLUMES_LABEL}=${MOVE}): ${home.obstacle}`
  return { ...home, reason }
}

function homeAt(plan: Plan, service: Service, task: Task, location: VolumeLocation): Home {
  const node = plan.get('nodes', location.nodeId)
  return { ...location, ...findObstacle(plan, service, task, node) }
}

function mayLeave({ spec }: Service, { obstacle, awaitsDevice }: Home): boolean {
  return obstacle !== undefined && awaitsDevice !== true && !isPinned(spec.Labels)
}

function isUp(plan: Plan, nodeId: string): boolean {
  return (plan.get('nodes', nodeId)?.status.state ?? 'down') !== 'down'
}

/** With `move` or `pin`, an evicted first task is awaited, because it may have written data. */
function firstHome(plan: Plan, service: Service, task: Task): Home | undefined {
  const { Labels: labels } = service.spec
  const [evicted] =
    movesVolumes(labels) || isPinned(labels) ? startingHomes(plan, service, task) : []
  return startingHome(plan, service, task) ?? (evicted && { ...evicted, reason: STILL_STOPPING })
}

function startingHome(plan: Plan, service: Service, task: Task): Home | undefined {
  return startingHomes(plan, service, task).find(({ obstacle }) => obstacle === undefined)
}

/** Returns the nodes of the slot's other tasks that are starting, and may already be writing. */
function startingHomes(plan: Plan, service: Service, task: Task): Home[] {
  return plan
    .tasksOfSlot(task)
    .filter((other) => !hasStarted(other) && !hasStopped(plan, other) && hasLocalData(plan, other))
    .map((other) => homeAt(plan, service, task, locationOf(plan, other)))
}

/** The task waits until the node has confirmed that its copy is still there, and unchanged. */
function copyHome(plan: Plan, service: Service, task: Task, data: SlotData): Home | undefined {
  const home = newestUsableCopy(plan, service, task, data)
  if (home === undefined) return undefined
  const { phase, error } = data.move?.toNodeId === home.nodeId ? data.move : {}
  if (phase === 'checked') return home
  const copy = copyText(plan, data, home.nodeId)
  const reason = `checking ${copy}${error === undefined ? '' : `: ${error}`}`
  return { ...home, obstacle: reason, reason, nextNodeId: home.nodeId }
}

function newestUsableCopy(
  plan: Plan,
  service: Service,
  task: Task,
  data: SlotData,
): Home | undefined {
  const { Labels: labels } = service.spec
  const { nodeId: fromNodeId, volumes } = data.current
  // A drain promises that no write is lost, even if the node goes down before it has finished.
  const isDrained = plan.get('nodes', fromNodeId)?.spec.Availability === 'drain'
  if (movesVolumes(labels) && (isDrained || isUp(plan, fromNodeId))) return undefined
  const acceptsLeftovers = !movesVolumes(labels) || copySchedule(labels) !== undefined
  const checkedId = data.move?.phase === 'checked' ? data.move.toNodeId : undefined
  return completeCopies(data)
    .filter(({ isLeftover }) => acceptsLeftovers || isLeftover !== true)
    .toSorted((a, b) => Number(b.nodeId === checkedId) - Number(a.nodeId === checkedId))
    .filter(
      ({ nodeId }) => nodeId === checkedId || ownersOf(plan.store, nodeId, volumes).length === 0,
    )
    .map(({ nodeId }) => homeAt(plan, service, task, locationOf(plan, { ...task, nodeId })))
    .find(({ obstacle }) => obstacle === undefined)
}

/** Returns the node with the copy that the task should continue with, if it needs one. */
export function findFailover(plan: Plan, task: Task): VolumeLocation | undefined {
  const [service, data] = [plan.get('services', task.serviceId), findSlotData(plan, task)]
  if (service === undefined || data === undefined) return undefined
  if (!mayLeave(service, homeAt(plan, service, task, data.current))) return undefined
  return newestUsableCopy(plan, service, task, data)
}

/** Whether the task cannot run on the node with its volumes, and takes them along from there. */
export function mustMove(plan: Plan, task: Task): boolean {
  const service = plan.get('services', task.serviceId)
  if (service === undefined || !movesVolumes(service.spec.Labels)) return false
  const current = findSlotData(plan, task)?.current
  if (current === undefined || !isUp(plan, current.nodeId)) return false
  return mayLeave(service, homeAt(plan, service, task, current))
}

/**
 * Whether the task keeps running while the first copy of its volumes is made for its successor. A
 * job's task does not, because its successor starts the work again anyway.
 */
export function runsDuringMove(plan: Plan, service: Service, task: Task): boolean {
  if (!movesVolumes(service.spec.Labels) || isJob(service.spec)) return false
  if (task.desiredState !== 'running' || isTerminal(task.status.state)) return false
  const data = findSlotData(plan, task)
  if (data?.current.nodeId !== task.nodeId || data.move?.phase === 'final-copy') return false
  const { specVersion, spec } = service
  return mustMove(plan, { ...task, specVersion, spec: spec.TaskTemplate })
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

/** Explains, for `service ps`, why a task is waiting for its home. */
export function waitingReason(home: Home): string {
  const { obstacle, awaitsDevice, reason } = home
  if (reason !== undefined) return reason
  if (obstacle === undefined) return `${waitingFor(home)}: ${STILL_STOPPING}`
  if (awaitsDevice === true) return `${waitingFor(home)}: ${obstacle}`
  return `${waitingFor(home)} (${VOLUMES_LABEL}=${PIN}): ${obstacle}`
}

function waitingFor({ hostname, volumes }: VolumeLocation): string {
  return `waiting for node ${hostname}, which has ${formatVolumes(volumes)}`
}

/**
 * Whether `next` is waiting to be assigned to the node on which `previous` uses the slot's data.
 */
export function awaitsVolumeOf(plan: Plan, next: Task, previous: Task): boolean {
  if (!isUnassigned(next) || mustMove(plan, next)) return false
  return findSlotData(plan, next)?.current.nodeId === previous.nodeId
}

/**
 * Whether two tasks belong to the same slot. Services are compared by name, because the tasks of a
 * removed service of that name may still be using the volume.
 */
function isSameSlot(task: Task, other: Task): boolean {
  return task.serviceName === other.serviceName && task.slot === other.slot
}
