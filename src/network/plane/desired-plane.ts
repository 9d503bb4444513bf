/**
 * Derives the desired state of this node's data plane from the store. This module is pure.
 *
 * A task has one address, however many networks it is on; a network only determines who may talk to
 * whom. The data plane therefore needs the peers (one route each), the virtual address ranges, this
 * node's tasks with their networks, and the address of every member of those networks. A network
 * that has no task on this node needs no membership entries here. For its own tasks, a node trusts
 * its local state over the store. See decision 0006.
 */
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import { isEncrypted, type Network } from '../../store/tables/networks.ts'
import type { ContainerEndpoint } from '../../store/tables/attachments.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { deriveIpv6Prefix } from '../../store/ipv6.ts'
import { isTunnelEndpoint } from '../underlay.ts'
import { baseAddressOf, gatewayOf } from '../../base/ipv4.ts'
import { nodeMac, taskMac, clusterVxlanId } from '../../host/kernel-names.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { buildPeers, type DataPlanePeer, type PeerInputs } from './desired-peers.ts'

/** The standard VXLAN port (RFC 7348), used unless the swarm configures another. */
const VXLAN_PORT = 4789

/** Predefined networks: `bridge` gives a task external access, and `none` gives it no network. */
const DEFAULT_BRIDGE = 'bridge'
const NO_NETWORK = 'none'

/** A pseudo-network of all tasks on encrypted networks. No real network has this ID. */
export const ENCRYPTED_NETWORK_ID = '*encrypted'

/** The inputs from which the desired data plane is derived. */
export interface DataPlaneInputs extends PeerInputs {
  readonly nodeId: string
  /** This node's own view of its tasks. Defaults to the tasks in the store. */
  readonly own?: readonly Task[] | undefined
  /** Whether to run the mesh packet carrier even when no peer needs it. Defaults to false. */
  readonly carries?: () => boolean
}

/** Returns the mark and return routing table for connections that arrived encrypted from a peer. */
export function encryptedMark({ mark }: Pick<DataPlanePeer, 'mark'>): number {
  return mark + 1
}

/** A task on this node. */
export interface DataPlaneTask {
  readonly id: string
  readonly address: string
  readonly macAddress: string
  /** Sorted IDs of the networks whose members the task can reach. */
  readonly networkIds: readonly string[]
  /** Whether the task can reach external addresses. False if all its networks are internal. */
  readonly outside: boolean
}

/** A collection of addresses, such as a `Set`. */
export interface Members extends Iterable<string> {
  has(address: string): boolean
}

/** A network with a task on this node. */
export interface DataPlaneNetwork {
  readonly id: string
  /** Addresses of the network's tasks and services. */
  readonly members: Members
  readonly hasIpv6: boolean
}

/** Each node's public key, if any, and whether its traffic uses WireGuard (`isOpen`), by ID. */
export type WireguardPeers = ReadonlyMap<
  string,
  { readonly key: string | undefined; readonly isOpen: boolean }
>

/** The complete desired state of the data plane. */
export interface DesiredDataPlane {
  readonly nodeId: string
  readonly subnet: string
  readonly gateway: string
  /** The base address of the subnet, assigned to the VXLAN device. */
  readonly tunnelAddress: string
  readonly vxlan: {
    readonly id: number
    readonly port: number
    readonly macAddress: string
    /** This node's underlay address; undefined if it cannot be used as a tunnel endpoint. */
    readonly underlayAddress?: string
  }
  readonly peers: readonly DataPlanePeer[]
  readonly virtualRanges: readonly string[]
  /** All of the cluster's ranges: node subnets and virtual address ranges. */
  readonly insideRanges: readonly string[]
  readonly tasks: readonly DataPlaneTask[]
  readonly networks: readonly DataPlaneNetwork[]
  /** Whether the mesh carries packets, for encrypted networks or because a tunnel is blocked. */
  readonly encrypts: boolean
  /** Addresses of tasks on encrypted networks, on all nodes. */
  readonly encrypted: Members
  /** Undefined if WireGuard is not in use. */
  readonly wireguard?: WireguardPeers
  /** The prefix that maps IPv4 addresses to IPv6; undefined if no network enables IPv6. */
  readonly ipv6Prefix?: string
  /** Human-readable explanations of why some nodes are not reached over the overlay. */
  readonly notes: readonly string[]
}

/** The part of the desired data plane that does not depend on tasks and services. */
export type DataPlaneBase = Omit<DesiredDataPlane, 'tasks' | 'networks' | 'encrypted'>

/** The store's networks, keyed by ID. */
export type Networks = ReadonlyMap<string, Network>

