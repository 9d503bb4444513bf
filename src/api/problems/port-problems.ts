/** Reports ports that are published only on addresses that no node has. */
import { addressesOnNode } from '../../store/port-addresses.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import type { TracedProblem } from './traced-problems.ts'

export function portProblems(store: StoreView): TracedProblem[] {
  return store.list('services').flatMap((service) => {
    const ports = unservedPorts(store, service)
    if (ports.length === 0) return []
    const { Name: name } = service.spec
    return {
      Kind: 'port-unserved',
      SubjectID: service.id,
      Subject: name,
      State: 'unreachable',
      Reason: ports.map(({ reason }) => reason).join('; '),
      Advice:
        'give a node that address, or choose another: ' +
        `skein service update --publish-add ADDRESS:PORT:TARGET ${name}`,
      dependsOn: ports.every(({ owners }) => owners.length > 0)
        ? ports.flatMap(({ owners }) => owners)
        : [],
    }
  })
}

interface UnservedPort {
  readonly reason: string
  /** The nodes that have a matching address. */
  readonly owners: readonly string[]
}

function unservedPorts(store: StoreView, { id, endpoint }: Service): UnservedPort[] {
  const bound = (endpoint?.ports ?? []).filter(({ addresses }) => addresses !== undefined)
  if (bound.length === 0) return []
  const running = store
    .find('tasks', 'serviceId', id)
    .filter(({ status }) => status.state === 'running')
  const hosts = new Set(running.map(({ nodeId }) => nodeId))
  const nodes = store.list('nodes').filter(({ status }) => status.state !== 'down')
  const withTasks = nodes.filter((node) => hosts.has(node.id))
  // A service that does not run is either meant to be stopped, or has a problem that says why.
  if (withTasks.length === 0) return []
  return bound.flatMap((port) => {
    const [servers, which] =
      port.publishMode === 'host' ? [withTasks, 'runs a task'] : [nodes, 'is up']
    if (servers.some((node) => addressesOnNode(port, node).length > 0)) return []
    const wanted = port.addresses?.join(' or ')
    const reason = `no node that ${which} has an address that matches ${wanted}`
    const owners = store.list('nodes').filter((node) => addressesOnNode(port, node).length > 0)
    return {
      reason: `port ${port.publishedPort}/${port.protocol} is not served: ${reason}`,
      owners: owners.map((node) => node.id),
    }
  })
}
