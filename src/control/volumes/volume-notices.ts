/**
 * Notices and warnings about services with node-local data. When a slot moves to another node and
 * leaves its data behind, a notice is shown until the user accepts the move.
 */
import { PIN, VOLUMES_LABEL, isPinned } from '../../store/specs/service-labels.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { VolumeLocation } from '../../store/tables/slot-volumes.ts'
import { compareTaskStates } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { TRANSACTION_ACTIONS_MAX, type Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { replicasOf, serviceMode } from '../orchestrator/service-mode.ts'
import { hasStarted, localMounts, formatVolumes } from './task-volumes.ts'
import { findSlotData, volumeView } from './volume-records.ts'

/** Tells the user that a task started without its slot's previous data. */
interface MoveNotice {
  readonly message: string
  /** The first node on which the slot left data. */
  readonly nodeId: string
}

/** Returns a notice if the task is current, has started, and its slot has data on another node. */
export function moveNotice(store: StoreView, task: Task): MoveNotice | undefined {
  if (!hasStarted(task) || compareTaskStates(task.desiredState, 'complete') > 0) return undefined
  const data = findSlotData(volumeView(store), task)
  if (data === undefined) return undefined
  // A task that is still running on a lost node gets no notice: its successor moved, but the task
  // itself still has its data.
  const isOnAbandonedNode = data.abandoned.some(({ nodeId }) => nodeId === task.nodeId)
  const others = [...data.abandoned, data.current].filter(({ nodeId }) => nodeId !== task.nodeId)
  const [first] = others
  if (first === undefined || isOnAbandonedNode) return undefined
  const locations = others.map((location) => formatLocation(store, location)).join(' and ')
  const message = `started on a different volume; the old data is on ${locations}`
  return { message, nodeId: first.nodeId }
}

function formatLocation(store: StoreView, { nodeId, hostname, volumes }: VolumeLocation): string {
  const node = store.get('nodes', nodeId) === undefined ? 'removed node' : 'node'
  return `${node} ${hostname} (${formatVolumes(volumes)})`
}

/**
 * Returns the next batch of actions that clear a service's move notices. The result is empty when
 * no notices are left.
 */
export function acceptMoves(store: StoreView, serviceId: string): Action[] {
  return store
    .find('slotVolumes', 'serviceId', serviceId)
    .filter(({ abandoned }) => abandoned.length > 0)
    .slice(0, TRANSACTION_ACTIONS_MAX)
    .map(({ meta, ...record }) => {
      const object = { ...record, abandoned: [] }
      return { type: 'update', table: 'slotVolumes', object, version: meta.version }
    })
}

/** Suggests pinning a new single-replica service that has local data. */
export function pinAdvice(store: StoreView, spec: ServiceSpec): readonly string[] {
  const names = localMounts(spec.TaskTemplate).map(({ Source: source = '' }) => source)
  const isSingle = serviceMode(spec) === 'replicated' && replicasOf(spec) === 1
  if (names.length === 0 || !isSingle || isPinned(spec.Labels)) return []
  if (store.list('nodes').length < 2) return []
  return [
    `service ${spec.Name} keeps ${formatVolumes([...new Set(names)])} on one node. If that node is ` +
      'lost or drained, the service starts on another node without its data. To make it wait ' +
      `instead, add the service label ${VOLUMES_LABEL}=${PIN} (in a stack file, under deploy.labels).`,
  ]
}

/** Warns if a service is pinned but has no local volumes. */
export function pinWarnings(spec: ServiceSpec): readonly string[] {
  if (!isPinned(spec.Labels) || localMounts(spec.TaskTemplate).length > 0) return []
  return [`label ${VOLUMES_LABEL} has no effect, because the service has no named local volume`]
}
