/**
 * Finds the addresses on which a node serves a port that is not published on all of them. Nodes
 * apply this to their current addresses, and managers to the addresses that the nodes report.
 */
import { blockContains, ipBlock, parseIp } from '../base/ip-block.ts'
import { floatingAddressesOf } from './specs/floating-label.ts'
import type { Node } from './tables/nodes.ts'
import type { AllocatedPort } from './tables/services.ts'

type Port = Pick<AllocatedPort, 'protocol' | 'addresses'>

/** Whether this is a loopback address, which the kernel does not forward packets to. */
export function isLoopbackAddress(address: string): boolean {
  return address.startsWith('127.') || address === '::1'
}

/**
 * Returns the addresses among `own` that the port asks for. A single loopback address always
 * matches, because every host has all of them. SCTP cannot be served on loopback.
 */
export function matchAddresses(
  { protocol, addresses = [] }: Port,
  own: readonly string[],
): string[] {
  const matches = addresses.flatMap((requested) => {
    if (!requested.includes('/') && isLoopbackAddress(requested)) return [requested]
    const block = ipBlock(requested)
    return own.filter((address) => {
      const candidate = parseIp(address)
      return candidate !== undefined && blockContains(block, candidate)
    })
  })
  const served = matches.filter((address) => protocol !== 'sctp' || !isLoopbackAddress(address))
  return [...new Set(served)]
}

/**
 * Returns the loopback address that stands for a node in a subnet. Nodes that share a host listen
 * on different ones.
 */
export function ownLoopback(host: string): string {
  return isLoopbackAddress(host) ? host : '127.0.0.1'
}

/** Returns the addresses on which `node` serves the port, according to its record. */
export function addressesOnNode(port: Port, node: Node): string[] {
  const { advertiseHost, description } = node
  const floating = floatingAddressesOf(node).map(({ address }) => address)
  return matchAddresses(port, [
    ownLoopback(advertiseHost),
    ...(description.addresses ?? []),
    ...floating,
  ])
}
