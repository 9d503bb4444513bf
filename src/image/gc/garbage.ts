/**
 * Garbage collection: deletes what no image of this node reaches, and blobs of layers that can be
 * had from their files again. Mark and sweep from the tag table; the caller makes sure that nothing
 * is being brought in meanwhile (`CollectionLock`).
 */
import { isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Digest } from '../oci/digest.ts'
import { layersOf } from '../oci/image-tree.ts'
import type { ImageTree } from '../oci/image-tree.ts'
import type { ImageParts, LocalImages } from '../storage/local-images.ts'

/** What a collection deleted. */
interface Collected {
  readonly blobs: number
  readonly layers: number
  /** Bytes of both. */
  readonly sizeBytes: number
}

/** Layers of which a part has come (`chunks/transfer/layer-exchange.ts`). */
export interface ArrivingLayers {
  /** Deletes all but those that `isWanted` names. */
  collect(isWanted: (diffId: Digest) => boolean): Promise<void>
}

/** How a collection is done. */
interface CollectionOptions {
  readonly log: Logger
  /** Images of which only some parts may be here. */
  readonly recent: readonly Digest[]
  readonly arriving: ArrivingLayers | undefined
  /** Whether the layers of an image must stay as blobs, too. */
  readonly needsBlobs: (image: Digest) => boolean
}

interface Live {
  readonly blobs: Set<Digest>
  readonly layers: Set<Digest>
}

/**
 * Deletes blobs and layers that nothing references, neither an image of this node nor one of
 * `recent`, of which only some may be here.
 * @throws what reading an image throws: when one image cannot be read, nothing is deleted
 */
export async function collectGarbage(
  parts: ImageParts,
  local: LocalImages,
  options: CollectionOptions,
): Promise<Collected> {
  const live = { blobs: new Set<Digest>(), layers: new Set<Digest>() }
  const isNeeded = (root: Digest, diffId: Digest): boolean =>
    !parts.layers.isWhole(diffId) || options.needsBlobs(root)
  for (const root of parts.tags.images()) mark(live, await local.tree(root), isNeeded)
  for (const root of options.recent) {
    const tree = parts.content.has(root) ? await maybeImage(local, root) : undefined
    if (tree !== undefined) mark(live, tree, isNeeded)
  }
  const blobs = parts.content.digests().filter((digest) => !live.blobs.has(digest))
  const layers = parts.layers.diffIds().filter((diffId) => !live.layers.has(diffId))
  const sizes = [
    ...blobs.map((digest) => parts.content.sizeOf(digest) ?? 0),
    ...layers.map((diffId) => parts.layers.sizeOf(diffId) ?? 0),
  ]
  const sizeBytes = sizes.reduce((sum, size) => sum + size, 0)
  for (const digest of blobs) await parts.content.delete(digest)
  for (const diffId of layers) await parts.layers.delete(diffId)
  await options.arriving?.collect((diffId) => live.layers.has(diffId))
  const collected = { blobs: blobs.length, layers: layers.length, sizeBytes }
  if (blobs.length + layers.length > 0) options.log.info(collected, 'image garbage collected')
  return collected
}

function mark(
  { blobs, layers }: Live,
  tree: ImageTree,
  isNeeded: (root: Digest, diffId: Digest) => boolean,
): void {
  for (const index of tree.indexes) blobs.add(index)
  for (const image of tree.images) {
    blobs.add(image.digest)
    blobs.add(image.manifest.config.digest)
    for (const { digest, diffId } of layersOf(image)) {
      layers.add(diffId)
      if (isNeeded(tree.digest, diffId)) blobs.add(digest).add(diffId)
    }
  }
  // A manifest whose config is not here yet.
  for (const { digest } of tree.absent) blobs.add(digest)
}

/** Undefined when the digest does not belong to an image: clients may ask for anything. */
async function maybeImage(local: LocalImages, digest: Digest): Promise<ImageTree | undefined> {
  try {
    return await local.tree(digest)
  } catch (error) {
    if (isSwarmError(error)) return undefined
    throw error
  }
}
