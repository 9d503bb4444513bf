/** Sends requests to a node that the client has named, through the relay for containers. */
import { SwarmError } from '../../base/errors.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { requireManager } from '../access/manager.ts'
import type { RemoteRequest } from '../../containers/remote-containers.ts'
import type { Reply } from '../../http/reply.ts'
import { findNode } from '../lookup.ts'
import type { ApiComponents } from '../components.ts'

/**
 * Finds the node that a request is for. A worker may name only itself.
 * @throws NOT_MANAGER, NOT_FOUND, INVALID_ARGUMENT
 */
export function findRequestedNode(components: ApiComponents, reference: string): Node {
  const { store, nodeId } = components.context() ?? requireManager(components)
  const node = findNode(store, reference)
  if (node.id === nodeId || components.swarm.status().controlAvailable) return node
  const advice = `run the command on a manager or on ${node.description.hostname}`
  throw new SwarmError('NOT_MANAGER', `only a manager can access another node's volumes; ${advice}`)
}

/** @throws UNAVAILABLE; UNIMPLEMENTED if the node's release lacks the route */
export async function relayToNode(
  { remoteContainers }: ApiComponents,
  { id, description: { hostname }, status }: Node,
  request: RemoteRequest,
): Promise<Reply> {
  if (remoteContainers === undefined || status.state === 'down') {
    throw new SwarmError('UNAVAILABLE', `node ${hostname} is down (see \`skein node ls\`)`)
  }
  return await remoteContainers.forward(id, { ...request, nodeName: hostname })
}
