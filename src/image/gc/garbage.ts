/**
 * Mark-and-sweep garbage collection, starting from the tag table. It deletes content that no image
 * references, and layer blobs that can be reproduced from the unpacked files. The caller must
 * ensure that no content is added during a collection.
 */
import { SwarmError, ignoreCode } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Digest } from '../oci/digest.ts'
import { layersOf, type ImageTree } from '../oci/image-tree.ts'
import type { ImageStorage, LocalImages } from '../storage/local-images.ts'

/** The number of blobs and layers that a collection deleted. */
interface CollectionResult {
  readonly blobs: number
  readonly layers: number
  /** Total size of the deleted blobs, layers and partial downloads. */
  readonly sizeBytes: number
}

/** Partially downloaded layers (`chunks/transfer/layer-exchange.ts`). */
export interface PartialLayers {
  /** Deletes the partial layers that are no longer needed. */
  collect(shouldKeep: (diffId: Digest) => boolean): Promise<void>
}

interface CollectionOptions {
  readonly log: Logger
  /** Recently used images, which may be incomplete. */
  readonly recent: readonly Digest[]
  readonly partialLayers: PartialLayers | undefined
  /** Whether an image's layer blobs must be kept in addition to the unpacked files. */
  readonly needsBlobs: (image: Digest) => boolean
}

interface LiveSet {
  readonly blobs: Set<Digest>
  readonly layers: Set<Digest>
}

/**
 * Deletes the blobs and layers that are not referenced by any image on this node or in `recent`.
 * @throws any error from reading an image, in which case nothing is deleted
 */
export async function collectGarbage(
  storage: ImageStorage,
  local: LocalImages,
  options: CollectionOptions,
): Promise<CollectionResult> {
  const live = { blobs: new Set<Digest>(), layers: new Set<Digest>() }
  const isBlobNeeded = (root: Digest, diffId: Digest): boolean =>
    !storage.layers.isIndexed(diffId) || options.needsBlobs(root)
  for (const root of storage.tags.images()) {
    // Any layer may belong to this image, and a container may be running on it.
    if (await local.hasDamagedDocuments(root)) {
      const advice = `load or pull it again, or run: skein image rm ${root}`
      throw new SwarmError('STORAGE_CORRUPT', `an image is damaged; ${advice}`)
    }
    mark(live, await local.tree(root), isBlobNeeded)
  }
  for (const root of options.recent) {
    const tree = storage.content.has(root) ? await tryReadTree(local, root) : undefined
    if (tree !== undefined) mark(live, tree, isBlobNeeded)
  }
  const blobs = storage.content.digests().filter((digest) => !live.blobs.has(digest))
  const layers = storage.layers.diffIds().filter((diffId) => !live.layers.has(diffId))
  const sizes = [
    ...blobs.map((digest) => storage.content.sizeOf(digest) ?? 0),
    ...layers.map((diffId) => storage.layers.sizeOf(diffId) ?? 0),
  ]
  const partialBytes = await storage.content.collectDownloads((digest) => live.blobs.has(digest))
  const sizeBytes = sizes.reduce((sum, size) => sum + size, partialBytes)
  for (const digest of blobs) await storage.content.delete(digest)
  await storage.content.collectDamaged()
  for (const diffId of layers) await storage.layers.delete(diffId)
  await storage.signatures.collect(
    (digest) => live.blobs.has(digest) || options.recent.includes(digest),
  )
  await options.partialLayers?.collect((diffId) => live.layers.has(diffId))
  const collected = { blobs: blobs.length, layers: layers.length, sizeBytes }
  if (blobs.length + layers.length > 0) options.log.info(collected, 'image garbage collected')
  return collected
}

function mark(
  { blobs, layers }: LiveSet,
  tree: ImageTree,
  isBlobNeeded: (root: Digest, diffId: Digest) => boolean,
): void {
  for (const index of tree.indexes) blobs.add(index)
  for (const image of tree.images) {
    blobs.add(image.digest)
    blobs.add(image.manifest.config.digest)
    for (const { digest, diffId } of layersOf(image)) {
      layers.add(diffId)
      if (isBlobNeeded(tree.digest, diffId)) blobs.add(digest).add(diffId)
    }
  }
  // Keep manifests whose config has not arrived yet.
  for (const { digest } of tree.absent) blobs.add(digest)
}

/**
 * Reads an image's tree. Returns undefined if the digest is not that of an image, which can happen
 * because clients may request any digest.
 */
async function tryReadTree(local: LocalImages, digest: Digest): Promise<ImageTree | undefined> {
  return await local.tree(digest).catch(ignoreCode())
}
