/** Pure functions that group IPVS counters by virtual server. */
import { serviceText } from '../netlink/generic/ipvs.ts'
import type { IpvsStats, KernelDestination } from '../netlink/generic/ipvs-reply.ts'
import type { ListedService } from './kernel-table.ts'
import type { DesiredPlacements } from './desired-placements.ts'

/** A server's counters in one address family. */
export interface ServerStatistics {
  /** The virtual server's ID. */
  readonly id: string
  readonly family: 'ipv4' | 'ipv6'
  readonly totals: IpvsStats
  readonly backends: readonly BackendStatistics[]
}

/** A backend's counters. */
interface BackendStatistics {
  readonly address: string
  readonly port: number
  readonly weight: number
  /** Number of established connections. */
  readonly active: number
  /** Number of connections that are closing or waiting to expire. */
  readonly inactive: number
  readonly totals: IpvsStats
}

/** Returns the counters of a desired server, or undefined for any other service. */
export function serverStatistics(
  { service, destinations }: ListedService,
  desired: DesiredPlacements,
): ServerStatistics | undefined {
  const { key, stats: totals } = service
  const id = desired.serverOf(serviceText(key))
  if (id === undefined || key.type !== 'mark') return undefined
  return { id, family: key.family, totals, backends: destinations.map(backendStatistics) }
}

function backendStatistics(destination: KernelDestination): BackendStatistics {
  const { key, weight, activeConnections, inactiveConnections, stats } = destination
  return {
    ...key,
    weight,
    active: activeConnections,
    inactive: inactiveConnections,
    totals: stats,
  }
}
