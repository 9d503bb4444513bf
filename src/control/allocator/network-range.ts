/**
 * Which range a network may have, as far as can be known before any node has it: what a node's own
 * networks are, each node says itself when it gets there (`skein info`).
 */
import { SwarmError } from '../../base/errors.ts'
import {
  type Ipv4Range,
  isInRange,
  parseIpv4,
  parseIpv4Range,
  rangesOverlap,
  rangeText,
} from '../../base/ipv4.ts'
import type { IpamConfig, NetworkSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { driverOf, givesAddresses, takenRanges } from './networks.ts'

/** Shortest and longest prefix of a network's range. */
const PREFIX_MIN = 8
const PREFIX_MAX = 29

/** Ranges whose addresses mean something else to every host (RFC 6890), and what. */
const SPECIAL_RANGES: Readonly<Record<string, string>> = {
  '0.0.0.0/8': 'this network',
  '127.0.0.0/8': 'loopback',
  '169.254.0.0/16': 'link-local addresses',
  '224.0.0.0/4': 'multicast',
  '240.0.0.0/4': 'reserved addresses',
}

/** Refuses a range that cannot be one. @throws INVALID_ARGUMENT, UNIMPLEMENTED */
export function assertRange(store: StoreView, spec: NetworkSpec): void {
  const configs = spec.IPAM?.Config ?? []
  const ipv6 = configs.find(({ Subnet: subnet }) => subnet?.includes(':'))
  if (ipv6 !== undefined) {
    const what = 'IPv6 addresses are derived from IPv4 ones; use --ipv6 without a subnet'
    const message = `network ${spec.Name}: invalid subnet ${ipv6.Subnet}: ${what}`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  if (configs.length > 1) {
    const message = `network ${spec.Name}: more than one subnet is not supported`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  const config = configs[0]
  if (config === undefined) return
  const { Subnet: subnet = '' } = config
  if (subnet === '') {
    assertNothingInside(spec, config)
    return
  }
  if (driverOf({ spec }) === 'bridge') {
    const reason = "tasks on a bridge network get addresses of their node's subnet"
    const message = `network ${spec.Name}: a subnet is not supported: ${reason}`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  const range = parseIpv4Range(subnet)
  if (range === undefined || range.prefix < PREFIX_MIN || range.prefix > PREFIX_MAX) {
    const wanted = `must be an IPv4 range from /${PREFIX_MIN} to /${PREFIX_MAX}`
    const message = `network ${spec.Name}: invalid subnet ${subnet}: ${wanted}`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  assertInside(spec, config, range)
  assertOrdinary(spec, range)
  assertFree(store, spec, range)
  if (!givesAddresses({ spec })) assertNoNode(store, spec, range)
}

/**
 * Refuses pools from which no subnet of `subnetSize` bits could be cut: nodes would have none, and
 * their tasks no network. @throws INVALID_ARGUMENT
 */
export function assertPools(pools: readonly string[], subnetSize: number): void {
  for (const [index, pool] of pools.entries()) {
    const fault = poolFault(pool, { subnetSize, others: pools.slice(0, index) })
    if (fault === undefined) continue
    throw new SwarmError('INVALID_ARGUMENT', `address pool ${pool}: ${fault}`)
  }
}

function poolFault(
  pool: string,
  { subnetSize, others }: { readonly subnetSize: number; readonly others: readonly string[] },
): string | undefined {
  const range = parseIpv4Range(pool)
  if (range === undefined || range.prefix < PREFIX_MIN) {
    return `must be an IPv4 range of /${PREFIX_MIN} or smaller`
  }
  if (range.prefix > subnetSize || subnetSize > PREFIX_MAX) {
    return `cannot be divided into subnets of /${subnetSize}`
  }
  const rival = others.find((other) => {
    const known = parseIpv4Range(other)
    return known !== undefined && rangesOverlap(range, known)
  })
  return specialRange(range) ?? (rival && `overlaps with ${rival}`)
}

function assertOrdinary(spec: NetworkSpec, range: Ipv4Range): void {
  const fault = specialRange(range)
  if (fault === undefined) return
  throw new SwarmError('INVALID_ARGUMENT', `network ${spec.Name}: subnet ${fault}`)
}

/** Why the range has a special meaning; undefined: it has none. */
function specialRange(range: Ipv4Range): string | undefined {
  const found = Object.entries(SPECIAL_RANGES).find(([text]) => {
    const special = parseIpv4Range(text)
    return special !== undefined && rangesOverlap(range, special)
  })
  return found && `${rangeText(range)} is in ${found[0]}, which is ${found[1]}`
}

/** Made local on every node, the range would cut that one off. */
function assertNoNode(store: StoreView, spec: NetworkSpec, range: Ipv4Range): void {
  for (const node of store.list('nodes')) {
    const { hostname, addresses = [] } = node.description
    const inside = [node.advertiseHost, ...addresses].find((address) =>
      isInRange(parseIpv4(address), range),
    )
    if (inside === undefined) continue
    const clash = `${rangeText(range)} contains ${inside}, an address of node ${hostname}`
    throw new SwarmError('INVALID_ARGUMENT', `network ${spec.Name}: subnet ${clash}`)
  }
}

function assertNothingInside(spec: NetworkSpec, config: IpamConfig): void {
  const { IPRange: part = '', Gateway: gateway = '', AuxiliaryAddresses: reserved = {} } = config
  if (part === '' && gateway === '' && Object.keys(reserved).length === 0) return
  const message = `network ${spec.Name}: gateway, ip-range and aux-address need a subnet`
  throw new SwarmError('INVALID_ARGUMENT', message)
}

function assertInside(spec: NetworkSpec, config: IpamConfig, range: Ipv4Range): void {
  const refuse = (what: string): never => {
    const message = `network ${spec.Name}: ${what} is not in ${rangeText(range)}`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  const { Gateway: gateway = '', IPRange: part = '', AuxiliaryAddresses: reserved = {} } = config
  if (gateway !== '' && !isInRange(parseIpv4(gateway), range)) refuse(`gateway ${gateway}`)
  for (const [name, address] of Object.entries(reserved)) {
    if (!isInRange(parseIpv4(address), range)) refuse(`aux-address ${name}=${address}`)
  }
  if (part === '') return
  const inner = parseIpv4Range(part)
  if (!isInRange(inner?.base, range) || (inner?.size ?? 0) > range.size) refuse(`ip-range ${part}`)
}

/** A macvlan is part of a network outside, which nodes may share; others must not meet. */
function assertFree(store: StoreView, spec: NetworkSpec, range: Ipv4Range): void {
  const { addressPools = [] } = store.cluster() ?? {}
  const pools = addressPools.flatMap((text) => parseIpv4Range(text) ?? [])
  const taken = [...takenRanges(store), ...(givesAddresses({ spec }) ? [] : pools)]
  const rival = taken.find((other) => rangesOverlap(range, other))
  if (rival === undefined) return
  const clash = `${rangeText(range)} overlaps with ${rangeText(rival)}, which is in use`
  const message = `network ${spec.Name}: subnet ${clash}`
  throw new SwarmError('INVALID_ARGUMENT', message)
}
