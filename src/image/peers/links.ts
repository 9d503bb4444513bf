/**
 * Which link is cheap. Links have no price of their own: one that leads through another node costs
 * two, and a long way is mostly a thin one.
 *
 * - `image.link` (request): which of these nodes has the best link to that one?
 */
import { z } from 'zod'
import { bodyDecoder } from './peer-body.ts'
import type { ImageLink, ImagePeers } from '../ports.ts'

const METHOD = 'image.link'
/** Nodes that are named in one question. */
const HOLDERS_MAX = 64
/** Round trips in milliseconds, each of which makes a link dearer. */
const STEPS_MS = [10, 60, 250]

const identifier = z.string().max(64)
const linkQuestion = z.object({ holders: z.array(identifier).max(HOLDERS_MAX) })
const linkAnswer = z
  .object({
    from: identifier,
    link: z.object({ rttMs: z.number().optional(), via: identifier.optional() }),
  })
  .nullable()
const decode = bodyDecoder({ linkQuestion, linkAnswer })

/** The nearest node that has an image. */
type NearestHolder = z.infer<typeof linkAnswer>

/** 0 is the best. */
export function linkCost({ rttMs = 0, via }: ImageLink = {}): number {
  return STEPS_MS.filter((step) => rttMs > step).length + (via === undefined ? 0 : 1)
}

/** Answers which node is nearest to this one. */
export function serveLinks(peers: ImagePeers): void {
  peers.handle(METHOD, (body) => {
    const { holders } = decode('linkQuestion', body)
    const reachable = new Set(peers.peers())
    const links = holders
      .filter((nodeId) => reachable.has(nodeId))
      .map((from) => ({ from, link: peers.linkOf?.(from) ?? {} }))
    const [nearest = null] = links.toSorted(
      (a, b) => linkCost(a.link) - linkCost(b.link) || (a.link.rttMs ?? 0) - (b.link.rttMs ?? 0),
    )
    return Promise.resolve(nearest)
  })
}

/** Asks a node which of `holders` is nearest to it; null: it reaches none. */
export async function nearestHolder(
  peers: ImagePeers,
  nodeId: string,
  options: { readonly holders: readonly string[]; readonly signal: AbortSignal },
): Promise<NearestHolder> {
  const holders = options.holders.slice(0, HOLDERS_MAX)
  return decode('linkAnswer', await peers.request(nodeId, METHOD, { holders }, options))
}
