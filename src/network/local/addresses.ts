/**
 * Pure functions that allocate subnets and addresses for node-local networks. A subnet never
 * overlaps a range that the host has an address in or a route to.
 */
import { preconditionError, invalidArgument, SwarmError } from '../../base/errors.ts'
import {
  ADDRESS_BITS,
  blockContains,
  blocksOverlap,
  formatIp,
  formatIpBlock,
  ipBlock,
  ipFamily,
  parseIp,
  parseIpBlock,
} from '../../base/ip-block.ts'
import type { IpBlock, IpFamily } from '../../base/ip-block.ts'
import { firstFreeSubnet, poolsFor } from './address-pools.ts'
import type {
  AddressPool,
  LocalNetwork,
  LocalNetworkRequest,
  Subnet,
  SubnetRequest,
} from './local-network.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'

/** A range that cannot be allocated, and the reason. */
export interface TakenRange {
  readonly range: string
  /** Describes what uses the range, such as `network front` or `route via eth0`. */
  readonly holder: string
}

/** An address, and the subnet that it belongs to. */
export interface SubnetAddress {
  readonly address: string
  readonly prefixLength: number
  readonly gateway: string
}

/** Host bits of the smallest subnet that fits a gateway and one container. */
const HOST_BITS_MIN = 2

const FAMILY_NAMES = { ipv4: 'IPv4', ipv6: 'IPv6' } as const

/** Loopback, link-local and multicast addresses, which cannot be routed to containers. */
const SPECIAL_RANGES: readonly string[] = [
  '0.0.0.0/8',
  '127.0.0.0/8',
  '224.0.0.0/4',
  '::/8',
  'fe80::/10',
  'ff00::/8',
]

/**
 * Returns a network's subnets, IPv4 first. Each family that the network needs and that has no
 * requested subnet gets the first free one from the pools.
 * @throws INVALID_ARGUMENT, FAILED_PRECONDITION if one is taken, RESOURCE_EXHAUSTED if none is free
 */
export function chooseSubnets(
  { id, name, subnets: requests = [], hasIpv6 }: LocalNetworkRequest & { readonly id: string },
  taken: readonly TakenRange[],
  pools: readonly AddressPool[] = [],
): Subnet[] {
  const unavailable = [...taken]
  const chosen = requests.map((request) => {
    const subnet = completeSubnet(name, request)
    assertFree(name, subnet.subnet, unavailable)
    unavailable.push({ range: subnet.subnet, holder: 'another subnet of this network' })
    return ipFamily(subnet.subnet) === 'ipv6'
      ? { ...subnet, given: { ...withoutUndefined(request), subnet: request.subnet } }
      : subnet
  })
  const families: readonly IpFamily[] = hasIpv6 === true ? ['ipv4', 'ipv6'] : ['ipv4']
  const unexpected = chosen.find(({ subnet }) => !families.includes(ipFamily(subnet)))
  if (unexpected !== undefined) {
    throw invalid(name, `subnet ${unexpected.subnet} needs IPv6; add --ipv6 (enable_ipv6: true)`)
  }
  return families.flatMap((family) => {
    const requested = chosen.filter(({ subnet }) => ipFamily(subnet) === family)
    if (requested.length > 0) return requested
    const blocks = unavailable.map(({ range }) => ipBlock(range))
    const free = firstFreeSubnet(poolsFor(family, pools, id), blocks)
    if (free !== undefined) {
      return [{ ...completeSubnet(name, { subnet: formatIpBlock(free) }), isAutomatic: true }]
    }
    const message =
      `network ${name}: no free ${FAMILY_NAMES[family]} subnet is left in the address pools; ` +
      'remove unused networks, specify --subnet, or start the daemon with --default-address-pool'
    throw new SwarmError('RESOURCE_EXHAUSTED', message)
  })
}

/** @throws FAILED_PRECONDITION if the subnet overlaps a taken range */
export function assertFree(name: string, subnet: string, taken: readonly TakenRange[]): void {
  const block = ipBlock(subnet)
  const overlap = taken.find(({ range }) => blocksOverlap(ipBlock(range), block))
  if (overlap === undefined) return
  const other = `${overlap.range} (${overlap.holder})`
  const message = `network ${name}: subnet ${subnet} overlaps with ${other}; choose another`
  throw preconditionError(message)
}

/**
 * Returns the requested address, or else the lowest free one in the first subnet that is not full.
 * A requested address may lie outside the subnet's IP range.
 * @throws INVALID_ARGUMENT, FAILED_PRECONDITION if it is taken, RESOURCE_EXHAUSTED if none is free
 */
