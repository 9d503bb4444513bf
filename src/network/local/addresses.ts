/**
 * Ranges and addresses of the networks of one node. Pure.
 *
 * The ranges that are tried are Docker's, in its order, so that what people wrote down about them
 * stays true. Whatever the host is in or has a route to is passed over.
 */
import { SwarmError } from '../../base/errors.ts'
import {
  ipv4Number,
  ipv4Range,
  ipv4Text,
  isInRange,
  parseIpv4Range,
  rangeText,
  rangesOverlap,
} from '../../base/ipv4.ts'
import type { LocalNetwork, LocalNetworkRequest } from './local-network.ts'

/** A range that cannot be given out, and why. */
export interface TakenRange {
  readonly range: string
  /** `network front`, `route by eth0`: for people. */
  readonly holder: string
}

/** A network's range and the host's address in it. */
type NetworkRange = Pick<LocalNetwork, 'subnet' | 'gateway'>

/** Between them network, gateway, a container and broadcast find room. */
const PREFIX_MAX = 30

const RANGES: readonly string[] = [
  ...Array.from({ length: 15 }, (_, index) => `172.${17 + index}.0.0/16`),
  ...Array.from({ length: 16 }, (_, index) => `192.168.${16 * index}.0/20`),
]

/**
 * The range that a network gets: the one that was asked for, or the first free one.
 * @throws INVALID_ARGUMENT, FAILED_PRECONDITION it is taken, RESOURCE_EXHAUSTED none is free
 */
export function chooseRange(
  { name, subnet, gateway }: LocalNetworkRequest,
  taken: readonly TakenRange[],
): NetworkRange {
  if (subnet === undefined) {
    if (gateway !== undefined) {
      throw new SwarmError('INVALID_ARGUMENT', `network ${name}: a gateway needs a subnet`)
    }
    const free = RANGES.find((range) => holderOf(range, taken) === undefined)
    if (free !== undefined) return { subnet: free, gateway: firstOf(free) }
    const message = `network ${name}: no range is free on this host; name one by --subnet`
    throw new SwarmError('RESOURCE_EXHAUSTED', message)
  }
  const range = parseIpv4Range(subnet)
  if (range === undefined || range.prefix > PREFIX_MAX || range.prefix === 0) {
    const message = `network ${name}: "${subnet}" is no IPv4 range of a /${PREFIX_MAX} or more`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  const holder = holderOf(subnet, taken)
  if (holder !== undefined) {
    const message = `network ${name}: subnet ${subnet} overlaps with ${holder}; choose another`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  const chosen = { subnet: rangeText(range), gateway: gateway ?? firstOf(subnet) }
  assertInside(chosen.gateway, chosen, `network ${name}: gateway`)
  return chosen
}

/**
 * The address that a container gets: the one that was asked for, or the lowest free one.
 * @throws INVALID_ARGUMENT, FAILED_PRECONDITION it is taken, RESOURCE_EXHAUSTED none is free
 */
export function chooseAddress(
  network: LocalNetwork,
  asked: string | undefined,
  held: ReadonlySet<string>,
): string {
  const isFree = (address: string): boolean => address !== network.gateway && !held.has(address)
  if (asked !== undefined) {
    const subject = `network ${network.name}: address`
    assertInside(asked, network, subject)
    if (isFree(asked)) return asked
    throw new SwarmError('FAILED_PRECONDITION', `${subject} ${asked} is already in use`)
  }
  const { base, size } = ipv4Range(network.subnet)
  for (let number = base + 1; number < base + size - 1; number += 1) {
    const address = ipv4Text(number)
    if (isFree(address)) return address
  }
  const message = `network ${network.name}: all addresses of ${network.subnet} are in use`
  throw new SwarmError('RESOURCE_EXHAUSTED', message)
}

function firstOf(subnet: string): string {
  return ipv4Text(ipv4Range(subnet).base + 1)
}

function holderOf(subnet: string, taken: readonly TakenRange[]): string | undefined {
  const range = ipv4Range(subnet)
  const rival = taken.find((one) => rangesOverlap(ipv4Range(one.range), range))
  return rival && `${rival.range} (${rival.holder})`
}

/** Neither the first address, which is the network's own, nor the last, which means all. */
function assertInside(address: string, { subnet }: NetworkRange, subject: string): void {
  const { base, size } = ipv4Range(subnet)
  if (isInRange(ipv4Number(address), { base: base + 1, size: size - 2 })) return
  throw new SwarmError('INVALID_ARGUMENT', `${subject} ${address} is not in ${subnet}`)
}
