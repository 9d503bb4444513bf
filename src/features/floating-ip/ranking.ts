/**
 * Decides whether a node should leave an address to the others, from the ports that each serves.
 *
 * Invariants:
 * - A holder is outranked only by a node that serves every port that it does, and a backup that
 *   lacks one of the holder's ports is outranked too. Yielding therefore closes no port.
 * - At least one node is not outranked, and a port that no node serves changes nothing.
 */
import type { NodePorts } from './methods.ts'

/** A node whose keepalived takes part in the election for one address. */
export type Candidate = NodePorts['addresses'][number] &
  Omit<NodePorts, 'addresses'> & { readonly hostname: string }

/** Whether `node` lacks a change to the services that `other` has, and has no leader to ask. */
export function isBehind(node: Candidate, other: Candidate): boolean {
  if (node.hasLeader || node.index >= other.index) return false
  // A removed service leaves no version behind.
  const isRemoved = (port: string): boolean => !other.published.includes(port)
  return other.serviceVersion > node.index || node.published.some(isRemoved)
}

export function isOutranked(own: Candidate, peers: readonly Candidate[]): boolean {
  const newest = peers.reduce((best, peer) => (peer.index > best.index ? peer : best), own)
  // A node that is behind may serve ports that have been closed since, which do not count.
  const published = new Set(newest.published)
  const portsOf = ({ served }: Candidate): Set<string> => published.intersection(new Set(served))
  const ownPorts = portsOf(own)
  return peers.some((peer) => {
    const ports = portsOf(peer)
    const hasOthers = !ports.isSubsetOf(ownPorts)
    if (ports.isSupersetOf(ownPorts)) return hasOthers || isBehind(own, peer)
    return hasOthers && peer.isHeld && !own.isHeld
  })
}
