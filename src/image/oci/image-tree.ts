/**
 * Walks everything that a digest references: nested indexes, manifests, configs and layers. The
 * loader runs the walk over an archive; listings, garbage collection and peer transfers run it over
 * the store.
 *
 * Invariants: an image is *complete* when its manifest, config and all layers are present. A layer
 * may be present either as the blob that the manifest lists or as an uncompressed tar. Index
 * entries whose content is missing stay in the tree as incomplete.
 */
import { assert } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Digest } from './digest.ts'
import {
  decodeConfig,
  decodeImageDocument,
  isWasmArtifact,
  mayReferenceImage,
  invalid,
} from './oci-document.ts'
import type { ConfigDocument, Descriptor, ManifestDocument } from './oci-document.ts'
import {
  choosePlatform,
  isImagePlatform,
  normalisePlatform,
  formatPlatform,
  targetPlatform,
  type Platform,
} from './platform.ts'

/** The source of blobs for a walk. */
export interface BlobReader {
  /** Returns the size in bytes, or undefined if the blob is missing. */
  sizeOf(digest: Digest): number | undefined
  /** Reads and verifies a small blob. */
  document(digest: Digest): Promise<Uint8Array>
}

/** A single-platform image whose manifest and config are known. */
export interface PlatformImage {
  readonly digest: Digest
  readonly platform: Platform
  readonly manifest: ManifestDocument
  readonly config: ConfigDocument
  /** Whether all layers are present. */
  readonly isComplete: boolean
}

/** Everything that one digest references. */
export interface ImageTree {
  readonly digest: Digest
  readonly isIndex: boolean
  /** Digests of the indexes, including the root if it is one. */
  readonly indexes: readonly Digest[]
  readonly images: readonly PlatformImage[]
  /** Manifests that are referenced but missing. */
  readonly absent: readonly Descriptor[]
}

/** Maximum nesting depth of indexes. */
const MAX_DEPTH = 4
/** @limit images Manifests of an image. */
const MAX_MANIFESTS = 256

interface Walk {
  readonly reader: BlobReader
  readonly indexes: Set<Digest>
  readonly images: Map<Digest, PlatformImage>
  readonly absent: Map<Digest, Descriptor>
}

/**
 * Reads the tree below `digest`. @throws NOT_FOUND (the root), INVALID_ARGUMENT, STORAGE_CORRUPT
 */
export async function readImageTree(reader: BlobReader, digest: Digest): Promise<ImageTree> {
  const walk: Walk = { reader, indexes: new Set(), images: new Map(), absent: new Map() }
  await visit(walk, { digest }, 0)
  return {
    digest,
    isIndex: walk.indexes.has(digest),
    indexes: [...walk.indexes],
    images: [...walk.images.values()],
    absent: [...walk.absent.values()],
  }
}

/** Returns an empty placeholder for an image with damaged documents, so that it can be removed. */
export function unreadableTree(digest: Digest): ImageTree {
  return { digest, isIndex: false, indexes: [], images: [], absent: [] }
}

/** Returns the complete image of `tree` that suits `host`, if there is one. */
export function imageForHost(tree: ImageTree, host: Platform): PlatformImage | undefined {
  const complete = tree.images.filter(({ isComplete }) => isComplete)
  return selectImage(tree, host, complete)
}

/**
 * Returns the image of `tree` for `host`, whether or not its layers are present. A manifest without
 * an index is accepted on any platform.
 */
export function selectImage(
  tree: ImageTree,
  host: Platform,
  candidates = tree.images,
): PlatformImage | undefined {
  if (!tree.isIndex) return candidates[0]
  const offered = [...tree.images, ...tree.absent].flatMap(({ platform }) => platform ?? [])
  return choosePlatform(candidates, targetPlatform(offered, host))
}

/** The digests of a tree's indexes and manifests, any of which may be signed. */
export function documentsOf({ indexes, images }: ImageTree): readonly Digest[] {
  return [...indexes, ...images.map(({ digest }) => digest)]
}

/** All blobs of one image: manifest, config, layers. */
export function blobsOf(image: PlatformImage): readonly Digest[] {
  return [image.digest, image.manifest.config.digest, ...image.manifest.layers.map((l) => l.digest)]
}

