/**
 * Gives a task an interface on a node-local network, next to its interface to the data plane. The
 * default route and the published ports stay with the latter. In Docker, one interface has it all,
 * and two rules in the task's namespace keep the programs working that rely on this.
 */
import { runNft } from '../../host/run-nft.ts'
import type { LocalLinks } from './links.ts'
import type { ConnectedContainer, DeviceEndpoint } from './network-files.ts'
import type { EndpointRequest, LocalNetwork, LocalNetworkRequest } from './local-network.ts'
import type { Network } from '../../store/tables/networks.ts'
import { localVethName } from '../../host/kernel-names.ts'
import type { LocalKernel } from './local-kernel.ts'

const ID_SUFFIX = 'tasks'
const ID_DIGITS = 64

/** A task's connection to a node-local network, which is created for it if necessary. */
export interface TaskConnection extends Omit<EndpointRequest, 'network'> {
  readonly network: LocalNetworkRequest & { readonly id: string }
}

/** Describes this node's instance of a swarm network. */
export function instanceOf(
  network: Pick<Network, 'id' | 'spec' | 'subnet' | 'gateway'>,
): TaskConnection['network'] {
  const { id, spec, subnet = '', gateway } = network
  const ipv6 = (spec.IPAM?.Config ?? []).slice(1).map(({ Subnet = '', Gateway, IPRange }) => {
    return { subnet: Subnet, gateway: Gateway || undefined, ipRange: IPRange || undefined }
  })
  return {
    id: id.padEnd(ID_DIGITS - ID_SUFFIX.length, '0') + ID_SUFFIX,
    name: spec.Name,
    options: spec.Options,
    subnets: [{ subnet, gateway }, ...ipv6],
    hasIpv6: ipv6.length > 0,
    isInternal: spec.Internal,
  }
}

/** Such a network exists only while it has tasks, and the API shows the swarm's network instead. */
export function isForTasks({ id }: Pick<LocalNetwork, 'id'>): boolean {
  return id.endsWith(ID_SUFFIX)
}

interface Registry {
  list(): readonly LocalNetwork[]
  has(id: string): boolean
  create(request: LocalNetworkRequest): Promise<LocalNetwork>
  remove(id: string): Promise<void>
}

export async function dropIdleNetworks(
  registry: Registry,
  kernel: LocalKernel,
  used: readonly LocalNetwork[],
): Promise<void> {
  for (const network of registry
    .list()
    .filter((each) => isForTasks(each) && !used.includes(each))) {
    await kernel.drop(network)
    await registry.remove(network.id)
  }
}

interface Components {
  readonly registry: Registry
  readonly links: LocalLinks
  connect(task: ConnectedContainer, request: EndpointRequest): Promise<DeviceEndpoint>
}

/** Removes the task's veth pairs again if it fails. @throws as `LocalNetworks.attach` */
export async function connectTask(
  components: Components,
  id: string,
  connections: readonly TaskConnection[],
): Promise<ConnectedContainer> {
  const { registry, links } = components
  let task: ConnectedContainer = { id, name: id, endpoints: [], ports: [] }
  try {
    for (const { network, ...request } of connections) {
      if (!registry.has(network.id)) await registry.create(network)
      const endpoint = await components.connect(task, { ...request, network: network.id })
      task = { ...task, endpoints: [...task.endpoints, endpoint] }
    }
    await routeTask(links, id, task.endpoints)
    return task
  } catch (error) {
    for (const { network } of connections) await links.remove(localVethName(id, network.id))
    throw error
  }
}

/** Makes the first endpoint stand in for the task's only one. */
async function routeTask(
  links: LocalLinks,
  taskId: string,
  endpoints: readonly DeviceEndpoint[],
): Promise<void> {
  const [first] = endpoints
  if (first === undefined) return
  await links.addRoutes(taskId, first.device, ['224.0.0.0/4', '255.255.255.255/32'])
  const devices = endpoints.map(({ device }) => `"${device}"`).join(', ')
  // A program may listen only on its fixed address. UDP is left alone, because a socket without an
  // address would reply from the other one. A VPN server masquerades its clients only on eth0.
  const script = `table ip skein_bridge {
  chain sk_arrive {
    type nat hook prerouting priority -90; policy accept;
    iifname "eth0" meta l4proto tcp fib daddr type local dnat to ${first.address}
  }
  chain sk_leave {
    type nat hook postrouting priority 110; policy accept;
    oifname { ${devices} } fib saddr type != local masquerade
  }
}`
  await runNft(script, links.namespacePath(taskId))
}
