/** Tells how much of the data plane's base (its devices, settings and routes) a change affects. */
import { isDeepStrictEqual } from 'node:util'
import type { DataPlanePeer } from './desired-peers.ts'
import type { DesiredDataPlane } from './desired-plane.ts'

/** Whether all inputs to the base are equal. Tasks are not compared. */
export function isSameBase(a: DesiredDataPlane, b: DesiredDataPlane): boolean {
  return (
    a.subnet === b.subnet &&
    a.encrypts === b.encrypts &&
    a.ipv6Prefix === b.ipv6Prefix &&
    isSame(a.vxlan, b.vxlan) &&
    isDeepStrictEqual(a.wireguard, b.wireguard) &&
    isSame(a.peers, b.peers) &&
    isSame(a.virtualRanges, b.virtualRanges) &&
    isSame(a.insideRanges, b.insideRanges)
  )
}

/**
 * Returns the new peers if the base needs nothing but their routes, and undefined otherwise. The
 * encrypted paths have more state for each peer.
 */
export function addedPeers(
  before: DesiredDataPlane,
  after: DesiredDataPlane,
): readonly DataPlanePeer[] | undefined {
  const known = new Set(before.peers.map(({ nodeId }) => nodeId))
  const peers = after.peers.filter(({ nodeId }) => known.has(nodeId))
  const { insideRanges } = before
  if (after.encrypts || !isSameBase(before, { ...after, peers, insideRanges })) return undefined
  return after.peers.filter(({ nodeId }) => !known.has(nodeId))
}

/** Deep comparison that checks identity first, because unchanged large lists are reused. */
function isSame(a: object, b: object): boolean {
  return a === b || isDeepStrictEqual(a, b)
}
