/**
 * Answers other nodes' questions about images (`peer-protocol.ts`). Reads only, bounded answers; a
 * digest is checked to be one before it is used, so no path can be asked for.
 */
import { MAX_ANSWER_BYTES, METHODS, decodeBody } from './peer-protocol.ts'
import type { ManifestAnswer, ResolveAnswer } from './peer-protocol.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { Digest } from '../oci/digest.ts'
import type { FetchGuard } from './fetch-guard.ts'
import type { ImageTree } from '../oci/image-tree.ts'
import type { LocalImages } from '../storage/local-images.ts'
import type { ImagePeers } from '../ports.ts'

/** What answers are made from. */
export interface ServerParts {
  readonly peers: ImagePeers
  readonly content: ContentStore
  readonly local: LocalImages
  readonly guard: Pick<FetchGuard, 'assertMayFetch'>
  /** A peer may need this image. */
  readonly onQuestion: (digest: Digest) => void
}

/** Registers the methods that read. */
export function serveImages({ peers, content, local, guard, onQuestion }: ServerParts): void {
  peers.handle(METHODS.resolve, async (body): Promise<ResolveAnswer> => {
    const found = await local.lookup(decodeBody('resolveQuestion', body).reference)
    if (found === undefined) return null
    onQuestion(found.digest)
    return {
      digest: found.digest,
      generation: found.tag?.generation ?? 0,
      isLearned: found.tag?.isLearned ?? false,
      platforms: availablePlatforms(await local.tree(found.digest)),
    }
  })
  peers.handle(METHODS.manifest, async (body, nodeId): Promise<ManifestAnswer> => {
    const question = decodeBody('manifestQuestion', body)
    const { digest } = question
    const size = content.sizeOf(digest)
    if (size === undefined || size > MAX_ANSWER_BYTES) return null
    await guard.assertMayFetch(nodeId, question)
    onQuestion(digest)
    return { bytes: await content.document(digest) }
  })
  peers.handleDownload(METHODS.blob, async function* (body, nodeId) {
    const question = decodeBody('blobQuestion', body)
    const { digest, offset } = question
    if (content.has(digest)) await guard.assertMayFetch(nodeId, question)
    yield* content.read(digest, offset)
  })
}

/** Platforms whose content is complete, each once. */
export function availablePlatforms(
  tree: ImageTree,
): { readonly os: string; readonly architecture: string }[] {
  const byText = new Map<string, { os: string; architecture: string }>()
  for (const { isComplete, platform } of tree.images) {
    const { os, architecture } = platform
    if (isComplete) byText.set(`${os}/${architecture}`, { os, architecture })
  }
  return [...byText.values()]
}
