/** Turns the faults of this node's network into the failures that it reports to the swarm. */
import type { BalancerFailure } from '../../network/interfaces.ts'
import { hasKernelDataPlane, type OverlayPath } from '../../network/underlay.ts'
import { failureOf, type Limitation } from '../../store/tables/node-limitations.ts'
import type { StoreView } from '../../store/view.ts'

/** A node's description has a size limit. A failure of more services counts for all of them. */
const SERVICES_MAX = 100

export interface NetworkFaults {
  readonly servers?: readonly BalancerFailure[]
  readonly plane?: readonly string[] | undefined
  readonly paths?: readonly string[]
  readonly dns?: readonly string[] | undefined
  readonly rules?: readonly string[] | undefined
  readonly oldRules?: readonly string[] | undefined
}

/** Returns every topic, with undefined for those that have no failure. */
export function networkFailures(faults: NetworkFaults): Record<string, Limitation | undefined> {
  const { ports = [], virtual = [] } = Object.groupBy(faults.servers ?? [], ({ id }) =>
    /\/(?:tcp|udp|sctp)\//.test(id) ? 'ports' : 'virtual',
  )
  const services = [...new Set(ports.flatMap(({ id }) => id.split('/', 1)))].toSorted()
  return {
    'published ports': failureOf(messagesOf(ports), {
      effect: 'a published port is not served',
      advice:
        'free the port or publish a different one; for other causes, run on the node: skein doctor',
      affects: ['published-ports'],
      ...(services.length <= SERVICES_MAX && { services }),
    }),
    'virtual addresses': failureOf(messagesOf(virtual), {
      effect: "tasks cannot reach a service's virtual address",
      affects: ['overlay-networks'],
    }),
    'data plane': failureOf(faults.plane, {
      effect: 'the container network is not fully set up',
      affects: ['tasks', 'published-ports'],
    }),
    'overlay paths': failureOf(faults.paths, {
      effect: 'tasks cannot reach the tasks on another node',
      advice: 'check the links between the nodes: skein node ls --links',
      affects: ['overlay-networks'],
    }),
    dns: failureOf(faults.dns, { effect: 'service names do not resolve', affects: ['tasks'] }),
    'network rules': failureOf(faults.rules, { affects: ['network-rules'] }),
    'old network rules': failureOf(faults.oldRules, {
      effect: 'network rules that were removed are still enforced',
      affects: ['tasks'],
    }),
  }
}

function messagesOf(failures: readonly BalancerFailure[]): string[] {
  return failures.map(({ message }) => message)
}

/** Describes the live nodes that share a network with this one, but to which it has no path. */
export function missingPaths(
  store: StoreView,
  nodeId: string,
  pathTo: (nodeId: string) => OverlayPath | undefined,
): string[] {
  const networksOn = (id: string): string[] =>
    store
      .find('tasks', 'nodeId', id)
      .filter(({ status }) => status.state === 'running')
      .flatMap(({ networks = [] }) => networks.map(({ networkId }) => networkId))
  const isOverlay = (id: string): boolean => {
    const network = store.get('networks', id)
    return network !== undefined && (network.spec.Driver ?? 'overlay') === 'overlay'
  }
  const own = new Set(networksOn(nodeId).filter(isOverlay))
  if (own.size === 0) return []
  return store.list('nodes').flatMap((node) => {
    const { id, status, description } = node
    // A node without a data plane reports that itself, unless the operator chose it.
    if (id === nodeId || status.state !== 'ready' || !hasKernelDataPlane(node)) return []
    const path = pathTo(id)
    const isMissing = path?.kind === 'none' && networksOn(id).some((other) => own.has(other))
    return isMissing ? [`${description.hostname}: ${path.reason}`] : []
  })
}
