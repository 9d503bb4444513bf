/**
 * Names and MAC addresses of the kernel objects that a node creates. They are all derived from IDs
 * and addresses, so nothing needs to be stored, every node computes the same values (decision
 * 0006), and several daemons on one host never collide.
 */
import { createHash } from 'node:crypto'
import { sha256Hex } from '../base/identifiers.ts'

/** Number of ID digits in device and table names. Linux allows 15 characters in total. */
const NODE_ID_DIGITS = 8
const TASK_ID_DIGITS = 12
const VXLAN_ID_BYTES = 3

/** The kernel protocol number that identifies our routes: ASCII `S`. */
export const ROUTE_PROTOCOL = 83

/**
 * The protocol of our routing rules: `kernel`. Whenever systemd-networkd configures a link, it
 * deletes all rules of other protocols (`ManageForeignRoutingPolicyRules` in networkd.conf(5)).
 * Releases up to 0.3.0 use {@link ROUTE_PROTOCOL}.
 */
export const RULE_PROTOCOL = 2

/** The prefix of the chains, sets, maps and counters in our nftables tables. */
export const NFT_PREFIX = 'sk_'

/** The nftables table that keeps the host from routing between its other networks. */
export const FORWARDING_TABLE = 'skein_forward'

/** The set of that table that users add devices to. Its name is documented. */
export const ROUTED_SET = 'routed'

/** The nftables table that makes replies from containers follow the host's source routing. */
export const UPLINK_TABLE = 'skein_uplinks'

/**
 * Returns the kernel's name for a chain, set, map or counter. nft cannot quote such names, and its
 * releases turn more and more plain words into keywords, as 1.1.6 did with `tunnel`.
 */
export function nftName(name: string): string {
  return name === ROUTED_SET ? name : `${NFT_PREFIX}${name}`
}

/** `ip netns` uses the same directory. */
export const NAMESPACE_DIRECTORY = '/run/netns'

/** Shell patterns for the names of all devices, except for bridges that the user has named. */
export const DEVICE_PATTERNS = [
  `s[kv]${'?'.repeat(NODE_ID_DIGITS)}`,
  `sk[ewx]${'?'.repeat(NODE_ID_DIGITS)}`,
  `sk[bcnv]${'?'.repeat(TASK_ID_DIGITS)}`,
] as const

/** Returns iptables' patterns for all devices, followed by the bridges that they do not match. */
export function firewallDevices(bridges: readonly string[]): string[] {
  return ['sk+', 'sv+', ...new Set(bridges.filter((name) => !/^s[kv]/.test(name)).toSorted())]
}

/** Names of the kernel objects that one node owns. */
export interface KernelNames {
  readonly bridge: string
  readonly vxlan: string
  /** The device for traffic that must be encrypted before it leaves the node. */
  readonly encrypted: string
  /**
   * The in-kernel alternative to `encrypted`: the WireGuard device, and the VXLAN device
   * (`inWireguard`) that runs over it.
   */
  readonly wireguard: string
  readonly inWireguard: string
  /** The nftables table, in the families `ip`, `ip6` and `bridge`. */
  readonly table: string
  /** The nftables table of the kernel load balancer. */
  readonly balancerTable: string
  /** The nftables table of the policy's network rules, in the families `ip` and `ip6`. */
  readonly policyTable: string
  /** The nftables table that counts the requests to tasks with a standby, in the same families. */
  readonly requestTable: string
}

/** @param nodeId the node's ID, or its bridge's name, which ends with the same digits */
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
    policyTable: `skein_${digits}_policy`,
    requestTable: `skein_${digits}_requests`,
  }
}

/** Returns the name of the host end of a task's veth pair. */
export function vethName(taskId: string): string {
  return `skv${taskId.slice(-TASK_ID_DIGITS)}`
}

/** Returns the name of the temporary bridge that a capability probe creates. */
export function probeBridgeName(id: string): string {
  return `skb${id.slice(-TASK_ID_DIGITS)}`
}

/** Returns the file name of a task's network namespace. */
export function namespaceName(taskId: string): string {
  return `skein-${taskId}`
}

/** Names of the kernel objects for node-local networks (`network/local/`). */
export interface LocalKernelNames {
  /** The prefix of all bridge names. */
  readonly bridges: string
  /** The nftables table. */
  readonly table: string
  /** The nftables table of the balancer that publishes ports. */
  readonly balancerTable: string
}

/** The prefix of the bridges of node-local networks, unless the user names the bridge. */
export const LOCAL_BRIDGE_PREFIX = 'skn'

/** Derives the names from the data directory, because a host may run several daemons. */
export function localKernelNames(dataDirectory: string): LocalKernelNames {
  const digits = sha256Hex(`local networks ${dataDirectory}`)
  const table = `skein_local_${digits.slice(0, NODE_ID_DIGITS)}`
  return {
    bridges: `${LOCAL_BRIDGE_PREFIX}${digits.slice(0, 4)}`,
    table,
    balancerTable: `${table}_lb`,
  }
}

/** Returns the bridge name of a node-local network. */
export function localBridgeName({ bridges }: LocalKernelNames, networkId: string): string {
  return `${bridges}${networkId.slice(0, NODE_ID_DIGITS)}`
}

export const LOCAL_VETH_PREFIX = 'skc'

/** Returns the name of the host end of the veth pair that joins a container to a local network. */
export function localVethName(containerId: string, networkId: string): string {
  return `${LOCAL_VETH_PREFIX}${sha256Hex(`${containerId} ${networkId}`).slice(0, TASK_ID_DIGITS)}`
}

/** Returns the MAC address of the devices that connect a node to other nodes. */
export function nodeMac(nodeId: string): string {
  return localMac(nodeId)
}

/** Returns a fixed MAC address for the bridge, which would otherwise change with its ports. */
export function bridgeMac(nodeId: string): string {
  return localMac(`bridge ${nodeId}`)
}

/** Derives a task's MAC address from its IP address, so neighbour caches are never stale. */
export function taskMac(cidr: string): string {
  return localMac(cidr)
}

/**
 * Returns the number that identifies a node's routing rules. It is never 0, because the kernel does
 * not keep a value of 0.
 */
export function ruleOwnerMark(bridge: string): number {
  return Number.parseInt(sha256Hex(`rules ${bridge}`).slice(0, 7), 16) + 1
}

/** Returns a cluster's VXLAN ID, which keeps clusters on the same underlay apart. */
export function clusterVxlanId(clusterId: string): number {
  return createHash('sha256').update(clusterId).digest().readUIntBE(0, VXLAN_ID_BYTES)
}

/** Builds a locally administered MAC address: `02:` followed by five bytes of a hash. */
function localMac(text: string): string {
  return ['02', ...(sha256Hex(text).slice(0, 10).match(/../g) ?? [])].join(':')
}

/**
 * Creates a network namespace that is pinned by a new file at `path`, for a container whose user
 * namespace has to own it.
 */
export type NamespaceMaker = (path: string) => Promise<void>
