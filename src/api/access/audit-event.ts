/**
 * Records an audit event when a user operates on a task's container or on a named node's volume,
 * alongside the events for changes to the store. The manager that received the request records the
 * event, wherever the object is. Workers cannot record events. The request does not wait for the
 * event, so containers and volumes remain accessible while the swarm has no leader.
 */
import type { Requester } from '../../identity/requester.ts'
import { isSwarmError } from '../../base/errors.ts'
import { features } from '../../store/features.ts'
import { VOLUME_NAME } from '../../store/specs/local-volume.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { parameter, type ApiRequest } from '../../http/request.ts'
import type { ApiComponents } from '../components.ts'

/** Routes that change something in a container or can reveal its secrets. */
const AUDITED_PATHS =
  /^\/(?:commit|containers\/[^/]+\/(?:exec|attach|archive|kill|stop|restart|pause|unpause))$/

/** Maximum time to wait for a leader. */
const AUDIT_TIMEOUT_MS = 30_000

/** A request that may operate on a container. */
interface ContainerRequest {
  readonly method: string
  readonly path: string
  /** A reference to a container on any node. */
  readonly reference: string | undefined
  readonly requester: Requester
}

/** Records an audit event for the request if it needs one. */
export function auditContainerRequest(
  components: ApiComponents,
  { method, path, reference, requester }: ContainerRequest,
): void {
  const isRead = method === 'GET' || method === 'HEAD'
  if (isRead || reference === undefined || !AUDITED_PATHS.test(path)) return
  const { swarm, remoteContainers } = components
  const context = components.context()
  // The server for relayed requests has no `remoteContainers`. The relaying manager has already
  // recorded the event.
  if (context === undefined || remoteContainers === undefined) return
  if (!swarm.status().controlAvailable) return
  const id = findTaskId(components, reference)
  if (id !== undefined) auditTaskUse(components, id, requester)
}

/** Records that a user has accessed a task. Only a manager may call this. */
export function auditTaskUse(
  components: ApiComponents,
  id: string,
  requester: Requester,
  onFailure?: () => void,
): void {
  record(components, { type: 'useTask', id }, requester, onFailure)
}

/** Records that a request has read the files of a node's volume, or changed or removed it. */
export function auditVolumeRequest(
  components: ApiComponents,
  nodeId: string,
  request: ApiRequest,
): void {
  const { method, requester } = request
  const store = components.context()?.store
  if (store === undefined || !components.swarm.status().controlAvailable) return
  const name = parameter(request, 'name')
  const action = method === 'DELETE' ? 'remove' : method === 'POST' ? 'update' : 'use'
  if (!VOLUME_NAME.test(name)) return
  if (features(store).volumeIdentities) {
    record(components, { type: 'useVolume', nodeId, name, action }, requester)
  } else {
    components.log.info({ volume: name, node: nodeId, action, ...requester }, 'accessed a volume')
  }
}

/** Records that a request sends a secret to a node, so that `node revoke` lists it. */
export function recordSentSecret(
  components: ApiComponents,
  sent: { readonly nodeId: string; readonly secretId: string },
  requester: Requester,
): void {
  const store = components.context()?.store
  if (store === undefined || !components.swarm.status().controlAvailable) return
  if (features(store).exposures) record(components, { type: 'exposeSecret', ...sent }, requester)
}

function record(
  components: ApiComponents,
  action: Action,
  requester: Requester,
  onFailure?: () => void,
): void {
  const context = components.context()
  if (context === undefined) return
  const origin = { ...requester, nodeId: context.nodeId }
  const signal = AbortSignal.timeout(AUDIT_TIMEOUT_MS)
  context.proposer.propose([action], { origin, signal }).catch((error: unknown) => {
    components.log.warn({ err: error, action, ...requester }, 'cannot record an audit event')
    onFailure?.()
  })
}

function findTaskId(
  { containers, remoteContainers }: ApiComponents,
  name: string,
): string | undefined {
  try {
    const { id, local } = containers.find(name)
    return local === undefined ? id : undefined
  } catch (error) {
    if (isSwarmError(error, 'NOT_FOUND')) return remoteContainers?.find(name)?.id
    throw error
  }
}