/** Derives the {@link DataPlaneBase}. Returns undefined until the node has a subnet. */
export function buildDataPlaneBase(inputs: DataPlaneInputs): DataPlaneBase | undefined {
  const { store, nodeId } = inputs
  const cluster = store.cluster()
  const node = store.get('nodes', nodeId)
  if (cluster === undefined || node?.subnet === undefined) return undefined
  const { subnet } = node
  const networks = networksById(store)
  const virtualRanges = listVirtualRanges(networks)
  const { peers, notes } = buildPeers(inputs, node)
  const underlayAddress = isTunnelEndpoint(node.advertiseHost) ? node.advertiseHost : undefined
  return {
    nodeId,
    subnet,
    gateway: gatewayOf(subnet),
    tunnelAddress: baseAddressOf(subnet),
    vxlan: {
      id: clusterVxlanId(cluster.id),
      port: cluster.dataPathPort ?? VXLAN_PORT,
      macAddress: nodeMac(nodeId),
      ...withoutUndefined({ underlayAddress }),
    },
    peers,
    virtualRanges,
    insideRanges: [
      ...store.list('nodes').flatMap((entry) => (entry.subnet === undefined ? [] : [entry.subnet])),
      ...virtualRanges,
    ],
    encrypts:
      [...networks.values()].some(isEncrypted) ||
      peers.some(({ isCarried }) => isCarried === true) ||
      inputs.carries?.() === true,
    ...(needsIpv6(networks) ? { ipv6Prefix: deriveIpv6Prefix(cluster.id) } : {}),
    notes,
  }
}

export function networksById(store: StoreView): Networks {
  return new Map(store.list('networks').map((network) => [network.id, network]))
}

/** The fields that the data plane needs from a task that holds an overlay address. */
export type PlacedTask = Pick<Task, 'id' | 'nodeId' | 'address' | 'networks'>

/** Converts an attached container to a task. Returns undefined if its networks are gone. */
export function toPlacedTask(
  attachment: ContainerEndpoint,
  known: Networks,
): PlacedTask | undefined {
  const { containerId: id, nodeId, address } = attachment
  const networks = attachment.networks.filter(({ networkId }) => known.has(networkId))
  return networks.length === 0 ? undefined : { id, nodeId, address, networks }
}

/** Whether a task holds an overlay address. */
export function isPlaced(task: Task): boolean {
  return (
    task.address !== undefined &&
    !isTerminal(task.status.state) &&
    !(task.networks ?? []).some(({ networkId }) => networkId === NO_NETWORK)
  )
}

/** Converts this node's tasks to data plane tasks, sorted by ID. */
export function buildLocalTasks(
  placed: readonly PlacedTask[],
  { subnet }: Pick<DataPlaneBase, 'subnet'>,
  networks: Networks,
): DataPlaneTask[] {
  return placed
    .map((task) => toDataPlaneTask(task, subnet, networks))
    .toSorted((a, b) => (a.id < b.id ? -1 : 1))
}

/** An address's membership of a network. */
export type Membership = readonly [networkId: string, address: string]

/** Returns the memberships of a placed task, as seen from node `nodeId`. */
export function taskMemberships(
  task: PlacedTask,
  nodeId: string,
  networks: Networks,
): Membership[] {
  const { address } = task
  if (address === undefined) return []
  const attachments = task.networks ?? []
  const memberships = attachments.flatMap(({ networkId }): Membership[] => {
    const spansNodes = driverOf(networks.get(networkId)) === 'overlay'
    return spansNodes || task.nodeId === nodeId ? [[networkId, address]] : []
  })
  const needsEncryption = attachments.some(({ networkId }) => {
    const network = networks.get(networkId)
    return network !== undefined && isEncrypted(network)
  })
  return needsEncryption ? [...memberships, [ENCRYPTED_NETWORK_ID, address]] : memberships
}

export function serviceMemberships(service: Service): Membership[] {
  return (service.endpoint?.virtualAddresses ?? []).map(({ networkId, address }) => {
    return [networkId, address]
  })
}

function toDataPlaneTask(task: PlacedTask, subnet: string, networks: Networks): DataPlaneTask {
  const ids = (task.networks ?? []).map((entry) => entry.networkId)
  const address = task.address ?? ''
  return {
    id: task.id,
    address,
    macAddress: taskMac(`${address}/${subnet.split('/')[1] ?? '32'}`),
    networkIds: ids.filter((id) => connectsMembers(networks.get(id))).toSorted(),
    outside:
      ids.length === 0 ||
      ids.some((id) => id === DEFAULT_BRIDGE || networks.get(id)?.spec.Internal !== true),
  }
}

/** Whether the network's members also have IPv6 addresses. */
export function hasIpv6(network: Network | undefined): boolean {
  return network?.spec.EnableIPv6 === true
}

function listVirtualRanges(networks: Networks): string[] {
  return [...networks.values()].flatMap((network) =>
    driverOf(network) === 'overlay' && network.subnet !== undefined ? [network.subnet] : [],
  )
}

function needsIpv6(networks: Networks): boolean {
  return [...networks.values()].some(
    (network) => driverOf(network) === 'overlay' && hasIpv6(network),
  )
}

/** Whether the network's members may talk to each other through the data plane. */
function connectsMembers(network: Network | undefined): boolean {
  const driver = driverOf(network)
  return driver === 'overlay' || driver === 'bridge'
}

/** Returns the network's driver. As in Docker Swarm, the default is `overlay`. */
function driverOf(network: Network | undefined): string | undefined {
  if (network === undefined) return undefined
  const { Driver } = network.spec
  return Driver === undefined || Driver === '' ? 'overlay' : Driver
}
