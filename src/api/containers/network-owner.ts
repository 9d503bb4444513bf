/** Resolves the container that `--network container:NAME` refers to. */
import { SwarmError } from '../../base/errors.ts'
import { maybeFind } from '../../containers/container-wait.ts'
import type { ContainerCreateRequest } from '../../runtime/standalone-container.ts'
import type { ApiComponents } from '../components.ts'

/**
 * Replaces a name that only the swarm knows, such as `web.1`, with the ID of its task.
 * @throws FAILED_PRECONDITION if the task is on another node
 */
export function withNetworkOwner(
  components: ApiComponents,
  request: ContainerCreateRequest,
): ContainerCreateRequest {
  const { network } = request
  if (network.type !== 'container' || maybeFind(components.containers, network.reference))
    return request
  const task = components.remoteContainers?.find(network.reference)
  const swarm = components.context()
  if (task === undefined || swarm === undefined) return request
  if (task.nodeId === swarm.nodeId)
    return { ...request, network: { ...network, reference: task.id } }
  const node = swarm.store.get('nodes', task.nodeId)?.description.hostname ?? task.nodeId
  const problem = `cannot join the network of container ${network.reference}: it is on node ${node}`
  throw new SwarmError('FAILED_PRECONDITION', `${problem}; run this command on that node`)
}
