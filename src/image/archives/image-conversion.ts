/**
 * Converts an image so that its layers can be exported in blobs other than those that its manifest
 * lists. This is needed because the original compressed blobs are not kept (`layer-store.ts`). The
 * config and content are unchanged, so the image ID stays the same; manifests and indexes are
 * rewritten, so the digest changes.
 */
import type { ContentStore } from '../storage/content-store.ts'
import { sha256, type Digest } from '../oci/digest.ts'
import { layersOf, type BlobReader, type ImageTree, type PlatformImage } from '../oci/image-tree.ts'
import { MEDIA_TYPES, WASM_TYPES, encodeManifest, isWasmArtifact } from '../oci/oci-document.ts'
import type { Descriptor } from '../oci/oci-document.ts'

/** A readable source of blobs. */
export interface BlobSource extends BlobReader {
  read(digest: Digest, offset?: number): AsyncIterable<Uint8Array>
}

/** A layer of an image, identified by both its blob digest and its diff ID. */
export type ImageLayer = ReturnType<typeof layersOf>[number]

/**
 * Whether the store has the original blob, as listed in the manifest, for every layer of the tree's
 * complete images.
 */
export function hasOriginalBlobs(content: BlobReader, { images }: ImageTree): boolean {
  return images
    .filter(({ isComplete }) => isComplete)
    .every(({ manifest }) =>
      manifest.layers.every((layer) => content.sizeOf(layer.digest) !== undefined),
    )
}

interface ConvertedImage {
  readonly root: Digest
  /** The new manifests and indexes. */
  readonly documents: ReadonlyMap<Digest, Uint8Array>
  /** Serves every blob of the converted image. */
  readonly content: BlobSource
}

/**
 * Rewrites the complete images of `tree`, replacing each layer with the result of `convertLayer`.
 */
export async function convertImage(
  content: Pick<ContentStore, 'sizeOf' | 'document' | 'read'>,
  tree: ImageTree,
  convertLayer: (layer: ImageLayer) => Promise<Descriptor>,
): Promise<ConvertedImage> {
  const documents = new Map<Digest, Uint8Array>()
  const add = (bytes: Uint8Array, mediaType: string): Descriptor => {
    const digest = sha256(bytes)
    documents.set(digest, bytes)
    return { mediaType, digest, size: bytes.length }
  }
  const manifests: Descriptor[] = []
  for (const image of tree.images.filter(({ isComplete }) => isComplete)) {
    const layers = await Promise.all(layersOf(image).map(convertLayer))
    const { digest, size } = image.manifest.config
    const types = isWasmArtifact(image.manifest) ? WASM_TYPES : MEDIA_TYPES
    const config = { mediaType: types.config, digest, size }
    const bytes = encodeManifest(config, layers)
    manifests.push({ ...add(bytes, MEDIA_TYPES.manifest), platform: toDescriptorPlatform(image) })
  }
  const [first] = manifests
  const root =
    first !== undefined && !tree.isIndex ? first : add(encodeIndex(manifests), MEDIA_TYPES.index)
  return { root: root.digest, documents, content: withDocuments(content, documents) }
}

/**
 * Returns the descriptor of the layer's original blob if that blob is stored. Otherwise returns the
 * descriptor of the uncompressed tar, which is always available.
 */
export function describeStoredLayer(
  content: BlobReader,
  { digest, size, mediaType, diffId }: ImageLayer,
): Descriptor {
  if (content.sizeOf(digest) !== undefined) return { mediaType, digest, size }
  return { mediaType: MEDIA_TYPES.layer, digest: diffId, size: content.sizeOf(diffId) ?? 0 }
}

function toDescriptorPlatform({ platform }: PlatformImage): NonNullable<Descriptor['platform']> {
  const { os, architecture, variant } = platform
  return { os, architecture, ...(variant && { variant }) }
}

function encodeIndex(manifests: readonly Descriptor[]): Uint8Array {
  const document = { schemaVersion: 2, mediaType: MEDIA_TYPES.index, manifests }
  return Buffer.from(JSON.stringify(document))
}

function withDocuments(
  content: BlobSource,
  documents: ReadonlyMap<Digest, Uint8Array>,
): BlobSource {
  return {
    sizeOf: (digest) => documents.get(digest)?.length ?? content.sizeOf(digest),
    async document(digest) {
      return documents.get(digest) ?? (await content.document(digest))
    },
    async *read(digest, offset = 0) {
      const document = documents.get(digest)
      if (document === undefined) yield* content.read(digest, offset)
      else yield document.subarray(offset)
    },
  }
}
