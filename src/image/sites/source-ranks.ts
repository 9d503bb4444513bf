/**
 * Ranks other nodes as sources of content, by the uplinks that a transfer would cross. In a swarm
 * without site labels, every node has the rank {@link NEAR}.
 *
 * A node that restarts forgets which layers came from other sites, and then ranks as their source.
 */
import type { ImagePeers, NodePlace } from '../interfaces.ts'

type Peers = Pick<ImagePeers, 'peers' | 'hubOf' | 'linkOf' | 'sites'>

/** The rank of a node that is reached without crossing any site's uplink. Lower is better. */
export const NEAR = 0
const NO_SITE = 1
const SITE = 2
/** Each penalty outweighs all the smaller ones. */
const COPY_PENALTY = 1
const NO_MANAGER_PENALTY = 2
const METERED_PENALTY = 8

/** Maximum number of nodes at this node's site that are searched for content. */
const SEARCHED_NODES_MAX = 64

/** Returns where this node is, or undefined if it has no site. */
export function ownSite(peers: Peers): NodePlace | undefined {
  const sites = peers.sites?.()
  const place = sites?.placeOf(sites.selfId)
  return place?.site === '' ? undefined : place
}

/** Whether a node is at this node's site, and the link to it is not relayed from outside. */
export function isAtOwnSite(peers: Peers, nodeId: string): boolean {
  const site = ownSite(peers)?.site
  if (site === undefined) return false
  const path = [nodeId, peers.linkOf?.(nodeId).via ?? nodeId]
  return path.every((hop) => peers.sites?.()?.placeOf(hop).site === site)
}

/** Returns the reachable nodes at this node's site. */
export function siteNodes(peers: Peers): string[] {
  return peers.peers().filter((nodeId) => isAtOwnSite(peers, nodeId))
}

/** Returns the nodes to ask for content before using the uplink, starting with the linked ones. */
export function siteNodesToSearch(peers: Peers): string[] {
  const needsLink = (nodeId: string): number => Number(peers.hubOf?.(nodeId) !== undefined)
  return siteNodes(peers)
    .toSorted((a, b) => needsLink(a) - needsLink(b))
    .slice(0, SEARCHED_NODES_MAX)
}

/** `isCopy` is true if the content came to the node's site from elsewhere. */
export function sourceRank(peers: Peers, nodeId: string, isCopy = false): number {
  const place = peers.sites?.()?.placeOf(nodeId)
  if (place === undefined || isAtOwnSite(peers, nodeId)) return NEAR
  return place.site === '' && ownSite(peers) === undefined ? NEAR : placeRank(place, isCopy)
}

/** Returns the rank of a node in `place` for the nodes of other sites. */
export function placeRank({ site, hasManager, isMetered }: NodePlace, isCopy = false): number {
  const atSite = SITE + (isCopy ? COPY_PENALTY : 0) + (hasManager ? 0 : NO_MANAGER_PENALTY)
  return (site === '' ? NO_SITE : atSite) + (isMetered ? METERED_PENALTY : 0)
}

/** Whether a source is likely to be behind a thin or paid link, and should be avoided. */
export function isLastResort(rank: number): boolean {
  return rank >= SITE + NO_MANAGER_PENALTY
}

/** Sorts nodes with the best sources first. Nodes of equal rank keep their order. */
export function bestSourcesFirst(peers: Peers, nodeIds: readonly string[]): string[] {
  return nodeIds
    .map((nodeId) => ({ nodeId, rank: sourceRank(peers, nodeId) }))
    .toSorted((a, b) => a.rank - b.rank)
    .map(({ nodeId }) => nodeId)
}

/** Sorts nodes by how well they would serve another node, with the best ones last. */
export function bestReferralsLast(peers: Peers, nodeIds: string[], requester: string): string[] {
  const sites = peers.sites?.()
  if (sites === undefined) return nodeIds
  const rank = (nodeId: string): number => {
    const place = sites.placeOf(nodeId)
    return place.site === sites.placeOf(requester).site ? NEAR : placeRank(place)
  }
  return nodeIds.toSorted((a, b) => rank(b) - rank(a))
}
