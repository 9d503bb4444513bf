/**
 * Pure functions that decide which path one node's kernel uses to reach the tasks of another. The
 * decision depends on their advertised addresses and on which packet sizes the tunnel delivers,
 * according to the probes (`paths/overlay-paths.ts`).
 */
import { isIP } from 'node:net'
import type { Node } from '../store/tables/nodes.ts'
import type { TunnelReachability } from './paths/tunnel-prober.ts'

/** The path to another node's tasks, with a human-readable reason. */
export interface OverlayPath {
  /**
   * - `tunnel`: overlay packets (VXLAN).
   * - `mesh`: the daemons carry the packets over the mesh.
   * - `wireguard`: the kernels carry them over WireGuard instead.
   * - `host`: the node is on this host.
   * - `none`: only published ports are reachable, through userspace.
   */
  readonly kind: 'tunnel' | 'mesh' | 'wireguard' | 'host' | 'none'
  /** The reason for the choice. It may be empty for a tunnel. */
  readonly reason: string
}

/** Returns which packet sizes the tunnel delivers to a node. If undefined, all are delivered. */
export type ReachabilityLookup = ((nodeId: string) => TunnelReachability) | undefined

/** Returns the path from `self` to `node`. */
export function overlayPath(
  node: Node,
  self: Node,
  reachabilityOf?: ReachabilityLookup,
): OverlayPath {
  if (!hasKernelDataPlane(node))
    return { kind: 'none', reason: 'it uses the userspace load balancer' }
  if (isOnSameHost(node, self)) return { kind: 'host', reason: 'it is on this host' }
  const reason = tunnelBlocker(node, self) ?? describeLoss(node, reachabilityOf?.(node.id))
  if (reason === undefined) return { kind: 'tunnel', reason: '' }
  const canUseMesh = node.description.encrypts === true && self.description.encrypts === true
  return { kind: canUseMesh ? 'mesh' : 'none', reason }
}

/** Adjusts a path for a node that is reachable over WireGuard. */
export function withWireguard({ kind, reason }: OverlayPath): OverlayPath {
  if (kind === 'tunnel') return { kind, reason: 'encrypted networks use WireGuard' }
  return { kind: kind === 'mesh' ? 'wireguard' : kind, reason }
}

function describeLoss(node: Node, reachability: TunnelReachability = 'all'): string | undefined {
  if (reachability === 'all') return undefined
  const packets = reachability === 'small' ? 'large overlay packets' : 'overlay packets'
  return `${node.advertiseHost} does not respond to ${packets}`
}

/** Returns why there can be no tunnel from `self` to `node`, or undefined if there can be one. */
export function tunnelBlocker(node: Node, self: Node): string | undefined {
  const host = node.advertiseHost
  if (!isTunnelEndpoint(self.advertiseHost)) return `this node advertises ${self.advertiseHost}`
  if (!isTunnelEndpoint(host)) return `it advertises ${host}`
  if (isOnSameHost(node, self)) return `it is on this host`
  if (host === self.advertiseHost) {
    return `it is at another site but has the same address as this node (${host})`
  }
  if (isIP(host) !== isIP(self.advertiseHost)) return `${host} is in a different address family`
  return undefined
}

/** Whether the node has a kernel data plane. The userspace load balancer has no tunnel. */
export function hasKernelDataPlane({ description }: Node): boolean {
  return description.balancer.name !== 'userspace'
}

/** Whether `host` can be a tunnel endpoint, which requires a specific, non-loopback IP address. */
export function isTunnelEndpoint(host: string): boolean {
  return isIP(host) !== 0 && !host.startsWith('127.') && host !== '::1' && host !== '0.0.0.0'
}

/**
 * Whether two nodes share a kernel, which can then route to the tasks of both without a tunnel.
 * Hosts at different sites may use the same private address. We treat them as separate hosts if the
 * nodes use the same port (impossible on one host) or have no other address in common.
 */
function isOnSameHost(node: Node, self: Node): boolean {
  const host = self.advertiseHost
  if (node.advertiseHost !== host) return false
  if (!isTunnelEndpoint(host)) return true
  const listenAddress = listenAddressAt(node, host)
  if (listenAddress !== undefined && listenAddress === listenAddressAt(self, host)) return false
  const [selfAddresses, nodeAddresses] = [self, node].map(
    ({ description }) => new Set(description.addresses),
  )
  if (
    selfAddresses === undefined ||
    nodeAddresses === undefined ||
    selfAddresses.size * nodeAddresses.size === 0
  )
    return true
  return !selfAddresses.isDisjointFrom(nodeAddresses)
}

/** Returns the node's listen address for `host`, including the port. */
function listenAddressAt(node: Node, host: string): string | undefined {
  return node.addresses.find((address) => address.split('/')[2] === host)
}
