/**
 * Fetches one image for one host from wherever it is: documents from the root down, only the branch
 * that this host runs, then the layers.
 */
import { SwarmError, isSwarmError } from '../base/errors.ts'
import { MAX_DOCUMENT_BYTES, documentTooLarge } from './storage/content-store.ts'
import type { ContentStore } from './storage/content-store.ts'
import type { Digest } from './oci/digest.ts'
import { eachOf } from './each-of.ts'
import { imageOf, layersOf, noPlatform, readImageTree } from './oci/image-tree.ts'
import { decodeImageDocument, leadsToImage } from './oci/oci-document.ts'
import type { Descriptor } from './oci/oci-document.ts'
import { choosePlatform, isImagePlatform } from './oci/platform.ts'
import type { Platform } from './oci/platform.ts'

/** Indexes inside indexes. */
const MAX_DEPTH = 4
/** Entries of an index without a platform that are looked into. */
const MAX_UNTYPED = 16
/** Layers that are fetched at once. */
const DOWNLOADS_AT_ONCE = 2

/** An index, a manifest or a config. */
export interface WantedDocument {
  readonly type: 'manifest' | 'config'
  readonly digest: Digest
  /** Bytes, where a descriptor says it: not of the root. */
  readonly size?: number
}

/** Where content comes from: other nodes, or a registry. What it brings has its digest and size. */
export interface ImageSource {
  /**
   * Fetches an index, manifest or config of the image `subject` into the store.
   * @returns false when the source has nothing of it
   * @throws UNAVAILABLE, STORAGE_FULL, ABORTED
   */
  fetchDocument(
    wanted: WantedDocument,
    options: { readonly subject: string; readonly signal: AbortSignal },
  ): Promise<boolean>
  /** Fetches a blob into the store. @throws UNAVAILABLE, STORAGE_FULL, ABORTED */
  fetchBlob(digest: Digest, sizeBytes: number, signal: AbortSignal): Promise<void>
  /**
   * Makes this node have a layer in another way than by its blob; false: the source cannot.
   * @throws UNAVAILABLE, STORAGE_FULL, ABORTED
   */
  fetchLayer?(diffId: Digest, signal: AbortSignal): Promise<boolean>
}

/** One image that is to be fetched. */
export interface Fetch {
  readonly source: ImageSource
  readonly content: ContentStore
  readonly host: Platform
  readonly subject: string
  readonly signal: AbortSignal
}

/**
 * Brings everything that `fetch.host` needs of the image `digest` into the store.
 * @throws NOT_FOUND, UNAVAILABLE, STORAGE_FULL, INVALID_ARGUMENT, ABORTED
 */
export async function fetchImage(fetch: Fetch, digest: Digest): Promise<void> {
  await fetchDocuments(fetch, { type: 'manifest', digest }, 0)
  const image = imageOf(await readImageTree(fetch.content, digest), fetch.host)
  if (image === undefined) throw noPlatform(fetch.subject, fetch.host)
  const { source, content, signal } = fetch
  await eachOf(layersOf(image), DOWNLOADS_AT_ONCE, async ({ digest: blob, diffId, size }) => {
    if (content.has(blob) || content.has(diffId)) return
    if ((await source.fetchLayer?.(diffId, signal)) === true) return
    await source.fetchBlob(blob, size, signal)
  })
}

async function fetchDocuments(fetch: Fetch, wanted: WantedDocument, depth: number): Promise<void> {
  const { digest } = wanted
  await fetchDocument(fetch, wanted)
  const bytes = await fetch.content.document(digest)
  const document = decodeImageDocument(bytes, `manifest ${digest}`)
  if (document.type === 'manifest') {
    const { digest: config, size } = document.manifest.config
    await fetchDocument(fetch, { type: 'config', digest: config, size })
    return
  }
  if (depth >= MAX_DEPTH) {
    throw new SwarmError('INVALID_ARGUMENT', `${fetch.subject}: indexes are nested too deeply`)
  }
  for (const child of branches(document.index.manifests, fetch)) {
    const { digest: below, size } = child
    await fetchDocuments(fetch, { type: 'manifest', digest: below, size }, depth + 1)
  }
}

/** The entry for this host, or the entries that do not name a platform. */
function branches(entries: readonly Descriptor[], fetch: Fetch): readonly Descriptor[] {
  const images = entries.filter(leadsToImage)
  const typed = images.flatMap((entry) =>
    entry.platform && isImagePlatform(entry.platform) ? [{ entry, platform: entry.platform }] : [],
  )
  const chosen = choosePlatform(typed, fetch.host)
  if (chosen !== undefined) return [chosen.entry]
  const untyped = images.filter((entry) => !entry.platform).slice(0, MAX_UNTYPED)
  if (untyped.length === 0) throw noPlatform(fetch.subject, fetch.host)
  return untyped
}

async function fetchDocument(fetch: Fetch, wanted: WantedDocument): Promise<void> {
  const { digest, size = 0 } = wanted
  if (size > MAX_DOCUMENT_BYTES) {
    throw documentTooLarge(`${fetch.subject}: ${digest}`)
  }
  if (fetch.content.has(digest) && !(await isIntact(fetch.content, digest))) {
    await fetch.content.delete(digest)
  }
  if (await fetch.source.fetchDocument(wanted, fetch)) return
  throw notFound(fetch.subject)
}

async function isIntact(content: ContentStore, digest: Digest): Promise<boolean> {
  try {
    await content.document(digest)
    return true
  } catch (error) {
    if (isSwarmError(error, 'STORAGE_CORRUPT') || isSwarmError(error, 'NOT_FOUND')) return false
    throw error
  }
}

/** The error for an image that no reachable node has. */
export function notFound(subject: string): SwarmError {
  const advice = 'load it on a manager, or pull it there'
  return new SwarmError('NOT_FOUND', `${subject}: not found on any reachable node; ${advice}`)
}
