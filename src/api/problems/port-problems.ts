/** Reports ports that are published only on addresses that no node has. */
import { addressesOnNode } from '../../store/port-addresses.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import type { Problem } from './problem.ts'

export function portProblems(store: StoreView): Problem[] {
  return store.list('services').flatMap((service) => {
    const reasons = unservedPorts(store, service)
    if (reasons.length === 0) return []
    const { Name: name } = service.spec
    return {
      Kind: 'port-unserved',
      SubjectID: service.id,
      Subject: name,
      State: 'unreachable',
      Reason: reasons.join('; '),
      Advice:
        'give a node that address, or choose another: ' +
        `skein service update --publish-add ADDRESS:PORT:TARGET ${name}`,
    }
  })
}

function unservedPorts(store: StoreView, { id, endpoint }: Service): string[] {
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
    return `port ${port.publishedPort}/${port.protocol} is not served: ${reason}`
  })
}
