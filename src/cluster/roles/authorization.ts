/**
 * Who may propose what. A manager may propose anything: it could write the log anyway. A worker may
 * report on itself, its tasks and its containers, nothing else, so a captured one cannot grant
 * itself work, roles or secrets. Its reports are bounded in size (`store/report-limits.ts`) and
 * rate (`report-rate.ts`). Checked by the leader before the proposal enters the log; the caller's
 * node id is proven by the mesh.
 */
import { SwarmError } from '../../base/errors.ts'
import type { Origin } from '../../store/audit/audit-event.ts'
import { packedLength } from '../../store/transactions/codec.ts'
import { features } from '../../store/features.ts'
import {
  NODE_REPORT_BYTES_MAX,
  STATUS_BYTES_MAX,
  STATUS_PORT_BYTES_MAX,
} from '../../store/report-limits.ts'
import type { TaskStatus } from '../../store/tables/tasks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

/**
 * The leader alone raises the format, when enough nodes can follow (`format-switch.ts`). Nobody
 * speaks for users of another node, and users change the swarm through managers only.
 * @throws PERMISSION_DENIED when the node `nodeId` may not propose the transaction;
 * INVALID_ARGUMENT when a worker reports too much at once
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
    throw new SwarmError('PERMISSION_DENIED', "only the leader raises the swarm's format")
  }
  if (origin !== undefined && (origin.nodeId !== nodeId || node.spec.Role !== 'manager')) {
    throw new SwarmError('PERMISSION_DENIED', `node ${nodeId}: names a wrong origin of a change`)
  }
  if (node.spec.Role === 'manager') return
  for (const action of actions) {
    if (!ownReport(store, nodeId, action)) {
      const what = `node ${nodeId}: a worker may not propose ${action.type}`
      throw new SwarmError('PERMISSION_DENIED', `${what} for other nodes`)
    }
    if (isBounded(store, nodeId)) assertSize(store, action)
  }
}

/** Whether the limits on reports apply to a node. */
export function isBounded(store: StoreView, nodeId: string): boolean {
  return features(store).reportLimits && store.get('nodes', nodeId)?.spec.Role !== 'manager'
}

/** @throws INVALID_ARGUMENT for a report that no node sends by itself */
function assertSize(store: StoreView, action: Action): void {
  if (action.type === 'observeNode') {
    assertBytes(`node ${action.id}: its description`, action, NODE_REPORT_BYTES_MAX)
  }
  if (action.type === 'observeCopy') {
    assertBytes(`image copy ${action.id}: its report`, action, STATUS_BYTES_MAX)
  }
  if (action.type === 'attachContainer') {
    assertBytes(`node ${action.nodeId}: a container's attachment`, action, STATUS_BYTES_MAX)
  }
  if (action.type === 'observeTask') assertStatus(store, action.id, action.status)
  if (action.type !== 'restartTask') return
  assertStatus(store, action.predecessor, action.status)
  assertStatus(store, action.predecessor, action.successorStatus)
}

function assertStatus(store: StoreView, taskId: string, status: TaskStatus): void {
  const ports = store.get('tasks', taskId)?.ports.length ?? 0
  const bytesMax = STATUS_BYTES_MAX + ports * STATUS_PORT_BYTES_MAX
  assertBytes(`task ${taskId}: its status`, status, bytesMax)
}

function assertBytes(subject: string, value: unknown, bytesMax: number): void {
  const bytes = packedLength(value)
  if (bytes <= bytesMax) return
  const message = `${subject} has ${bytes} bytes; a worker may report ${bytesMax}`
  throw new SwarmError('INVALID_ARGUMENT', message)
}

function ownReport(store: StoreView, nodeId: string, action: Action): boolean {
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
      return action.nodeId === nodeId
    default:
      // Whatever else there is, and will be, decides about others.
      return false
  }
}

/** What is gone counts as own: the state machine drops the report anyway. */
function isOwn(object: { readonly nodeId: string } | undefined, nodeId: string): boolean {
  return object === undefined || object.nodeId === nodeId
}
