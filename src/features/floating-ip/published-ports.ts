/** Finds the ports that are published on a floating address, and explains those that are closed. */
import { nameList } from '../../base/wording.ts'
import { portKey } from '../../network/servers/served-ports.ts'
import { matchAddresses } from '../../store/port-addresses.ts'
import { siteOf, siteOfTask } from '../../store/specs/node-labels.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { Failure } from './failures.ts'
import type { Candidate } from './ranking.ts'
import { sharingNodes } from './survey.ts'

interface PublishedPort {
  readonly key: string
  readonly service: Service
  readonly isHostMode: boolean
}

export function publishedOn(services: readonly Service[], address: string): PublishedPort[] {
  return services.flatMap((service) =>
    (service.endpoint?.ports ?? [])
      .filter(({ publishedPort }) => publishedPort > 0)
      .filter((port) => !port.addresses || matchAddresses(port, [address]).includes(address))
      .map(({ publishedPort, protocol, publishMode }) => ({
        key: portKey(publishedPort, protocol),
        service,
        isHostMode: publishMode === 'host',
      })),
  )
}

/**
 * Reports the ports that the holder does not serve. A service counts only if a peer serves it or it
 * has a task at this site, so that one failed service does not cause a problem at every site.
 */
export function closedPortsFailure(
  sources: { readonly store: StoreView; readonly nodeId: string },
  holder: Candidate,
  group: { readonly peers: readonly Candidate[]; readonly olderHostnames: readonly string[] },
): Failure | undefined {
  const { store, nodeId } = sources
  const { address } = holder
  const site = siteOf(store.get('nodes', nodeId))
  const sharingIds = new Set(sharingNodes(sources, address).map(({ id }) => id))
  const served = new Set(holder.served)
  const servedByPeers = new Set(group.peers.flatMap((peer) => peer.served))
  const closed = publishedOn(store.list('services'), address)
    .filter(({ key }) => !served.has(key))
    .flatMap(({ key, service, isHostMode }) => {
      const tasks = store
        .find('tasks', 'serviceId', service.id)
        .filter((task) => task.nodeId !== '' && !isTerminal(task.desiredState))
        .filter((task) => siteOfTask(task, store.get('nodes', task.nodeId)) === site)
      if (tasks.length === 0 && !servedByPeers.has(key)) return []
      const isElsewhere = isHostMode && !tasks.some((task) => sharingIds.has(task.nodeId))
      return { name: `${key} (${service.spec.Name})`, isElsewhere }
    })
  if (closed.length === 0) return undefined
  const ports = nameList(closed.map(({ name }) => name))
  const subject = `floating address ${address} has no reachable replica on ${ports}`
  const isExpected = closed.every(({ isElsewhere }) => isElsewhere)
  if (group.olderHostnames.length > 0) {
    const message = `${subject}, and does not follow ports while an older release shares it`
    return { message, advice: `upgrade ${nameList(group.olderHostnames)}`, isExpected }
  }
  return {
    message: `${subject}, and no node that shares it can serve all of its ports`,
    advice:
      "check the service's replicas; if a port is in host mode, " +
      'use ingress mode or publish it on another address',
    isExpected,
  }
}
