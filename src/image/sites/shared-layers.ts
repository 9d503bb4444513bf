/**
 * Lets the nodes of a site share a layer that belongs to different images. A worker knows only
 * its own images, so it asks a manager whether its neighbour needs the layer (`fetch-guard.ts`).
 * The answer is the digest of an image, which the worker's replica of the store has anyway.
 */
import * as z from 'zod'
import { deadline } from '../../base/deadline.ts'
import { SwarmError } from '../../base/errors.ts'
import { meshMethod, type RequestOf } from '../../base/mesh-method.ts'
import type { ImagePeers } from '../interfaces.ts'
import type { Digest } from '../oci/digest.ts'
import type { FetchGuard } from '../peers/fetch-guard.ts'
import { linkedPeers, type SearchComponents } from '../peers/holder-search.ts'
import { digestSchema } from '../peers/peer-protocol.ts'
import type { ImageAccess } from '../swarm-interfaces.ts'
import { isAtOwnSite } from './source-ranks.ts'

/** The node that asked for the layer gives up after 3 s. */
const TIMEOUT_MS = 2_500

/** Returns an image that the node needs and that contains the digest, or null. */
const METHOD = meshMethod({
  name: 'image.neededFor',
  callers: 'members',
  request: () => z.object({ nodeId: z.string().max(64), digest: digestSchema }),
  response: () => digestSchema.nullable(),
})

export function serveSharedLayers(peers: ImagePeers, guard: Pick<FetchGuard, 'imageWith'>): void {
  peers.handle(METHOD, async ({ nodeId, digest }, from) => {
    const sites = peers.sites?.()
    const site = sites?.placeOf(from).site ?? ''
    if (site === '' || site !== sites?.placeOf(nodeId).site)
      throw new SwarmError('PERMISSION_DENIED', `node ${nodeId} is not at the site of node ${from}`)
    return (await guard.imageWith(nodeId, digest)) ?? null
  })
}

/** Returns undefined if the node is not at this site, or if no manager confirms the request. */
export async function askManagers(
  components: SearchComponents & { readonly access: Pick<ImageAccess, 'neededBy'> },
  request: RequestOf<typeof METHOD>,
): Promise<Digest | undefined> {
  const { access, clock, log, peers } = components
  if (!isAtOwnSite(peers, request.nodeId)) return undefined
  const managers = linkedPeers(components).filter((id) => access.neededBy(id) === undefined)
  using limit = deadline(clock, TIMEOUT_MS, 'managers')
  const answers = managers.map(async (manager) => {
    try {
      return await peers.request(manager, METHOD, request, { signal: limit.signal })
    } catch (error) {
      log.debug({ peer: manager, err: error }, 'image request failed')
      return null
    }
  })
  return (await Promise.all(answers)).find((image) => image !== null)
}
