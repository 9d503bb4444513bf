/**
 * Pure model of an IPVS table, actual or desired, and of the operations that transform one table
 * into another.
 *
 * The operations for a service are ordered to keep these invariants:
 * - The service exists before its destinations are touched.
 * - New destinations are added before old ones are deleted, so a service that should have a
 *   destination is never without one.
 * - Unchanged entries are not touched, so no connection is disturbed.
 *
 * Values that the kernel adds itself (flags, the type of a plain tunnel) do not count as
 * differences. Source: `net/netfilter/ipvs/ip_vs_ctl.c`.
 */
import {
  endpointText,
  type DestinationKey,
  type DestinationOptions,
  type DestinationTunnel,
  type Persistence,
  type ServiceKey,
  type ServiceOptions,
} from '../netlink/generic/ipvs.ts'

export interface TableDestination {
  readonly key: DestinationKey
  readonly options: DestinationOptions
}

/** A service with its destinations, keyed by {@link destinationId}. */
export interface TableService {
  readonly key: ServiceKey
  readonly options: ServiceOptions
  readonly destinations: ReadonlyMap<string, TableDestination>
}

/** One change to the kernel's table. */
export type TableOperation =
  | { readonly type: 'newService' | 'setService' | 'deleteService'; readonly service: TableService }
  | {
      readonly type: 'newDestination' | 'setDestination' | 'deleteDestination'
      readonly service: TableService
      readonly destination: TableDestination
    }

/** Builds a service. If two destinations have the same key, the last one wins. */
export function tableService(
  key: ServiceKey,
  options: ServiceOptions,
  destinations: readonly TableDestination[],
): TableService {
  const byText = new Map(destinations.map((each) => [destinationId(each.key), each]))
  return { key, options, destinations: byText }
}

/** Returns a unique string for a destination key, such as `10.32.1.7:8080`. */
export function destinationId(key: DestinationKey): string {
  return endpointText(key.address, key.port)
}

/**
 * Returns the operations for one service. `current` is undefined if the service does not exist, and
 * `desired` is undefined if it should not exist.
 */
export function serviceDifference(
  current: TableService | undefined,
  desired: TableService | undefined,
): TableOperation[] {
  if (desired === undefined) {
    return current === undefined ? [] : [{ type: 'deleteService', service: current }]
  }
  const operations: TableOperation[] = []
  if (current === undefined) operations.push({ type: 'newService', service: desired })
  else if (!sameService(current.options, desired.options)) {
    operations.push({ type: 'setService', service: desired })
  }
  for (const [text, destination] of desired.destinations) {
    const existing = current?.destinations.get(text)
    if (existing === undefined) {
      operations.push({ type: 'newDestination', service: desired, destination })
    } else if (!sameDestination(existing.options, destination.options)) {
      operations.push({ type: 'setDestination', service: desired, destination })
    }
  }
  for (const [text, destination] of current?.destinations ?? []) {
    if (desired.destinations.has(text)) continue
    operations.push({ type: 'deleteDestination', service: desired, destination })
  }
  return operations
}

function sameService(a: ServiceOptions, b: ServiceOptions): boolean {
  return (
    a.scheduler === b.scheduler &&
    a.onePacket === b.onePacket &&
    a.schedulerFallback === b.schedulerFallback &&
    a.schedulerPort === b.schedulerPort &&
    samePersistence(a.persistence, b.persistence)
  )
}

function samePersistence(a: Persistence | undefined, b: Persistence | undefined): boolean {
  return a?.timeoutSeconds === b?.timeoutSeconds && a?.prefixBits === b?.prefixBits
}

function sameDestination(a: DestinationOptions, b: DestinationOptions): boolean {
  return (
    a.forwarding === b.forwarding &&
    a.weight === b.weight &&
    a.upperThreshold === b.upperThreshold &&
    a.lowerThreshold === b.lowerThreshold &&
    sameTunnel(a, b)
  )
}

/** Newer kernels report `ipip` for a tunnel that was created without a type. */
const PLAIN_TUNNEL: DestinationTunnel = { type: 'ipip', port: 0, flags: 0 }

function sameTunnel(a: DestinationOptions, b: DestinationOptions): boolean {
  if (a.forwarding !== 'tunnel') return true
  const { tunnel: left = PLAIN_TUNNEL } = a
  const { tunnel: right = PLAIN_TUNNEL } = b
  return left.type === right.type && left.port === right.port && left.flags === right.flags
}
