/**
 * Fetches an image from any source. The documents (indexes, manifest and config) are fetched first,
 * starting at the root and following only the branch for this host's platform. The layers are
 * fetched afterwards.
 */
import { SwarmError, ignoreCode } from '../base/errors.ts'
import { imageNotFound } from '../formats/missing-image.ts'
import type { ContentStore } from './storage/content-store.ts'
import { MAX_DOCUMENT_BYTES, documentTooLarge } from './storage/staged-blob.ts'
import type { Digest } from './oci/digest.ts'
import type { FetchProgress, MissingLayer } from './fetch-progress.ts'
import { forEachConcurrently } from './for-each-concurrently.ts'
import { selectImage, layersOf, noMatchingPlatform, readImageTree } from './oci/image-tree.ts'
import { decodeImageDocument, mayReferenceImage, type Descriptor } from './oci/oci-document.ts'
import { choosePlatform, isImagePlatform, targetPlatform, type Platform } from './oci/platform.ts'

/** Maximum nesting depth of indexes. */
const MAX_DEPTH = 4
/** Maximum number of index entries without a platform that are examined. */
const MAX_ENTRIES_WITHOUT_PLATFORM = 16
const MAX_CONCURRENT_DOWNLOADS = 2

/** An index, a manifest or a config. */
export interface DocumentRequest {
  readonly type: 'manifest' | 'config'
  readonly digest: Digest
  /** Size in bytes according to the descriptor. The root document has no descriptor. */
  readonly size?: number
}

/**
 * A source of content: other nodes or a registry. A source verifies the digest and size of
 * everything that it fetches.
 */
export interface ImageSource {
  /**
   * Fetches an index, manifest or config into the store. `subject` names the image in errors.
   * @returns false if the source does not have the document
   * @throws UNAVAILABLE, STORAGE_FULL, ABORTED
   */
  fetchDocument(
    request: DocumentRequest,
    options: { readonly subject: string; readonly signal: AbortSignal },
  ): Promise<boolean>
  /** Fetches a blob into the store. @throws UNAVAILABLE, STORAGE_FULL, ABORTED */
  fetchBlob(digest: Digest, sizeBytes: number, signal: AbortSignal): Promise<void>
  /**
   * Fetches a layer's content by its diff ID instead of downloading the original blob. Returns
   * false if the source cannot do that.
   * @throws UNAVAILABLE, STORAGE_FULL, ABORTED
   */
  fetchLayer?(diffId: Digest, signal: AbortSignal): Promise<boolean>
}

/** The context for fetching one image. */
export interface FetchContext {
  readonly source: ImageSource
  readonly content: ContentStore
  readonly host: Platform
  readonly subject: string
  readonly signal: AbortSignal
  readonly progress?: FetchProgress | undefined
}

/**
 * Fetches the image `digest` into the store, skipping content that is not for the host's platform.
 * @throws NOT_FOUND, UNAVAILABLE, STORAGE_FULL, INVALID_ARGUMENT, ABORTED
 */
export async function fetchImage(context: FetchContext, digest: Digest): Promise<void> {
  await fetchDocuments(context, { type: 'manifest', digest }, 0)
  const image = selectImage(await readImageTree(context.content, digest), context.host)
  if (image === undefined) throw noMatchingPlatform(context.subject, context.host)
  const { source, content, signal, progress } = context
  const isMissing = (layer: MissingLayer): boolean =>
    !content.has(layer.digest) && !content.has(layer.diffId)
  progress?.expect(layersOf(image).filter(isMissing))
  await forEachConcurrently(layersOf(image), MAX_CONCURRENT_DOWNLOADS, async (layer) => {
    if (isMissing(layer) && (await source.fetchLayer?.(layer.diffId, signal)) !== true) {
      await source.fetchBlob(layer.digest, layer.size, signal)
    }
    progress?.complete(layer)
  })
}

async function fetchDocuments(
  context: FetchContext,
  request: DocumentRequest,
  depth: number,
): Promise<void> {
  const { digest } = request
  await fetchDocument(context, request)
  const bytes = await context.content.document(digest)
  const document = decodeImageDocument(bytes, `manifest ${digest}`)
  if (document.type === 'manifest') {
    const { digest: config, size } = document.manifest.config
    await fetchDocument(context, { type: 'config', digest: config, size })
    return
  }
  if (depth >= MAX_DEPTH) {
    throw new SwarmError('INVALID_ARGUMENT', `${context.subject}: indexes are nested too deeply`)
  }
  for (const child of selectBranches(document.index.manifests, context)) {
    const { digest: childDigest, size } = child
    await fetchDocuments(context, { type: 'manifest', digest: childDigest, size }, depth + 1)
  }
}

/** Returns the entry for this host or, failing that, the entries without a platform. */
function selectBranches(
  entries: readonly Descriptor[],
  context: FetchContext,
): readonly Descriptor[] {
  const images = entries.filter(mayReferenceImage)
  const withPlatform = images.flatMap((entry) =>
    entry.platform && isImagePlatform(entry.platform) ? [{ entry, platform: entry.platform }] : [],
  )
  const offered = withPlatform.map(({ platform }) => platform)
  const chosen = choosePlatform(withPlatform, targetPlatform(offered, context.host))
  if (chosen !== undefined) return [chosen.entry]
  const withoutPlatform = images
    .filter((entry) => !entry.platform)
    .slice(0, MAX_ENTRIES_WITHOUT_PLATFORM)
  if (withoutPlatform.length === 0) throw noMatchingPlatform(context.subject, context.host)
  return withoutPlatform
}

async function fetchDocument(context: FetchContext, request: DocumentRequest): Promise<void> {
  const { digest, size = 0 } = request
  if (size > MAX_DOCUMENT_BYTES) {
    throw documentTooLarge(`${context.subject}: ${digest}`)
  }
  if (context.content.has(digest) && !(await isIntact(context.content, digest))) {
    await context.content.delete(digest)
  }
  if (await context.source.fetchDocument(request, context)) return
  throw imageNotFound(context.subject)
}

async function isIntact(content: ContentStore, digest: Digest): Promise<boolean> {
  const unusable = ignoreCode('STORAGE_CORRUPT', 'NOT_FOUND')
  return (await content.document(digest).catch(unusable)) !== undefined
}
