/**
 * Ranks links by cost. Links carry no explicit cost, so it is inferred: a relayed link uses two
 * hops, and a high round-trip time usually means low bandwidth.
 *
 * - `image.link` (request): given the nodes that have an image (its holders), returns the holder to
 *   which the peer has the best link.
 */
import * as z from 'zod'
import type { ImageLink, ImagePeers } from '../interfaces.ts'
import { meshMethod, type ResponseOf } from '../../base/mesh-method.ts'

/** Maximum number of nodes in one request. */
const HOLDERS_MAX = 64
/** Round-trip thresholds. Each one that a link exceeds adds 1 to its cost. */
const RTT_THRESHOLDS_MS = [10, 60, 250]
/** The cost of a relayed link that exceeds every threshold. */
export const LINK_COST_MAX = RTT_THRESHOLDS_MS.length + 1

const METHOD = meshMethod({
  name: 'image.link',
  callers: 'members',
  request: () => z.object({ holders: z.array(z.string().max(64)).max(HOLDERS_MAX) }),
  response: () => {
    const link = z.object({ rttMs: z.number().optional(), via: z.string().max(64).optional() })
    return z.object({ from: z.string().max(64), link }).nullable()
  },
})

/** The nearest node that has an image. */
type NearestHolder = ResponseOf<typeof METHOD>

/** Returns the cost of a link. Lower is better, and 0 is the minimum. */
export function linkCost({ rttMs = 0, via }: ImageLink = {}): number {
  return (
    RTT_THRESHOLDS_MS.filter((threshold) => rttMs > threshold).length + (via === undefined ? 0 : 1)
  )
}

/** Registers the handler that reports which holder is nearest to this node. */
export function serveProximityQueries(peers: ImagePeers): void {
  peers.handle(METHOD, ({ holders }) => {
    const reachable = new Set(peers.peers())
    const candidates = holders.filter((nodeId) => reachable.has(nodeId))
    const linked = candidates.filter((nodeId) => peers.hubOf?.(nodeId) === undefined)
    // The cost of a link that is not open is unknown, so such a holder is the last choice.
    const links = (linked.length > 0 ? linked : candidates).map((from) => ({
      from,
      link: peers.linkOf?.(from) ?? {},
    }))
    const [nearest = null] = links.toSorted(
      (a, b) => linkCost(a.link) - linkCost(b.link) || (a.link.rttMs ?? 0) - (b.link.rttMs ?? 0),
    )
    return nearest
  })
}

/** Queries a node for its nearest holder. Returns null if it cannot reach any. */
export async function nearestHolder(
  peers: ImagePeers,
  nodeId: string,
  options: { readonly holders: readonly string[]; readonly signal: AbortSignal },
): Promise<NearestHolder> {
  const holders = options.holders.slice(0, HOLDERS_MAX)
  return await peers.request(nodeId, METHOD, { holders }, options)
}
