/**
 * An image whose layers go out in other blobs than its manifest names: compressed ones are not kept
 * (`layer-store.ts`). Config and content stay the same, so its id does; manifests and indexes are
 * written anew, so its digest changes.
 */
import type { ContentStore } from '../storage/content-store.ts'
import { sha256 } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { layersOf } from '../oci/image-tree.ts'
import type { BlobReader, ImageTree, PlatformImage } from '../oci/image-tree.ts'
import { MEDIA_TYPES, encodeManifest } from '../oci/oci-document.ts'
import type { Descriptor } from '../oci/oci-document.ts'

/** Blobs that can be read, wherever they are. */
export interface BlobSource extends BlobReader {
  read(digest: Digest, offset?: number): AsyncIterable<Uint8Array>
}

/** The layer of an image, by its blob and by its plain tar. */
export type ImageLayer = ReturnType<typeof layersOf>[number]

/** Whether all layers of a tree's complete images are here as their manifests name them. */
export function isAsWritten(content: BlobReader, { images }: ImageTree): boolean {
  return images
    .filter(({ isComplete }) => isComplete)
    .every(({ manifest }) =>
      manifest.layers.every((one) => content.sizeOf(one.digest) !== undefined),
    )
}

/** An image in another form. */
interface Reformed {
  readonly root: Digest
  /** The new manifests and indexes. */
  readonly documents: ReadonlyMap<Digest, Uint8Array>
  /** All its blobs. */
  readonly content: BlobSource
}

/** The complete images of `tree` with layers as `formOf` says. */
export async function reformed(
  content: Pick<ContentStore, 'sizeOf' | 'document' | 'read'>,
  tree: ImageTree,
  formOf: (layer: ImageLayer) => Promise<Descriptor>,
): Promise<Reformed> {
  const documents = new Map<Digest, Uint8Array>()
  const add = (bytes: Uint8Array, mediaType: string): Descriptor => {
    const digest = sha256(bytes)
    documents.set(digest, bytes)
    return { mediaType, digest, size: bytes.length }
  }
  const manifests: Descriptor[] = []
  for (const image of tree.images.filter(({ isComplete }) => isComplete)) {
    const layers = await Promise.all(layersOf(image).map(formOf))
    const { digest, size } = image.manifest.config
    const config = { mediaType: MEDIA_TYPES.config, digest, size }
    const bytes = encodeManifest(config, layers)
    manifests.push({ ...add(bytes, MEDIA_TYPES.manifest), platform: platformOf(image) })
  }
  const [first] = manifests
  const root =
    first !== undefined && !tree.isIndex ? first : add(encodeIndex(manifests), MEDIA_TYPES.index)
  return { root: root.digest, documents, content: withDocuments(content, documents) }
}

/** A layer as the plain tar that this node can always give. */
export function plainForm(
  content: BlobReader,
  { digest, size, mediaType, diffId }: ImageLayer,
): Descriptor {
  if (content.sizeOf(digest) !== undefined) return { mediaType, digest, size }
  return { mediaType: MEDIA_TYPES.layer, digest: diffId, size: content.sizeOf(diffId) ?? 0 }
}

function platformOf({ platform }: PlatformImage): NonNullable<Descriptor['platform']> {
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
