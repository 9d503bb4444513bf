/**
 * Finds cluster ranges that overlap a network this host already uses, such as its LAN, a VPN or
 * another cluster. Making an overlapping range local, or closing it to non-members, would
 * disconnect the host, so the range is skipped and reported. This module is pure.
 */
import { ipv4Range, rangesOverlap } from '../../base/ipv4.ts'
import type { DesiredDataPlane } from './desired-plane.ts'

/** An interface address or route destination on a device that does not belong to the data plane. */
export interface ForeignAddress {
  readonly device: string
  /** For example `192.168.1.7/24`. Prefixes that are not IPv4 are ignored. */
  readonly prefix: string
  /**
   * True for a route, such as one that a VPN installs. A route that is wider than a cluster range
   * does not conflict with that range, because the data plane's own route is more specific.
   */
  readonly isRoute?: boolean
}

/** A range that cannot be used on this host. */
export interface Conflict {
  readonly range: string
  readonly problem: string
}

/** Returns the desired ranges that overlap the host's addresses and routes. */
export function findConflicts(
  desired: DesiredDataPlane,
  foreign: readonly ForeignAddress[],
): Conflict[] {
  const hostRanges = foreign
    .filter(({ prefix }) => !prefix.includes(':'))
    .map((entry) => ({ ...entry, range: ipv4Range(entry.prefix) }))
  return [...new Set([desired.subnet, ...desired.insideRanges])].flatMap((range) => {
    const ours = ipv4Range(range)
    const overlap = hostRanges.find(
      (entry) =>
        rangesOverlap(entry.range, ours) &&
        (entry.isRoute !== true || entry.range.prefix >= ours.prefix),
    )
    if (overlap === undefined) return []
    const { prefix, device } = overlap
    const problem = `range ${range} overlaps with ${prefix} on ${device}; choose another`
    return [{ range, problem }]
  })
}

/**
 * Removes `ranges` from the desired data plane. Returns undefined if they include this node's
 * subnet.
 */
export function withoutRanges(
  desired: DesiredDataPlane,
  ranges: readonly string[],
): DesiredDataPlane | undefined {
  if (ranges.length === 0) return desired
  const excluded = new Set(ranges)
  if (excluded.has(desired.subnet)) return undefined
  return {
    ...desired,
    virtualRanges: desired.virtualRanges.filter((range) => !excluded.has(range)),
    insideRanges: desired.insideRanges.filter((range) => !excluded.has(range)),
    peers: desired.peers.filter(({ subnet }) => !excluded.has(subnet)),
  }
}
