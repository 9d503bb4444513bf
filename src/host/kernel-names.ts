/**
 * Names and hardware addresses of what a node makes in its kernel. All derive from ids and
 * addresses, so nothing is kept anywhere, every node computes the same (decision 0006), and several
 * daemons on one host never meet.
 */
import { createHash } from 'node:crypto'

/** Digits of an id in the names of devices and tables; Linux takes 15 letters in all. */
const NODE_ID_DIGITS = 8
const TASK_ID_DIGITS = 12
const VXLAN_ID_BYTES = 3

/** Where `ip netns` looks for namespaces, too. */
export const NAMESPACE_DIRECTORY = '/run/netns'

/** Names of what one node owns in its kernel. */
export interface KernelNames {
  readonly bridge: string
  readonly vxlan: string
  /** Carries what must not leave the node in clear text. */
  readonly encrypted: string
  /** The same in the kernel: WireGuard, and the VXLAN device inside it. */
  readonly wireguard: string
  readonly inWireguard: string
  /** nftables table, in the families `ip`, `ip6` and `bridge`. */
  readonly table: string
  /** Table of a kernel balancer. */
  readonly balancerTable: string
}

/** The names that belong to a node. @param nodeId or its bridge's name, which ends alike */
export function kernelNames(nodeId: string): KernelNames {
  const digits = nodeId.slice(-NODE_ID_DIGITS)
  return {
    bridge: `sk${digits}`,
    vxlan: `sv${digits}`,
    encrypted: `ske${digits}`,
    wireguard: `skw${digits}`,
    inWireguard: `skx${digits}`,
    table: `skein_${digits}`,
    balancerTable: `skein_${digits}_lb`,
  }
}

/** The host's end of a task's cable. */
export function vethName(taskId: string): string {
  return `skv${taskId.slice(-TASK_ID_DIGITS)}`
}

/** The bridge of a trial. */
export function probeBridgeName(id: string): string {
  return `skb${id.slice(-TASK_ID_DIGITS)}`
}

/** File name of a task's network namespace. */
export function namespaceName(taskId: string): string {
  return `skein-${taskId}`
}

/** Names of what the networks of one node (`network/local/`) have in its kernel. */
export interface LocalKernelNames {
  /** What the names of all its bridges begin with. */
  readonly bridges: string
  /** nftables table. */
  readonly table: string
  /** Table of the balancer that opens ports. */
  readonly balancerTable: string
}

/** What the bridges of local networks begin with, unless their users name them. */
export const LOCAL_BRIDGES = 'skn'

/** The names of a data directory's daemon: there may be several on a host, in a swarm or not. */
export function localKernelNames(dataDirectory: string): LocalKernelNames {
  const digits = digestOf(`local networks ${dataDirectory}`)
  const table = `skein_local_${digits.slice(0, NODE_ID_DIGITS)}`
  return { bridges: `${LOCAL_BRIDGES}${digits.slice(0, 4)}`, table, balancerTable: `${table}_lb` }
}

/** The bridge of a network of one node. */
export function localBridgeName({ bridges }: LocalKernelNames, networkId: string): string {
  return `${bridges}${networkId.slice(0, NODE_ID_DIGITS)}`
}

/** The host's end of the cable by which a container is on a network of one node. */
export function localCableName(containerId: string, networkId: string): string {
  return `skc${digestOf(`${containerId} ${networkId}`).slice(0, TASK_ID_DIGITS)}`
}

/** MAC of a node's devices that lead to other nodes. */
export function macOfNode(nodeId: string): string {
  return localMac(nodeId)
}

/** MAC of a node's bridge: without one of its own it would change with the ports. */
export function macOfBridge(nodeId: string): string {
  return localMac(`bridge ${nodeId}`)
}

/** MAC of a task: the same for the same address, so that no neighbour cache can be stale. */
export function macOfTask(cidr: string): string {
  return localMac(cidr)
}

/** Number by which routing rules say whose they are; never 0, which the kernel does not keep. */
export function ownerMarkOf(bridge: string): number {
  return Number.parseInt(digestOf(`rules ${bridge}`).slice(0, 7), 16) + 1
}

/** VXLAN network of a cluster: two clusters on one underlay do not meet. */
export function vxlanIdOf(clusterId: string): number {
  return createHash('sha256').update(clusterId).digest().readUIntBE(0, VXLAN_ID_BYTES)
}

/** A locally administered address: `02:` and five bytes of a hash. */
function localMac(text: string): string {
  return ['02', ...(digestOf(text).slice(0, 10).match(/../g) ?? [])].join(':')
}

function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('hex')
}
