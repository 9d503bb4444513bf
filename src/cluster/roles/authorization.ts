/**
 * Authorises proposals. A manager may propose anything, since it could write to the log anyway. A
 * worker may only report on itself, its tasks, its containers and its volumes, so a compromised
 * worker cannot grant itself tasks, roles or secrets. Its reports are limited in size
 * (`store/report-limits.ts`) and rate (`report-rate.ts`). The leader checks this before a proposal
 * enters the log, and the mesh authenticates the caller's node ID.
 */
import { invalidArgument, SwarmError } from '../../base/errors.ts'
import type { Origin } from '../../store/audit/audit-event.ts'
import { packedLength } from '../../store/message-pack.ts'
import { features } from '../../store/features.ts'
import {
  NODE_REPORT_BYTES_MAX,
  REPORTED_VOLUMES_MAX,
  STATUS_BYTES_MAX,
  STATUS_PORT_BYTES_MAX,
  VOLUME_REPORT_BYTES_MAX,
} from '../../store/report-limits.ts'
import type { TaskStatus } from '../../store/tables/tasks.ts'
import { storedVolumeId } from '../../store/tables/volumes.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

/**
 * Checks that `nodeId` may propose the transaction. Only the leader may raise the format, once
 * enough nodes support it (`format-switch.ts`). A node may not act for another node's users, and
 * users can only change the swarm through managers.
 * @throws PERMISSION_DENIED if `nodeId` may not propose the transaction; INVALID_ARGUMENT if a
 * worker's report is too large
 */
export function authorize(
  store: StoreView,
  nodeId: string,
  actions: readonly Action[],
  origin?: Origin,
): void {
  const node = store.get('nodes', nodeId)
  if (node === undefined) {
    throw new SwarmError('PERMISSION_DENIED', `node ${nodeId}: not a member of this swarm`)
  }
  if (actions.some((action) => action.type === 'raiseFormat')) {
    throw new SwarmError('PERMISSION_DENIED', "only the leader may raise the swarm's format")
  }
  if (origin !== undefined && (origin.nodeId !== nodeId || node.spec.Role !== 'manager')) {
    throw new SwarmError('PERMISSION_DENIED', `node ${nodeId}: the change has an invalid origin`)
  }
  if (node.spec.Role === 'manager') return
  for (const action of actions) {
    if (!isOwnReport(store, nodeId, action) && !isOwnVolume(store, nodeId, action)) {
      const problem = `node ${nodeId}: a worker may not propose ${action.type}`
      throw new SwarmError('PERMISSION_DENIED', `${problem} for other nodes`)
    }
    if (hasReportLimits(store, nodeId)) assertSize(store, action)
  }
  const created = actions.filter(({ type }) => type === 'create').length
  if (
    created > 0 &&
    created + store.find('volumes', 'nodeId', nodeId).length > REPORTED_VOLUMES_MAX
  ) {
    const message = `node ${nodeId}: a worker may report at most ${REPORTED_VOLUMES_MAX} volumes`
    throw invalidArgument(message)
  }
}

/** Whether the report limits apply to a node. */
export function hasReportLimits(store: StoreView, nodeId: string): boolean {
  return features(store).reportLimits && store.get('nodes', nodeId)?.spec.Role !== 'manager'
}

/** @throws INVALID_ARGUMENT if a report is larger than any that a well-behaved node sends */
function assertSize(store: StoreView, action: Action): void {
  if (action.type === 'observeNode') {
    assertBytes(`node ${action.id}: its description`, action, NODE_REPORT_BYTES_MAX)
  }
  if (action.type === 'observeCopy') {
    assertBytes(`image copy ${action.id}: its report`, action, STATUS_BYTES_MAX)
  }
  if (action.type === 'observeBackup') {
    assertBytes(`backup ${action.id}: its report`, action, STATUS_BYTES_MAX)
  }
  if (action.type === 'attachContainer') {
    assertBytes(`node ${action.nodeId}: a container's attachment`, action, STATUS_BYTES_MAX)
  }
  if (action.type === 'recordRepositories') {
    assertBytes('the list of image repositories', action, STATUS_BYTES_MAX)
  }
  if (action.type === 'reportViolation' || action.type === 'reportOverride') {
    assertBytes(`node ${action.nodeId}: an audit report`, action, STATUS_BYTES_MAX)
  }
  if (action.type === 'create' || action.type === 'update') {
    assertBytes(`volume ${action.object.id}: its record`, action, VOLUME_REPORT_BYTES_MAX)
  }
  if (action.type === 'observeTask') assertStatus(store, action.id, action.status)
  if (action.type !== 'restartTask') return
  assertStatus(store, action.predecessor, action.status)
  assertStatus(store, action.predecessor, action.successorStatus)
}

function assertStatus(store: StoreView, taskId: string, status: TaskStatus): void {
  const task = store.get('tasks', taskId)
  const portBytes = (task?.ports.length ?? 0) * STATUS_PORT_BYTES_MAX
  const volumeBytes = (task?.spec.ContainerSpec.Mounts?.length ?? 0) * VOLUME_REPORT_BYTES_MAX
  const maxBytes = STATUS_BYTES_MAX + portBytes + volumeBytes
  assertBytes(`task ${taskId}: its status`, status, maxBytes)
}

function assertBytes(subject: string, value: unknown, maxBytes: number): void {
  const bytes = packedLength(value)
  if (bytes <= maxBytes) return
  throw invalidArgument(`${subject} is ${bytes} bytes; a worker may report at most ${maxBytes}`)
}

function isOwnReport(store: StoreView, nodeId: string, action: Action): boolean {
  switch (action.type) {
    case 'observeNode':
      return action.id === nodeId
    case 'observeTask':
      return action.nodeId === nodeId && isOwn(store.get('tasks', action.id), nodeId)
    case 'restartTask':
      return action.nodeId === nodeId && isOwn(store.get('tasks', action.predecessor), nodeId)
    case 'observeCopy':
      return action.nodeId === nodeId && isOwn(store.get('imageCopies', action.id), nodeId)
    case 'attachContainer':
    case 'observeBackup':
    case 'reportOverride':
    case 'reportViolation':
      return action.nodeId === nodeId
    case 'recordRepositories':
      // This only stops the swarm from looking up names outside; it cannot choose an image.
      return true
    default:
      // All other actions, including future ones, are assumed to affect other nodes.
      return false
  }
}

function isOwnVolume(store: StoreView, nodeId: string, action: Action): boolean {
  if (action.type === 'remove')
    return action.table === 'volumes' && isOwn(store.get('volumes', action.id), nodeId)
  if ((action.type !== 'create' && action.type !== 'update') || action.table !== 'volumes')
    return false
  const { object } = action
  return object.nodeId === nodeId && object.id === storedVolumeId(nodeId, object.name)
}

/** A missing object counts as the node's own, because the state machine drops the report anyway. */
function isOwn(object: { readonly nodeId: string } | undefined, nodeId: string): boolean {
  return object === undefined || object.nodeId === nodeId
}
