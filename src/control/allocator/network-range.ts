/**
 * Runs the checks of a network's address range that are possible on a manager. Conflicts with a
 * node's host networks are reported by that node when it sets up the network (`skein info`).
 */
import { SwarmError } from '../../base/errors.ts'
import {
  type Ipv4Range,
  isInRange,
  parseIpv4,
  parseIpv4Range,
  rangesOverlap,
  formatCidr,
} from '../../base/ipv4.ts'
import type { IpamConfig, NetworkSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { driverOf, assignsTaskAddresses, usedRanges } from './networks.ts'

/** Shortest and longest prefix of a network's range. */
const PREFIX_MIN = 8
const PREFIX_MAX = 29

/** Special-purpose ranges (RFC 6890) and their descriptions. */
const SPECIAL_RANGES: Readonly<Record<string, string>> = {
  '0.0.0.0/8': '"this network"',
  '127.0.0.0/8': 'loopback',
  '169.254.0.0/16': 'link-local',
  '224.0.0.0/4': 'multicast',
  '240.0.0.0/4': 'future use',
}

/**
 * Validates the address range in a network spec.
 * @throws INVALID_ARGUMENT, UNIMPLEMENTED
 */
export function assertValidRange(store: StoreView, spec: NetworkSpec): void {
  const configs = spec.IPAM?.Config ?? []
  const ipv6 = configs.find(({ Subnet: subnet }) => subnet?.includes(':'))
  if (ipv6 !== undefined) {
    const detail = 'IPv6 addresses are derived from IPv4 ones; use --ipv6 without a subnet'
    const message = `network ${spec.Name}: invalid subnet ${ipv6.Subnet}: ${detail}`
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
    assertNoSubnetOptions(spec, config)
    return
  }
  if (driverOf({ spec }) === 'bridge') {
    const reason = "tasks on a bridge network get addresses from their node's subnet"
    const message = `network ${spec.Name}: a subnet is not supported: ${reason}`
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  const range = parseIpv4Range(subnet)
  if (range === undefined || range.prefix < PREFIX_MIN || range.prefix > PREFIX_MAX) {
    const requirement = `must be an IPv4 range from /${PREFIX_MIN} to /${PREFIX_MAX}`
    const message = `network ${spec.Name}: invalid subnet ${subnet}: ${requirement}`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  assertOptionsInSubnet(spec, config, range)
  assertNotSpecial(spec, range)
  assertFree(store, spec, range)
  if (!assignsTaskAddresses({ spec })) assertNoNodeAddress(store, spec, range)
}

/**
 * Rejects pools that cannot be divided into subnets with a `subnetSize`-bit prefix. With such a
 * pool, nodes would get no subnet and their tasks would have no network.
 */
export function assertValidPools(pools: readonly string[], subnetSize: number): void {
  for (const [index, pool] of pools.entries()) {
    const problem = poolProblem(pool, { subnetSize, others: pools.slice(0, index) })
    if (problem === undefined) continue
    throw new SwarmError('INVALID_ARGUMENT', `address pool ${pool}: ${problem}`)
  }
}

function poolProblem(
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
  const overlapping = others.find((other) => {
    const otherRange = parseIpv4Range(other)
    return otherRange !== undefined && rangesOverlap(range, otherRange)
  })
  return specialRangeProblem(range) ?? (overlapping && `overlaps with ${overlapping}`)
}

function assertNotSpecial(spec: NetworkSpec, range: Ipv4Range): void {
  const problem = specialRangeProblem(range)
  if (problem === undefined) return
  throw new SwarmError('INVALID_ARGUMENT', `network ${spec.Name}: subnet ${problem}`)
}

/** Returns an error message if the range overlaps a special-purpose range. */
function specialRangeProblem(range: Ipv4Range): string | undefined {
  const found = Object.entries(SPECIAL_RANGES).find(([text]) => {
    const special = parseIpv4Range(text)
    return special !== undefined && rangesOverlap(range, special)
  })
  return found && `${formatCidr(range)} overlaps the reserved range ${found[0]} (${found[1]})`
}

/**
 * Rejects a range that contains a node's address. Every node would treat the range as local, which
 * would cut that node off.
 */
function assertNoNodeAddress(store: StoreView, spec: NetworkSpec, range: Ipv4Range): void {
  for (const node of store.list('nodes')) {
    const { hostname, addresses = [] } = node.description
    const nodeAddress = [node.advertiseHost, ...addresses].find((address) =>
      isInRange(parseIpv4(address), range),
    )
    if (nodeAddress === undefined) continue
    const conflict = `${formatCidr(range)} contains ${nodeAddress}, an address of node ${hostname}`
    throw new SwarmError('INVALID_ARGUMENT', `network ${spec.Name}: subnet ${conflict}`)
  }
}

function assertNoSubnetOptions(spec: NetworkSpec, config: IpamConfig): void {
  const { IPRange: ipRange = '', Gateway: gateway = '', AuxiliaryAddresses: reserved = {} } = config
  if (ipRange === '' && gateway === '' && Object.keys(reserved).length === 0) return
  const message = `network ${spec.Name}: gateway, ip-range and aux-address require a subnet`
  throw new SwarmError('INVALID_ARGUMENT', message)
}

function assertOptionsInSubnet(spec: NetworkSpec, config: IpamConfig, range: Ipv4Range): void {
  const reject = (detail: string): never => {
    const message = `network ${spec.Name}: ${detail} is not in ${formatCidr(range)}`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  const { Gateway: gateway = '', IPRange: ipRange = '', AuxiliaryAddresses: reserved = {} } = config
  if (gateway !== '' && !isInRange(parseIpv4(gateway), range)) reject(`gateway ${gateway}`)
  for (const [name, address] of Object.entries(reserved)) {
    if (!isInRange(parseIpv4(address), range)) reject(`aux-address ${name}=${address}`)
  }
  if (ipRange === '') return
  const inner = parseIpv4Range(ipRange)
  if (!isInRange(inner?.base, range) || (inner?.size ?? 0) > range.size)
    reject(`ip-range ${ipRange}`)
}

/**
 * Rejects a range that overlaps another range in use or the swarm's address pools. A macvlan or
 * ipvlan network is part of an external network, so it may overlap the pools.
 */
function assertFree(store: StoreView, spec: NetworkSpec, range: Ipv4Range): void {
  const { addressPools = [] } = store.cluster() ?? {}
  const pools = addressPools.flatMap((text) => parseIpv4Range(text) ?? [])
  const used = [...usedRanges(store), ...(assignsTaskAddresses({ spec }) ? [] : pools)]
  const overlapping = used.find((other) => rangesOverlap(range, other))
  if (overlapping === undefined) return
  const conflict = `${formatCidr(range)} overlaps with ${formatCidr(overlapping)}, which is in use`
  const message = `network ${spec.Name}: subnet ${conflict}`
  throw new SwarmError('INVALID_ARGUMENT', message)
}
