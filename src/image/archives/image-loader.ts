/**
 * `load`: an archive becomes images of this node.
 *
 * Order: stage and parse everything, commit blobs, unpack layers, and write names last. So a bad
 * archive changes nothing visible; what was already committed is collected by the caller.
 */
import { Archive } from './archive.ts'
import { readArchiveImages } from './archive-images.ts'
import type { ArchiveImage } from './archive-images.ts'
import { digestHex } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { eachOf } from '../each-of.ts'
import type { ImageLayer } from './image-form.ts'
import { layersOf } from '../oci/image-tree.ts'
import type { ImageTree, PlatformImage } from '../oci/image-tree.ts'
import type { ImageParts, LocalImages } from '../storage/local-images.ts'
import { DEFAULT_TAG, familiar } from '../oci/reference.ts'
import { withdrawn } from '../single-flight.ts'
import type { Tag, Target } from '../storage/tag-table.ts'
import { verifyLayer } from '../unpack/layer-unpacker.ts'
import type { LayerSource } from '../unpack/layer-unpacker.ts'

/** Layers unpacked or fetched at once; each costs a process. */
const LAYERS_AT_ONCE = 2

/** What a name has meant so far, as far as this node can find out; asked once per name. */
type LatestOf = (name: string) => Promise<Target | undefined>

/** What came of a load. */
interface Loaded {
  /** For the user, in Docker's words. */
  readonly lines: readonly string[]
  /** By their names in full. */
  readonly named: ReadonlyMap<string, Digest>
}

/** Inputs of a load. */
export interface LoadOptions {
  readonly latestOf: LatestOf
  /** Called with all names before they are given. @throws what forbids it */
  readonly assertNames: (names: Iterable<string>) => void
  /** Called with each image before it gets its names. */
  readonly onUse: (digest: Digest) => void
  readonly signal?: AbortSignal
}

/** Loads an archive. @throws INVALID_ARGUMENT, STORAGE_FULL, ABORTED … */
export async function loadArchive(
  parts: ImageParts,
  local: LocalImages,
  tar: AsyncIterable<Uint8Array>,
  options: LoadOptions,
): Promise<Loaded> {
  const archive = await Archive.stage(parts.content, tar, options.signal)
  try {
    const images = await readArchiveImages(archive)
    return await bringInImages(parts, local, { archive, images }, options)
  } finally {
    await archive.discard()
  }
}

/** Makes the images of an archive images of this node, with their names. */
export async function bringInImages(
  parts: ImageParts,
  local: LocalImages,
  { archive, images }: { readonly archive: Archive; readonly images: readonly ArchiveImage[] },
  options: LoadOptions,
): Promise<Loaded> {
  const known = await knownLayers(parts, local)
  for (const { tree } of images) await bringIn(parts, { archive, known }, tree, options.signal)
  local.forget()
  for (const { tree } of images) options.onUse(tree.digest)
  return await nameImages(parts, local, images, options)
}

/** Takes over the images of a tree that are complete, for whatever platform. */
async function bringIn(
  parts: ImageParts,
  { archive, known }: Arriving,
  tree: ImageTree,
  signal: AbortSignal | undefined,
): Promise<void> {
  for (const index of tree.indexes) await archive.commit(index)
  for (const image of tree.images.filter(({ isComplete }) => isComplete)) {
    await archive.commit(image.digest)
    await archive.commit(image.manifest.config.digest)
    const fresh = new Map(layersOf(image).map((layer) => [pairOf(layer), layer]))
    await eachOf([...fresh.values()], LAYERS_AT_ONCE, (layer) =>
      bringInLayer(parts, { archive, known }, { layer, signal }),
    )
    for (const pair of fresh.keys()) known.add(pair)
  }
}

/** What an archive brings, and layers of which it is known already what their blobs hold. */
interface Arriving {
  readonly archive: Archive
  readonly known: Set<string>
}

async function bringInLayer(
  parts: ImageParts,
  { archive, known }: Arriving,
  { layer, signal }: { readonly layer: ImageLayer; readonly signal: AbortSignal | undefined },
): Promise<void> {
  const { content, layers } = parts
  const { digest, diffId } = layer
  if (signal?.aborted === true) throw withdrawn(`layer ${diffId}`, signal)
  if (!layers.has(diffId)) {
    if (!(await archive.commit(digest))) await archive.commit(diffId)
    await layers.ensure(layerSource(parts, layer), signal)
    return
  }
  const blob = archive.blob(digest)
  if (blob === undefined || known.has(pairOf(layer))) return
  await verifyLayer({ digest, diffId, read: () => blob.read() })
  if (!content.has(diffId)) await archive.commit(digest)
}

