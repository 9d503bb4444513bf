/**
 * Implements `load`, which adds the images of an archive to this node.
 *
 * The steps are: stage and parse the whole archive, commit the blobs, unpack the layers, and
 * finally write the names. A bad archive therefore changes nothing visible, and the caller
 * garbage-collects any blobs that were already committed.
 */
import type { ReadWriteLock } from '../../base/read-write-lock.ts'
import type { DiskSpace } from '../../host/reclaimer.ts'
import { Archive } from './archive.ts'
import { readArchiveImages, readAttachments, signaturesPath } from './archive-images.ts'
import type { ArchiveImage } from './archive-images.ts'
import { digestHex, type Digest } from '../oci/digest.ts'
import { forEachConcurrently } from '../for-each-concurrently.ts'
import type { ImageLayer } from './image-conversion.ts'
import { documentsOf, layersOf, type ImageTree, type PlatformImage } from '../oci/image-tree.ts'
import { WASM_TYPES } from '../oci/oci-document.ts'
import type { ImageStorage, LocalImages } from '../storage/local-images.ts'
import { DEFAULT_TAG, familiarName } from '../oci/reference.ts'
import { abortError } from '../single-flight.ts'
import type { ImageSource, Tag, TagTarget } from '../storage/tag-table.ts'
import { verifyLayer, type LayerSource } from '../unpack/layer-unpacker.ts'

/** Maximum number of layers unpacked or fetched concurrently. Each needs a child process. */
const MAX_CONCURRENT_LAYERS = 2

/**
 * Returns the image that a name currently refers to, as far as this node can tell. It is called
 * once per name.
 */
type LatestResolver = (name: string) => Promise<TagTarget | undefined>

interface LoadResult {
  /** Output for the user, in Docker's wording. */
  readonly lines: readonly string[]
  /** Image digests by canonical name. */
  readonly named: ReadonlyMap<string, Digest>
  /** The digests of all images, named or not. */
  readonly digests: ReadonlySet<Digest>
}

export interface LoadOptions {
  readonly resolveLatest: LatestResolver
  /** Called with all names before they are assigned. Throws if they are not allowed. */
  readonly validateNames: (names: Iterable<string>) => void
  /** Called with each image's digest before its names are assigned. */
  readonly onUse: (digest: Digest) => void
  /** Unset for a user's own images. Names from a registry do not become local to the swarm. */
  readonly source?: ImageSource | undefined
  readonly signal?: AbortSignal
}

interface LoadComponents {
  readonly parts: ImageStorage
  readonly local: LocalImages
  readonly lock: ReadWriteLock
  readonly collector: {
    readonly diskSpace: DiskSpace
    retryIfFull<T>(work: () => Promise<T>, signal: AbortSignal): Promise<T>
  }
}

/**
 * Loads an archive. It is staged without the lock, so that old images can make way for it.
 * @throws INVALID_ARGUMENT, STORAGE_FULL, ABORTED …
 */
export async function loadArchive(
  { parts, local, lock, collector }: LoadComponents,
  tar: AsyncIterable<Uint8Array>,
  options: LoadOptions & { readonly signal: AbortSignal },
): Promise<LoadResult> {
  const { signal } = options
  const reserve = parts.content.reserveWith(collector.diskSpace)
  const archive = await Archive.stage(parts.content, tar, { signal, reserve })
  const commit = async (): Promise<LoadResult> => {
    const images = await readArchiveImages(archive)
    const notes = await commitSignatures(parts, archive, images)
    const result = await commitImages(parts, local, { archive, images }, options)
    return { ...result, lines: [...notes, ...result.lines] }
  }
  try {
    return await collector.retryIfFull(() => lock.shared(commit), signal)
  } finally {
    await archive.discard()
  }
}

