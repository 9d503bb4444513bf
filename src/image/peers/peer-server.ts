/**
 * Serves image requests from other nodes (`peer-protocol.ts`). All handlers are read-only and their
 * responses are bounded. Digests are validated before use, so a peer cannot request an arbitrary
 * path.
 */
import { MAX_RESPONSE_BYTES, METHODS } from './peer-protocol.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { Digest } from '../oci/digest.ts'
import type { FetchGuard } from './fetch-guard.ts'
import { declaredVolumes, type ImageTree } from '../oci/image-tree.ts'
import type { LocalImages } from '../storage/local-images.ts'
import type { SignatureStore } from '../storage/signature-store.ts'
import type { ImagePeers } from '../interfaces.ts'

export interface ServerComponents {
  readonly peers: ImagePeers
  readonly content: ContentStore
  readonly signatures: SignatureStore
  readonly local: LocalImages
  readonly guard: Pick<FetchGuard, 'assertMayFetch'>
  /** Called when a peer requests an image, which suggests that the peer needs that image. */
  readonly onPeerRequest: (digest: Digest) => void
}

/** Registers the read-only methods. */
export function serveImages({
  peers,
  content,
  signatures,
  local,
  guard,
  onPeerRequest,
}: ServerComponents): void {
  peers.handle(METHODS.resolve, async ({ reference }) => {
    const found = await local.lookup(reference)
    if (found === undefined) return null
    onPeerRequest(found.digest)
    const tree = await local.tree(found.digest)
    return {
      digest: found.digest,
      generation: found.tag?.generation ?? 0,
      isLearned: found.tag?.isLearned ?? false,
      platforms: availablePlatforms(tree),
      volumes: declaredVolumes(tree.images) ?? [],
    }
  })
  peers.handle(METHODS.manifest, async (request, nodeId) => {
    const { digest } = request
    const size = content.sizeOf(digest)
    if (size === undefined || size > MAX_RESPONSE_BYTES) return null
    await guard.assertMayFetch(nodeId, request)
    onPeerRequest(digest)
    const bytes = await content.document(digest)
    return signatures.has(digest) ? { bytes, isSigned: true } : { bytes }
  })
  peers.handle(METHODS.signatures, async (request, nodeId) => {
    if (!signatures.has(request.digest)) return []
    await guard.assertMayFetch(nodeId, request)
    return await signatures.read(request.digest)
  })
  peers.handleDownload(METHODS.blob, async function* (request, nodeId) {
    const { digest, offset } = request
    if (content.has(digest)) await guard.assertMayFetch(nodeId, request)
    yield* content.read(digest, offset)
  })
}

/** Returns the distinct platforms whose content is complete. */
export function availablePlatforms(
  tree: ImageTree,
): { readonly os: string; readonly architecture: string }[] {
  const byName = new Map<string, { os: string; architecture: string }>()
  for (const { isComplete, platform } of tree.images) {
    const { os, architecture } = platform
    if (isComplete) byName.set(`${os}/${architecture}`, { os, architecture })
  }
  return [...byName.values()]
}
