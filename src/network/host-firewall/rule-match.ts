/**
 * Decides whether a firewall rule, as `nft list` prints it, matches the first packet of a
 * connection. This module is pure. It knows the conditions that common firewalls use, and answers
 * `maybe` for all others, so that traffic is reported as blocked only if it certainly is.
 */
import ipaddr from 'ipaddr.js'

export type Match = 'yes' | 'no' | 'maybe'

/** Stands for any of the host's uplinks, whose names are not known. */
export const OUTSIDE = ''

export interface Packet {
  readonly hook: 'input' | 'forward'
  readonly family: 'ipv4' | 'ipv6'
  readonly inDevice: string
  readonly outDevice?: string
  readonly protocol: 'tcp' | 'udp' | 'sctp'
  /** 0 stands for a port that no rule names. */
  readonly port: number
  /** Whether DNAT has changed the destination. */
  readonly isRedirected?: boolean
  /** The sender's address, another node of the swarm, or any client. */
  readonly source: { readonly address: string } | 'node' | 'client'
}

/** Devices that lead to the host itself, to containers or into a VPN. */
const INNER_DEVICE =
  /^(?:lo$|s[kv]|docker|br-[\da-f]{12}$|virbr|veth|podman|cni|tailscale|wg|tun|zt)/
const MULTICAST_OR_BROADCAST = /^(?:22[4-9]|23\d|255)\.|^ff/

const SUBJECTS = [
  '[io]if(?:name)?',
  'ct (?:state|status)',
  'meta (?:l4proto|nfproto)|ip protocol|ip6 nexthdr',
  'fib daddr type|ip6? [sd]addr',
  '(?:tcp|udp|sctp|th) dport',
]
/** A condition's subject, an optional negation, and a value or a set of values. */
const CONDITION = new RegExp(String.raw`\b(${SUBJECTS.join('|')}) (!= )?(\{[^}]*\}|\S+)`, 'g')
/** A field of a protocol's header, which only packets of that protocol have. */
const HEADER = /(?<![\w-]|(?:proto|protocol|nexthdr) )(ip6?|tcp|udp|sctp|icmp(?:v6)?|igmp) [a-z]/g

/** @param conditions the rule without its verdict and without statements such as `counter` */
export function matchRule(conditions: string, packet: Packet): Match {
  // nft prints this if it cannot translate an iptables rule. Alone, it admits known connections.
  if (/^xt match "?conntrack"?$/.test(conditions)) return 'no'
  const headers = [packet.family === 'ipv4' ? 'ip' : 'ip6', packet.protocol]
  if ([...conditions.matchAll(HEADER)].some(([, name = '']) => !headers.includes(name))) return 'no'
  // The parts of a concatenation cannot be compared one at a time.
  if (conditions.includes(' . ')) return 'maybe'
  const isForPort = conditions.includes(' dport ')
  const matches = [...conditions.matchAll(CONDITION)].map(([, subject = '', not, text = '']) => {
    const values = text.match(/[^\s,{}"]+/g) ?? []
    const match = text.startsWith('@')
      ? 'maybe'
      : anyOf(values.map((value) => matchValue({ subject, value, isForPort }, packet)))
    return not === undefined || match === 'maybe' ? match : toMatch(match === 'no')
  })
  if (matches.includes('no')) return 'no'
  const isUnderstood = conditions.replaceAll(CONDITION, '').trim() === ''
  return isUnderstood && !matches.includes('maybe') ? 'yes' : 'maybe'
}

interface Condition {
  readonly subject: string
  readonly value: string
  /** A rule that names a port shows that the port was opened, at least for some clients. */
  readonly isForPort: boolean
}

function matchValue(condition: Condition, packet: Packet): Match {
  const { subject, value } = condition
  if (subject.startsWith('iif')) return matchDevice(condition, packet.inDevice)
  if (subject.startsWith('oif')) return matchDevice(condition, packet.outDevice)
  if (subject.endsWith('dport')) return matchPort(value, packet.port)
  if (subject.endsWith('saddr')) return matchSource(condition, packet)
  if (subject.endsWith('daddr')) return MULTICAST_OR_BROADCAST.test(value) ? 'no' : 'maybe'
  switch (subject) {
    case 'ct state':
      return toMatch(value === 'new')
    case 'ct status':
      return value === 'dnat' ? toMatch(packet.isRedirected === true) : 'maybe'
    case 'meta nfproto':
      return toMatch(value === packet.family)
    case 'fib daddr type':
      return toMatch(value === (packet.hook === 'input' ? 'local' : 'unicast'))
    default:
      return toMatch(value === packet.protocol)
  }
}

function matchDevice({ value, isForPort }: Condition, device: string | undefined): Match {
  if (device === undefined) return 'no'
  if (device === OUTSIDE) return INNER_DEVICE.test(value) && !isForPort ? 'no' : 'maybe'
  return toMatch(value.endsWith('*') ? device.startsWith(value.slice(0, -1)) : device === value)
}

function matchPort(value: string, port: number): Match {
  const [first = Number.NaN, last = first] = value.split('-').map(Number)
  return Number.isNaN(first) ? 'maybe' : toMatch(first <= port && port <= last)
}

function matchSource({ value, isForPort }: Condition, { source }: Packet): Match {
  if (source === 'node') return 'maybe'
  const isOneHost = ipaddr.isValid(value)
  // A rule that trusts one machine with everything does not open a port to its clients.
  if (source === 'client') return isOneHost && !isForPort ? 'no' : 'maybe'
  if (isOneHost) return 'no'
  if (!ipaddr.IPv4.isValidCIDR(value)) return 'maybe'
  return toMatch(ipaddr.IPv4.parse(source.address).match(ipaddr.IPv4.parseCIDR(value)))
}

function anyOf(matches: readonly Match[]): Match {
  if (matches.includes('yes')) return 'yes'
  return matches.includes('maybe') ? 'maybe' : 'no'
}

function toMatch(isMatch: boolean): Match {
  return isMatch ? 'yes' : 'no'
}