export function chooseAddress(
  network: LocalNetwork,
  { family, requested }: { readonly family: IpFamily; readonly requested?: string | undefined },
  inUse: ReadonlySet<string>,
): SubnetAddress {
  const subnets = subnetsOf(network, family)
  const reserved = new Set(
    subnets.flatMap(({ gateway, auxAddresses = {} }) => [gateway, ...Object.values(auxAddresses)]),
  )
  const isFree = (address: string): boolean => !reserved.has(address) && !inUse.has(address)
  if (requested !== undefined) {
    const found = locateAddress(network, family, requested)
    if (isFree(found.address)) return found
    throw preconditionError(`network ${network.name}: address ${requested} is already in use`)
  }
  for (const subnet of subnets) {
    const address = lowestAddress(subnet, isFree)
    if (address !== undefined) return locateAddress(network, family, address)
  }
  const ranges = subnets.map(({ subnet, ipRange }) => ipRange ?? subnet).join(', ')
  const message = `network ${network.name}: all addresses of ${ranges} are in use`
  throw new SwarmError('RESOURCE_EXHAUSTED', message)
}

/** Finds the subnet that an address belongs to. @throws INVALID_ARGUMENT if there is none */
export function locateAddress(
  network: LocalNetwork,
  family: IpFamily,
  text: string,
): SubnetAddress {
  const subnets = subnetsOf(network, family)
  for (const { subnet, gateway } of subnets) {
    const address = hostAddressIn(subnet, text)
    if (address !== undefined) return { address, prefixLength: ipBlock(subnet).prefix, gateway }
  }
  const ranges = subnets.map(({ subnet }) => subnet).join(' or ')
  if (ranges !== '') throw invalid(network.name, `address ${text} is not in ${ranges}`)
  throw invalid(network.name, `address ${text} needs a network that was created with --ipv6`)
}

export function subnetsOf(
  { subnets }: Pick<LocalNetwork, 'subnets'>,
  family: IpFamily,
): readonly Subnet[] {
  return subnets.filter(({ subnet }) => ipFamily(subnet) === family)
}

/**
 * Validates and normalises a subnet's settings. As in Docker, the default gateway is the first
 * address of the IP range.
 */
function completeSubnet(name: string, request: SubnetRequest): Subnet {
  const subnet = formatIpBlock(parseSubnet(name, request.subnet))
  const requireAddress = (kind: string, text: string): string => {
    const address = hostAddressIn(subnet, text)
    if (address === undefined) throw invalid(name, `${kind} ${text} is not in ${subnet}`)
    return address
  }
  const auxiliary = Object.entries(request.auxAddresses ?? {}).map(
    ([key, text]) => [key, requireAddress('auxiliary address', text)] as const,
  )
  const settings = {
    subnet,
    ...(request.ipRange !== undefined && { ipRange: parseIpRange(name, subnet, request.ipRange) }),
    ...(auxiliary.length > 0 && { auxAddresses: Object.fromEntries(auxiliary) }),
  }
  const isFree = (address: string): boolean => auxiliary.every(([, other]) => other !== address)
  const gateway =
    request.gateway === undefined
      ? lowestAddress(settings, isFree)
      : requireAddress('gateway', request.gateway)
  if (gateway === undefined) {
    throw invalid(name, `${request.ipRange ?? subnet} has no address left for the gateway`)
  }
  if (!isFree(gateway)) throw invalid(name, `gateway ${gateway} is also an auxiliary address`)
  return { ...settings, gateway }
}

function parseSubnet(name: string, text: string): IpBlock {
  const block = parseIpBlock(text)
  const family = ipFamily(text)
  const prefixMax = ADDRESS_BITS[family] - HOST_BITS_MIN
  if (block === undefined || block.prefix > prefixMax) {
    const kind = `${FAMILY_NAMES[family]} subnet of /${prefixMax} or larger`
    throw invalid(name, `"${text}" is not an ${kind}`)
  }
  const special = SPECIAL_RANGES.find((range) => blocksOverlap(ipBlock(range), block))
  if (special === undefined) return block
  throw invalid(name, `subnet ${text} overlaps with the reserved range ${special}`)
}

function parseIpRange(name: string, subnet: string, text: string): string {
  const range = parseIpBlock(text)
  if (range !== undefined && blockContains(ipBlock(subnet), range)) return formatIpBlock(range)
  throw invalid(name, `IP range ${text} is not a CIDR block within ${subnet}`)
}

/** Returns a subnet without its network address and, for IPv4, its broadcast address. */
function hostSpan(subnet: string): IpBlock {
  const block = ipBlock(subnet)
  const last = block.family === 'ipv4' ? block.last - 1n : block.last
  return { ...block, first: block.first + 1n, last }
}

/** Returns the normalised address, or undefined unless a host in the subnet can have it. */
function hostAddressIn(subnet: string, text: string): string | undefined {
  const address = parseIp(text)
  if (address === undefined || !blockContains(hostSpan(subnet), address)) return undefined
  return formatIp(address.family, address.first)
}

function lowestAddress(
  { subnet, ipRange = subnet }: SubnetRequest,
  isFree: (address: string) => boolean,
): string | undefined {
  const hosts = hostSpan(subnet)
  const { family, first, last } = ipBlock(ipRange)
  for (let number = first; number <= last && number <= hosts.last; number += 1n) {
    const address = formatIp(family, number)
    if (number >= hosts.first && isFree(address)) return address
  }
  return undefined
}

function invalid(name: string, problem: string): SwarmError {
  return invalidArgument(`network ${name}: ${problem}`)
}