/** The layers of an image, lowest first. */
export function layersOf({
  manifest,
  config,
}: Pick<PlatformImage, 'manifest' | 'config'>): (Descriptor & { readonly diffId: Digest })[] {
  return manifest.layers.map((layer, index) => {
    const diffId = config.rootfs.diff_ids[index]
    assert(diffId !== undefined, 'the config has a diff_id for every layer')
    return { ...layer, diffId }
  })
}

/** The error for an index without a manifest for this host. */
export function noMatchingPlatform(subject: string, host: Platform): SwarmError {
  return new SwarmError(
    'NOT_FOUND',
    `${subject}: no matching manifest for ${formatPlatform(host)} in the manifest list entries`,
  )
}

async function visit(
  walk: Walk,
  entry: { readonly digest: Digest; readonly platform?: Descriptor['platform'] },
  depth: number,
): Promise<void> {
  const subject = `manifest ${entry.digest}`
  if (depth > MAX_DEPTH) throw invalid(subject, `indexes are nested deeper than ${MAX_DEPTH}`)
  const document = decodeImageDocument(await walk.reader.document(entry.digest), subject)
  if (document.type === 'manifest') {
    await visitManifest(walk, entry, document.manifest)
    return
  }
  walk.indexes.add(entry.digest)
  for (const child of document.index.manifests) {
    if (!mayReferenceImage(child)) continue
    if (child.platform && !isImagePlatform(child.platform)) continue
    const manifestCount = walk.images.size + walk.absent.size + walk.indexes.size
    if (manifestCount > MAX_MANIFESTS)
      throw invalid(subject, `more than ${MAX_MANIFESTS} manifests`)
    if (walk.reader.sizeOf(child.digest) === undefined) walk.absent.set(child.digest, child)
    else if (!walk.indexes.has(child.digest)) await visit(walk, child, depth + 1)
  }
}

async function visitManifest(
  walk: Walk,
  entry: { readonly digest: Digest; readonly platform?: Descriptor['platform'] },
  manifest: ManifestDocument,
): Promise<void> {
  const { digest } = entry
  const subject = `manifest ${digest}`
  const configSize = walk.reader.sizeOf(manifest.config.digest)
  if (configSize === undefined) {
    walk.absent.set(digest, {
      mediaType: manifest.mediaType ?? '',
      digest,
      size: walk.reader.sizeOf(digest) ?? 0,
      platform: entry.platform,
    })
    return
  }
  if (configSize !== manifest.config.size) throw invalid(subject, 'config has the wrong size')
  const bytes = await walk.reader.document(manifest.config.digest)
  const config = decodeConfig(bytes, `config ${manifest.config.digest}`)
  checkLayers(walk.reader, manifest, config, subject)
  const platform = entry.platform ?? config
  walk.images.set(digest, {
    digest,
    platform: normalisePlatform(platform),
    manifest,
    config,
    isComplete: layersOf({ manifest, config }).every(
      ({ digest: blob, diffId }) =>
        (walk.reader.sizeOf(blob) ?? walk.reader.sizeOf(diffId)) !== undefined,
    ),
  })
}

function checkLayers(
  reader: BlobReader,
  manifest: ManifestDocument,
  config: ConfigDocument,
  subject: string,
): void {
  if (config.os === '') throw invalid(subject, 'config does not name an operating system')
  if (config.rootfs.diff_ids.length !== manifest.layers.length) {
    throw invalid(subject, 'manifest and config have different numbers of layers')
  }
  if (isWasmArtifact(manifest) && config.rootfs.diff_ids[0] !== manifest.layers[0]?.digest) {
    throw invalid(subject, 'manifest and config name different modules')
  }
  for (const layer of manifest.layers) {
    const size = reader.sizeOf(layer.digest)
    if (size !== undefined && size !== layer.size) {
      throw invalid(subject, `layer ${layer.digest} has the wrong size`)
    }
  }
}

/** Returns the paths that the images declare as volumes, or undefined if there is no image. */
export function declaredVolumes(
  images: readonly Pick<PlatformImage, 'config'>[],
): string[] | undefined {
  const paths = images.flatMap(({ config }) => Object.keys(config.config?.Volumes ?? {}))
  return images.length === 0 ? undefined : [...new Set(paths)]
}