/** Stores the signatures of the archive's images, and returns the lines to print. */
async function commitSignatures(
  { signatures }: ImageStorage,
  archive: Archive,
  images: readonly ArchiveImage[],
): Promise<readonly string[]> {
  const documents = new Set(images.flatMap(({ tree }) => documentsOf(tree)))
  const attachments = await readAttachments(archive)
  const hasFiles = documents.values().some((digest) => archive.file(signaturesPath(digest)))
  if (attachments.length === 0 && !hasFiles) return []
  const { loadSignatures } = await import('../signatures/archive-signatures.ts')
  return await loadSignatures(signatures, archive, { documents, attachments })
}

/** Adds the images of a staged archive to this node and assigns their names. */
export async function commitImages(
  storage: ImageStorage,
  local: LocalImages,
  { archive, images }: { readonly archive: Archive; readonly images: readonly ArchiveImage[] },
  options: LoadOptions,
): Promise<LoadResult> {
  const known = await verifiedLayerPairs(storage, local)
  for (const { tree } of images) await commitTree(storage, { archive, known }, tree, options.signal)
  local.clearCache()
  for (const { tree } of images) options.onUse(tree.digest)
  return await nameImages(storage, local, images, options)
}

/** Commits the complete images of a tree, for every platform. */
async function commitTree(
  storage: ImageStorage,
  { archive, known }: LoadContext,
  tree: ImageTree,
  signal: AbortSignal | undefined,
): Promise<void> {
  for (const index of tree.indexes) await archive.commit(index)
  for (const image of tree.images.filter(({ isComplete }) => isComplete)) {
    await archive.commit(image.digest)
    await archive.commit(image.manifest.config.digest)
    const layersByPair = new Map(layersOf(image).map((layer) => [pairKey(layer), layer]))
    await forEachConcurrently([...layersByPair.values()], MAX_CONCURRENT_LAYERS, (layer) =>
      commitLayer(storage, { archive, known }, { layer, signal }),
    )
    for (const pair of layersByPair.keys()) known.add(pair)
    if (!storage.signatures.has(tree.digest)) continue
    // A signed image needs its original blobs even for the layers that were already unpacked.
    for (const { digest } of layersByPair.values()) await archive.commit(digest)
  }
}

/** The archive being loaded, and the blob/diff ID pairs that are already verified. */
interface LoadContext {
  readonly archive: Archive
  readonly known: Set<string>
}

async function commitLayer(
  storage: ImageStorage,
  { archive, known }: LoadContext,
  { layer, signal }: { readonly layer: ImageLayer; readonly signal: AbortSignal | undefined },
): Promise<void> {
  const { content, layers } = storage
  const { digest, diffId } = layer
  if (signal?.aborted === true) throw abortError(`layer ${diffId}`, signal)
  await layers.verify(diffId, signal)
  if (!layers.has(diffId)) {
    if (!(await archive.commit(digest))) await archive.commit(diffId)
    await layers.ensure(layerSource(storage, layer), signal)
    return
  }
  const blob = archive.blob(digest)
  if (blob === undefined || known.has(pairKey(layer))) return
  await verifyLayer({ digest, diffId, read: () => blob.read() })
  if (!content.has(diffId)) await archive.commit(digest)
}

/** Returns the blob/diff ID pairs of the images on this node. */
async function verifiedLayerPairs(
  { tags }: ImageStorage,
  local: LocalImages,
): Promise<Set<string>> {
  const known = new Set<string>()
  for (const root of tags.images()) {
    for (const image of (await local.maybeTree(root))?.images ?? []) {
      for (const layer of layersOf(image)) known.add(pairKey(layer))
    }
  }
  return known
}

function pairKey({ digest, diffId }: ImageLayer): string {
  return `${digest} ${diffId}`
}

/** Unpacks all layers of an image whose blobs are stored, calling `onUnpacked` for each blob. */
export async function unpackImage(
  storage: ImageStorage,
  image: PlatformImage,
  options: {
    readonly signal?: AbortSignal | undefined
    readonly onUnpacked?: (layer: Digest) => void
  } = {},
): Promise<void> {
  await forEachConcurrently(layersOf(image), MAX_CONCURRENT_LAYERS, async (layer) => {
    const source = layerSource(storage, layer)
    // A layer with a damaged index is used as it is until there is something to replace it with.
    const canRun = storage.layers.unpackedTarSize(layer.diffId) !== undefined
    if (!canRun || storage.content.has(source.digest))
      await storage.layers.ensure(source, options.signal)
    options.onUnpacked?.(layer.digest)
  })
}