/** Blobs with the layers that they hold, as the images of this node say. */
async function knownLayers({ tags }: ImageParts, local: LocalImages): Promise<Set<string>> {
  const known = new Set<string>()
  for (const root of tags.images()) {
    for (const image of (await local.maybeTree(root))?.images ?? []) {
      for (const layer of layersOf(image)) known.add(pairOf(layer))
    }
  }
  return known
}

function pairOf({ digest, diffId }: ImageLayer): string {
  return `${digest} ${diffId}`
}

/** Unpacks all layers of an image whose blobs are here; `onUnpacked` hears of each blob. */
export async function unpackImage(
  parts: ImageParts,
  image: PlatformImage,
  options: {
    readonly signal?: AbortSignal | undefined
    readonly onUnpacked?: (layer: Digest) => void
  } = {},
): Promise<void> {
  await eachOf(layersOf(image), LAYERS_AT_ONCE, async (layer) => {
    await parts.layers.ensure(layerSource(parts, layer), options.signal)
    options.onUnpacked?.(layer.digest)
  })
}

/** Reads a layer from whichever of its blobs is here. */
export function layerSource({ content }: ImageParts, { digest, diffId }: ImageLayer): LayerSource {
  const form = content.has(digest) ? digest : diffId
  return { digest: form, diffId, read: () => content.read(form) }
}

/** Registers images whose content is here, and gives them their names. */
export async function nameImages(
  parts: ImageParts,
  local: LocalImages,
  images: readonly ArchiveImage[],
  { latestOf, assertNames }: LoadOptions,
): Promise<Loaded> {
  const names = new Map<string, Digest>()
  for (const { tree, tags } of images) for (const tag of tags) names.set(tag, tree.digest)
  assertNames(names.keys())
  const latest = new Map<string, Target | undefined>()
  for (const name of names.keys()) latest.set(name, await latestOf(name))
  const lines: string[] = []
  for (const [name, digest] of names)
    lines.push(...(await renamingLines(parts, local, name, digest)))
  await parts.tags.write((table) => ({
    addImages: images.map(({ tree }) => tree.digest),
    addNameless: images.filter(({ tags }) => tags.length === 0).map(({ tree }) => tree.digest),
    setTags: new Map(
      [...names].map(([name, digest]): [string, Tag] => {
        const known = [latest.get(name), table.tags().get(name)]
        return [name, { digest, generation: generationOf(digest, known), isLearned: false }]
      }),
    ),
  }))
  for (const image of images) lines.push(...loadedLines(local, image))
  return { lines, named: names }
}

/** The next one, unless the name's latest image is this one already. */
function generationOf(digest: Digest, known: readonly (Target | undefined)[]): number {
  const all = known.filter((one) => one !== undefined)
  const highest = Math.max(0, ...all.map((one) => one.generation))
  const latest = all.filter((one) => one.generation === highest)
  const isSame = latest.length > 0 && latest.every((one) => one.digest === digest)
  return isSame ? highest : highest + 1
}

/** Docker's words when a name moves from another image. */
async function renamingLines(
  parts: ImageParts,
  local: LocalImages,
  name: string,
  digest: Digest,
): Promise<string[]> {
  const old = parts.tags.tags().get(name)
  if (old === undefined || old.digest === digest || old.isLearned) return []
  const id = (await local.summary(old.digest))?.id ?? old.digest
  const shown = familiar(name)
  return [`The image ${shown} already exists, renaming the old one with ID ${id} to empty string`]
}

function loadedLines(local: LocalImages, { tree, tags, bareTag }: ArchiveImage): string[] {
  if (tags.length > 0) return tags.map((tag) => `Loaded image: ${familiar(tag)}`)
  const id = local.shown(tree)?.manifest.config.digest ?? tree.digest
  const loaded = `Loaded image ID: ${id}`
  if (bareTag === undefined || bareTag === DEFAULT_TAG) return [loaded]
  const advice = `image tag ${digestHex(id).slice(0, 12)} NAME:${bareTag}`
  return [`The archive names only the tag ${bareTag}; to give the image a name: ${advice}`, loaded]
}
