/** Reads and writes a network rule's destinations: `ADDRESS[/BITS][:PORT[-PORT]][/PROTOCOL]`. */
import { ADDRESS_BITS, formatIp, formatIpBlock, ipBlock } from '../../../base/ip-block.ts'
import { parseIp, parseIpBlock } from '../../../base/ip-block.ts'
import type { Path } from '../../../formats/value-path.ts'
import type { Destination } from '../../../store/tables/policy.ts'
import { invalidValue, readText } from './values.ts'

const PORT_MAX = 65_535
const EXAMPLES = '10.0.0.0/8, 192.0.2.7:443, 192.0.2.0/24:8000-8100/udp or [2001:db8::1]:443'

/** An IPv6 address needs brackets to have a port. Its prefix length may be on either side. */
const BRACKETED = /^\[(?<address>[^\]]+)\](?<bits>\/\d+)?(?::(?<ports>.*))?$/
const PLAIN = /^(?<address>[^:]+)(?::(?<ports>[^:]*))?$/

export function readDestination(value: unknown, path: Path): Destination {
  const text = readText(value, path)
  const refuse = (problem: string): Error => invalidValue(text, path, problem)
  const [suffix = '', protocol] = /\/([a-z]+)$/.exec(text.toLowerCase()) ?? []
  if (protocol !== undefined && protocol !== 'tcp' && protocol !== 'udp') {
    throw refuse('has an unknown protocol; expected tcp or udp')
  }
  const { subnet, ports } = splitPorts(text.slice(0, text.length - suffix.length))
  const cidr = parseSubnet(subnet, refuse)
  if (ports === undefined && protocol === undefined) return { cidr }
  const range = parsePorts(ports ?? `1-${PORT_MAX}`)
  if (range !== undefined) return { cidr, ports: { protocol: protocol ?? 'tcp', ...range } }
  throw refuse(`needs a port from 1 to ${PORT_MAX}, or a range such as 8000-8100`)
}

function splitPorts(text: string): { subnet: string; ports: string | undefined } {
  const match = BRACKETED.exec(text) ?? PLAIN.exec(text)
  const { address = text, bits = '', ports } = match?.groups ?? {}
  return { subnet: address + bits, ports }
}

function parsePorts(text: string): { from: number; to: number } | undefined {
  const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(text) ?? []
  const [from, to] = [Number(first), Number(last)]
  return from >= 1 && from <= to && to <= PORT_MAX ? { from, to } : undefined
}

function parseSubnet(text: string, refuse: (problem: string) => Error): string {
  const block = parseIpBlock(text) ?? parseIp(text)
  if (block === undefined) {
    const isName = /^[\w*.-]+$/.test(text) && /[a-z]/i.test(text)
    const problem = isName ? 'is a host name, and rules take only addresses' : 'is not an address'
    throw refuse(`${problem}, such as ${EXAMPLES}`)
  }
  const [address = ''] = text.split('/')
  const cidr = formatIpBlock(block)
  // A mistyped prefix length would allow many more addresses than were meant.
  if (parseIp(address)?.first !== block.first) {
    throw refuse(`has host bits set; write ${cidr} for the subnet, or ${address} for one address`)
  }
  if (block.family === 'ipv6' && block.first >> 32n === 0xff_ffn) {
    throw refuse('is an IPv4-mapped address; write the IPv4 address')
  }
  return cidr
}

export function destinationText({ cidr, ports }: Destination): string {
  const { family, first, prefix } = ipBlock(cidr)
  const address = formatIp(family, first)
  const bits = prefix === ADDRESS_BITS[family] ? '' : `/${prefix}`
  if (ports === undefined) return address + bits
  const range = ports.from === ports.to ? ports.from : `${ports.from}-${ports.to}`
  return `${family === 'ipv6' ? `[${address}]` : address}${bits}:${range}/${ports.protocol}`
}