/**
 * Returns a source that reads a layer from its original blob if that blob is stored, and from its
 * uncompressed tar otherwise.
 */
export function layerSource(
  { content }: ImageStorage,
  { digest, diffId, mediaType, size }: ImageLayer,
): LayerSource {
  const blobDigest = content.has(digest) ? digest : diffId
  const module = mediaType === WASM_TYPES.layer ? { moduleBytes: size } : {}
  return { digest: blobDigest, diffId, read: () => content.read(blobDigest), ...module }
}

/** Registers images whose content is stored, and assigns their names. */
export async function nameImages(
  storage: ImageStorage,
  local: LocalImages,
  images: readonly ArchiveImage[],
  { resolveLatest, validateNames, source }: LoadOptions,
): Promise<LoadResult> {
  const names = new Map<string, Digest>()
  for (const { tree, tags } of images) for (const tag of tags) names.set(tag, tree.digest)
  validateNames(names.keys())
  const latest = new Map<string, TagTarget | undefined>()
  for (const name of names.keys()) latest.set(name, await resolveLatest(name))
  const lines: string[] = []
  for (const [name, digest] of names)
    lines.push(...(await renameMessages(storage, local, name, digest)))
  await storage.tags.write((table) => ({
    addImages: images.map(({ tree }) => tree.digest),
    addNameless: images.filter(({ tags }) => tags.length === 0).map(({ tree }) => tree.digest),
    setSources: new Map(
      images.map(({ tree: { digest } }) => [
        digest,
        table.isUserImage(digest) ? undefined : source,
      ]),
    ),
    addLocal: source === 'registry' ? [] : [...names.keys()],
    setTags: new Map(
      [...names].map(([name, digest]): [string, Tag] => {
        const known = [latest.get(name), table.tags().get(name)]
        return [name, { digest, generation: nextGeneration(digest, known), isLearned: false }]
      }),
    ),
  }))
  for (const image of images) lines.push(...loadedMessages(local, image))
  return { lines, named: names, digests: new Set(images.map(({ tree }) => tree.digest)) }
}

/**
 * Returns the generation to record for a name: the highest known generation if the name already
 * refers to this image, and the next one otherwise.
 */
function nextGeneration(digest: Digest, known: readonly (TagTarget | undefined)[]): number {
  const targets = known.filter((target) => target !== undefined)
  const highest = Math.max(0, ...targets.map((target) => target.generation))
  const latest = targets.filter((target) => target.generation === highest)
  const isSame = latest.length > 0 && latest.every((target) => target.digest === digest)
  return isSame ? highest : highest + 1
}

/** Returns Docker's message for a name that moves from another image. */
async function renameMessages(
  storage: ImageStorage,
  local: LocalImages,
  name: string,
  digest: Digest,
): Promise<string[]> {
  const old = storage.tags.tags().get(name)
  if (old === undefined || old.digest === digest || old.isLearned) return []
  const id = (await local.summary(old.digest))?.id ?? old.digest
  const shortName = familiarName(name)
  return [
    `The image ${shortName} already exists, renaming the old one with ID ${id} to empty string`,
  ]
}

function loadedMessages(local: LocalImages, { tree, tags, bareTag }: ArchiveImage): string[] {
  if (tags.length > 0) return tags.map((tag) => `Loaded image: ${familiarName(tag)}`)
  const id = local.primaryImage(tree)?.manifest.config.digest ?? tree.digest
  const loaded = `Loaded image ID: ${id}`
  if (bareTag === undefined || bareTag === DEFAULT_TAG) return [loaded]
  const advice = `image tag ${digestHex(id).slice(0, 12)} NAME:${bareTag}`
  return [
    `The archive specifies only the tag ${bareTag}; to name the image, run: ${advice}`,
    loaded,
  ]
}
