/**
 * Pure functions that allocate subnets and addresses for node-local networks.
 *
 * The candidate subnets are the same as Docker's, in the same order, so that a user's existing
 * notes and configuration stay valid. Any subnet that the host has an address in or a route to is
 * skipped.
 */
import { SwarmError } from '../../base/errors.ts'
import {
  ipv4Number,
  ipv4Range,
  formatIpv4,
  isInRange,
  parseIpv4Range,
  formatCidr,
  rangesOverlap,
} from '../../base/ipv4.ts'
import type { LocalNetwork, LocalNetworkRequest } from './local-network.ts'

/** A range that cannot be allocated, and the reason. */
export interface TakenRange {
  readonly range: string
  /** Describes what uses the range, such as `network front` or `route via eth0`. */
  readonly holder: string
}

/** A network's subnet and the host's address in it. */
type NetworkRange = Pick<LocalNetwork, 'subnet' | 'gateway'>

/**
 * Prefix length of the smallest subnet that fits the network, gateway, broadcast and one container
 * address.
 */
const PREFIX_MAX = 30

const CANDIDATE_SUBNETS: readonly string[] = [
  ...Array.from({ length: 15 }, (_, index) => `172.${17 + index}.0.0/16`),
  ...Array.from({ length: 16 }, (_, index) => `192.168.${16 * index}.0/20`),
]

/**
 * Returns the requested subnet, or else the first free one.
 * @throws INVALID_ARGUMENT, FAILED_PRECONDITION if it is taken, RESOURCE_EXHAUSTED if none is free
 */
export function chooseRange(
  { name, subnet, gateway }: LocalNetworkRequest,
  taken: readonly TakenRange[],
): NetworkRange {
  if (subnet === undefined) {
    if (gateway !== undefined) {
      throw new SwarmError('INVALID_ARGUMENT', `network ${name}: a gateway needs a subnet`)
    }
    const free = CANDIDATE_SUBNETS.find((range) => describeOverlap(range, taken) === undefined)
    if (free !== undefined) return { subnet: free, gateway: firstAddress(free) }
    const message = `network ${name}: no free subnet on this host; specify one with --subnet`
    throw new SwarmError('RESOURCE_EXHAUSTED', message)
  }
  const range = parseIpv4Range(subnet)
  if (range === undefined || range.prefix > PREFIX_MAX || range.prefix === 0) {
    const message = `network ${name}: "${subnet}" is not an IPv4 subnet of /${PREFIX_MAX} or larger`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  const holder = describeOverlap(subnet, taken)
  if (holder !== undefined) {
    const message = `network ${name}: subnet ${subnet} overlaps with ${holder}; choose another`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  const chosen = { subnet: formatCidr(range), gateway: gateway ?? firstAddress(subnet) }
  assertInSubnet(chosen.gateway, chosen, `network ${name}: gateway`)
  return chosen
}

/**
 * Returns the requested address, or else the lowest free one.
 * @throws INVALID_ARGUMENT, FAILED_PRECONDITION if it is taken, RESOURCE_EXHAUSTED if none is free
 */
export function chooseAddress(
  network: LocalNetwork,
  requested: string | undefined,
  inUse: ReadonlySet<string>,
): string {
  const isFree = (address: string): boolean => address !== network.gateway && !inUse.has(address)
  if (requested !== undefined) {
    const subject = `network ${network.name}: address`
    assertInSubnet(requested, network, subject)
    if (isFree(requested)) return requested
    throw new SwarmError('FAILED_PRECONDITION', `${subject} ${requested} is already in use`)
  }
  const { base, size } = ipv4Range(network.subnet)
  for (let number = base + 1; number < base + size - 1; number += 1) {
    const address = formatIpv4(number)
    if (isFree(address)) return address
  }
  const message = `network ${network.name}: all addresses of ${network.subnet} are in use`
  throw new SwarmError('RESOURCE_EXHAUSTED', message)
}

function firstAddress(subnet: string): string {
  return formatIpv4(ipv4Range(subnet).base + 1)
}

function describeOverlap(subnet: string, taken: readonly TakenRange[]): string | undefined {
  const range = ipv4Range(subnet)
  const overlapping = taken.find((entry) => rangesOverlap(ipv4Range(entry.range), range))
  return overlapping && `${overlapping.range} (${overlapping.holder})`
}

/** Checks that the address is in the subnet and is not its network or broadcast address. */
function assertInSubnet(address: string, { subnet }: NetworkRange, subject: string): void {
  const { base, size } = ipv4Range(subnet)
  if (isInRange(ipv4Number(address), { base: base + 1, size: size - 2 })) return
  throw new SwarmError('INVALID_ARGUMENT', `${subject} ${address} is not in ${subnet}`)
}
