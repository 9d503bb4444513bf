/**
 * Runs the checks of a network's address range that are possible on a manager. Conflicts with a
 * node's host networks are reported by that node when it sets up the network (`skein info`).
 */
import { invalidArgument } from '../../base/errors.ts'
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
import { NEEDS_UPGRADE, networkError } from '../model/messages.ts'
import { assignsTaskAddresses, hasParent, usedRanges } from './networks.ts'
import { features } from '../../store/features.ts'
import { isSubnetBridge } from '../../store/tables/networks.ts'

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
  // Nodes check a bridge's IPv6 subnet, which comes second, as they do for their own networks.
  const configs = (spec.IPAM?.Config ?? []).filter(
    ({ Subnet }, index) => !(index > 0 && isSubnetBridge({ spec }) && Subnet?.includes(':')),
  )
  if (isSubnetBridge({ spec }) && !features(store).singleHost)
    throw networkError(spec, `a bridge with a subnet requires ${NEEDS_UPGRADE}`, 'UNIMPLEMENTED')
  const ipv6 = configs.find(({ Subnet: subnet }) => subnet?.includes(':'))
  if (ipv6 !== undefined) {
    const detail = 'IPv6 addresses are derived from IPv4 ones; use --ipv6 without a subnet'
    throw networkError(spec, `invalid subnet ${ipv6.Subnet}: ${detail}`)
  }
  if (configs.length > 1) {
    throw networkError(spec, 'more than one subnet is not supported', 'UNIMPLEMENTED')
  }
  for (const config of configs) assertValidConfig(store, spec, config)
}

function assertValidConfig(store: StoreView, spec: NetworkSpec, config: IpamConfig): void {
  const { Subnet: subnet = '' } = config
  if (subnet === '') {
    const { IPRange: ipRange, Gateway: gateway, AuxiliaryAddresses: reserved = {} } = config
    if (!ipRange && !gateway && Object.keys(reserved).length === 0) return
    throw networkError(spec, 'gateway, ip-range and aux-address require a subnet')
  }
  const range = parseIpv4Range(subnet)
  if (range === undefined || range.prefix < PREFIX_MIN || range.prefix > PREFIX_MAX) {
    const requirement = `must be an IPv4 range from /${PREFIX_MIN} to /${PREFIX_MAX}`
    throw networkError(spec, `invalid subnet ${subnet}: ${requirement}`)
  }
  const outlier = optionOutside(config, range)
  if (outlier !== undefined) throw networkError(spec, `${outlier} is not in ${formatCidr(range)}`)
  const conflict = specialRangeProblem(range) ?? overlapProblem(store, spec, range)
  if (conflict !== undefined) throw networkError(spec, `subnet ${conflict}`)
}

/**
 * Rejects pools that cannot be divided into subnets with a `subnetSize`-bit prefix. With such a
 * pool, nodes would get no subnet and their tasks would have no network.
 */
export function assertValidPools(pools: readonly string[], subnetSize: number): void {
  for (const [index, pool] of pools.entries()) {
    const problem = poolProblem(pool, subnetSize, pools.slice(0, index))
    if (problem !== undefined) throw invalidArgument(`address pool ${pool}: ${problem}`)
  }
}

function poolProblem(
  pool: string,
  subnetSize: number,
  others: readonly string[],
): string | undefined {
  const range = parseIpv4Range(pool)
  if (range === undefined || range.prefix < PREFIX_MIN) {
    return `must be an IPv4 range of /${PREFIX_MIN} or smaller`
  }
  if (range.prefix > subnetSize || subnetSize > PREFIX_MAX) {
    return `cannot be divided into subnets of /${subnetSize}`
  }
  const overlapping = others.find((other) => overlaps(range, other))
  return specialRangeProblem(range) ?? (overlapping && `overlaps with ${overlapping}`)
}

/** Returns an error message if the range overlaps a special-purpose range. */
function specialRangeProblem(range: Ipv4Range): string | undefined {
  const found = Object.entries(SPECIAL_RANGES).find(([text]) => overlaps(range, text))
  return found && `${formatCidr(range)} overlaps the reserved range ${found[0]} (${found[1]})`
}

/**
 * Returns why the range cannot be used alongside the other ranges, the address pools and the nodes.
 * A macvlan or ipvlan network is part of an external network, so only the other ranges matter. A
 * bridge's range is routed only on the node that uses it.
 */
function overlapProblem(store: StoreView, spec: NetworkSpec, range: Ipv4Range): string | undefined {
  const pools = (store.cluster()?.addressPools ?? []).flatMap((text) => parseIpv4Range(text) ?? [])
  const used = [...usedRanges(store), ...(assignsTaskAddresses({ spec }) ? [] : pools)]
  const other = used.find((each) => rangesOverlap(range, each))
  if (other) return `${formatCidr(range)} overlaps with ${formatCidr(other)}, which is in use`
  // Every node would treat the range as local, and so cut off a node with an address in it.
  for (const { advertiseHost, description } of hasParent({ spec }) ? [] : store.list('nodes')) {
    const { hostname, addresses = [] } = description
    const address = [advertiseHost, ...addresses].find((each) => isInRange(parseIpv4(each), range))
    if (address) return `${formatCidr(range)} contains ${address}, an address of node ${hostname}`
  }
  return undefined
}

/** Names the first option that is not within the subnet. */
function optionOutside(config: IpamConfig, range: Ipv4Range): string | undefined {
  const { Gateway: gateway = '', IPRange: ipRange = '', AuxiliaryAddresses: reserved = {} } = config
  if (gateway !== '' && !isInRange(parseIpv4(gateway), range)) return `gateway ${gateway}`
  for (const [name, address] of Object.entries(reserved))
    if (!isInRange(parseIpv4(address), range)) return `aux-address ${name}=${address}`
  const inner = parseIpv4Range(ipRange)
  const isInside = isInRange(inner?.base, range) && (inner?.size ?? 0) <= range.size
  return ipRange === '' || isInside ? undefined : `ip-range ${ipRange}`
}

function overlaps(range: Ipv4Range, text: string): boolean {
  const other = parseIpv4Range(text)
  return other !== undefined && rangesOverlap(range, other)
}
