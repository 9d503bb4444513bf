/** Parses the node label that lists the addresses which a node shares with others. */
import { blockContains, formatIp, ipBlock, parseIp, parseIpBlock } from '../../base/ip-block.ts'
import type { IpBlock } from '../../base/ip-block.ts'
import type { Node } from '../tables/nodes.ts'
import { siteOf } from './node-labels.ts'

export const FLOATING_LABEL = 'skein.floating-ip'

/** @limit networks Floating addresses of a node. Each has its own keepalived. */
export const FLOATING_ADDRESSES_MAX = 8

/** Unspecified, loopback, link-local, multicast, reserved and IPv4-mapped addresses. */
const UNUSABLE = '0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 224.0.0.0/3 ::/64 fe80::/10 ff00::/8'

export interface FloatingAddress {
  /** In canonical form, without the prefix length. */
  readonly address: string
  readonly subnet: IpBlock
}

type Labelled = Pick<Node, 'spec'>

export function hasFloatingLabel(node: Labelled | undefined): boolean {
  return node?.spec.Labels?.[FLOATING_LABEL] !== undefined
}

/** Returns no addresses for a malformed label, which an older release may have stored. */
export function floatingAddressesOf(node: Labelled): readonly FloatingAddress[] {
  const parsed = parseLabel(node)
  return typeof parsed === 'string' ? [] : parsed
}

/** Explains why the label is malformed, or why it conflicts with one of `nodes`. */
export function floatingLabelProblem(node: Labelled, nodes: readonly Node[]): string | undefined {
  const parsed = parseLabel(node)
  if (typeof parsed === 'string') return `label ${FLOATING_LABEL}: ${parsed}`
  for (const { address } of parsed) {
    const owner = nodes.find((other) => siteOf(other) === siteOf(node) && owns(other, address))
    if (owner === undefined) continue
    const reason = `${address} is the address of node ${owner.description.hostname}`
    return `label ${FLOATING_LABEL}: ${reason}; choose one that no machine at the site uses`
  }
  return undefined
}

function owns({ advertiseHost, description }: Node, address: string): boolean {
  return advertiseHost === address || description.addresses?.includes(address) === true
}

/** Returns the addresses, or the reason why the label is malformed. */
function parseLabel({ spec }: Labelled): readonly FloatingAddress[] | string {
  const entries = spec.Labels?.[FLOATING_LABEL]?.split(',') ?? []
  if (entries.length > FLOATING_ADDRESSES_MAX)
    return `a node can have at most ${FLOATING_ADDRESSES_MAX} floating addresses`
  const found = new Map<string, FloatingAddress>()
  for (const entry of entries) {
    const parsed = parseEntry(entry.trim())
    if (typeof parsed === 'string') return `${JSON.stringify(entry)} ${parsed}`
    if (found.has(parsed.address)) return `${parsed.address} is listed twice`
    found.set(parsed.address, parsed)
  }
  return [...found.values()]
}

function parseEntry(text: string): FloatingAddress | string {
  const [host, subnet] = [parseIp(text.replace(/\/.*/, '')), parseIpBlock(text)]
  if (host === undefined || subnet === undefined)
    return 'must have the form ADDRESS/PREFIX, such as 192.168.1.50/24'
  const { family, first } = host
  if (UNUSABLE.split(' ').some((block) => blockContains(ipBlock(block), host)))
    return 'is a loopback, link-local, multicast or reserved address; choose one in your LAN'
  if (subnet.prefix === 0 || subnet.prefix > host.prefix - 2)
    return `must have the prefix length of your LAN, such as /${family === 'ipv4' ? 24 : 64}`
  if (first === subnet.first || (family === 'ipv4' && first === subnet.last))
    return "is the subnet's network or broadcast address; choose a host address"
  return { address: formatIp(family, first), subnet }
}
