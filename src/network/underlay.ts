/**
 * By which way the kernel of one node reaches the tasks of another: what their advertised addresses
 * allow, and what the tunnel was found to let through (`paths/overlay-paths.ts`). Pure.
 */
import { isIP } from 'node:net'
import type { Node } from '../store/tables/nodes.ts'
import type { Passing } from './paths/tunnel-trial.ts'

/** How the tasks of another node are reached, and why so, for people. */
export interface OverlayWay {
  /**
   * `tunnel`: by the overlay's packets (VXLAN). `mesh`: the daemons carry them. `wireguard`: the
   * kernels do that instead. `host`: it is on this one.
   * `none`: only published ports, through userspace.
   */
  readonly way: 'tunnel' | 'mesh' | 'wireguard' | 'host' | 'none'
  /** May be empty for a tunnel. */
  readonly why: string
}

/** What the tunnel to a node lets through; absent: all. */
export type TunnelPassing = ((nodeId: string) => Passing) | undefined

/** The way from `self` to `node`. */
export function overlayWay(node: Node, self: Node, passingTo?: TunnelPassing): OverlayWay {
  if (!hasPlane(node)) return { way: 'none', why: 'it balances in userspace' }
  if (isOnOneHost(node, self)) return { way: 'host', why: 'it is on this host' }
  const why = tunnelRefusal(node, self) ?? silenceText(node, passingTo?.(node.id))
  if (why === undefined) return { way: 'tunnel', why: '' }
  const canCarry = node.description.encrypts === true && self.description.encrypts === true
  return { way: canCarry ? 'mesh' : 'none', why }
}

/** The same way where WireGuard reaches the node. */
export function withWireguard({ way, why }: OverlayWay): OverlayWay {
  if (way === 'tunnel') return { way, why: 'encrypted networks take WireGuard' }
  return { way: way === 'mesh' ? 'wireguard' : way, why }
}

function silenceText(node: Node, passing: Passing = 'all'): string | undefined {
  if (passing === 'all') return undefined
  const what = passing === 'small' ? 'large packets' : 'packets'
  return `${what} of the overlay get no answer from ${node.advertiseHost}`
}

/** Why no tunnel leads from `self` to `node`; undefined when one may. */
export function tunnelRefusal(node: Node, self: Node): string | undefined {
  const host = node.advertiseHost
  if (!isTunnelEnd(self.advertiseHost)) return `this node advertises ${self.advertiseHost}`
  if (!isTunnelEnd(host)) return `it advertises ${host}`
  if (isOnOneHost(node, self)) return `it is on this host`
  if (host === self.advertiseHost) return `it has this node's address, ${host}, at another site`
  if (isIP(host) !== isIP(self.advertiseHost)) return `${host} is of the other address family`
  return undefined
}

/** Whether the kernel's routes end at the node: one that balances in userspace has no tunnel. */
export function hasPlane({ description }: Node): boolean {
  return description.balancer.name !== 'userspace'
}

/** Whether tunnels can end at `host`: an address, and not of loopback. */
export function isTunnelEnd(host: string): boolean {
  return isIP(host) !== 0 && !host.startsWith('127.') && host !== '::1' && host !== '0.0.0.0'
}

/**
 * Whether two nodes share a kernel, whose routes lead to the tasks of both without a tunnel. Hosts
 * at two sites may have one private address: then they have the same port of it, too, which two
 * daemons of one host cannot, or no other address in common.
 */
function isOnOneHost(node: Node, self: Node): boolean {
  const host = self.advertiseHost
  if (node.advertiseHost !== host) return false
  if (!isTunnelEnd(host)) return true
  const place = placeAt(node, host)
  if (place !== undefined && place === placeAt(self, host)) return false
  const [own, others] = [self, node].map(({ description }) => new Set(description.addresses))
  if (own === undefined || others === undefined || own.size * others.size === 0) return true
  return !own.isDisjointFrom(others)
}

/** Where a node listens on an address, with the port. */
function placeAt(node: Node, host: string): string | undefined {
  return node.addresses.find((address) => address.split('/')[2] === host)
}
