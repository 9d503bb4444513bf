/** Works out where each chunk of a pack will come from, without changing anything. */
import { preconditionError, type SwarmError } from '../../base/errors.ts'
import { parseNewName, type CommandComponents } from '../image-commands.ts'
import { ChunkSet } from '../chunks/chunk-set.ts'
import { CHUNK_DIGEST_BYTES, tarSizeBytes, uniqueChunkBytes } from '../chunks/layer-index.ts'
import type { LayerIndex } from '../chunks/layer-index.ts'
import { findChunks } from '../chunks/local-chunks.ts'
import { isSameSignature, signaturesOf } from '../oci/cosign-signature.ts'
import { digestHex, sha256, type Digest } from '../oci/digest.ts'
import { layersOf, readImageTree, type BlobReader, type ImageTree } from '../oci/image-tree.ts'
import { MAX_DOCUMENT_BYTES } from '../storage/staged-blob.ts'
import type { DiskReserve } from '../storage/disk-reserve.ts'
import { fromBase64, indexOf, invalidPack } from './catalogue.ts'
import type { Catalogue, Entry, Identity, PackedImage } from './catalogue.ts'
import type { EntryReceiver } from './entry-receiver.ts'
import { NO_LAYERS, dictionariesOf, streamKey } from './pack-builder.ts'
import type { ImportOptions } from './interfaces.ts'

export interface PlanComponents extends CommandComponents {
  readonly reserve: DiskReserve
  readonly receiver: EntryReceiver
  /** Whether a reachable node has the whole layer or blob. */
  readonly isOnPeer: (digest: Digest, signal: AbortSignal) => Promise<boolean>
}

interface PlannedImage extends PackedImage {
  /** The tree as it will be after the import. */
  readonly tree: ImageTree
  readonly isCurrent: boolean
}

export interface ImportPlan {
  readonly images: readonly PlannedImage[]
  readonly documents: ReadonlyMap<Digest, Uint8Array>
  /** The content to fetch from peers first. */
  readonly fetches: ReadonlyMap<Digest, Identity>
  /** The entries to build from the pack, with the chunks that must be sent for each. */
  readonly wanted: ReadonlyMap<Entry, ChunkSet>
  readonly sizeBytes: number
}

/** @throws FAILED_PRECONDITION, STORAGE_FULL, INVALID_ARGUMENT, RESOURCE_EXHAUSTED */
export async function planImport(
  components: PlanComponents,
  catalogue: Catalogue,
  options: ImportOptions,
): Promise<ImportPlan> {
  const documents = new Map(catalogue.documents.map(fromBase64).map((raw) => [sha256(raw), raw]))
  const reader = futureStore(components, catalogue, documents)
  const images: PlannedImage[] = []
  for (const image of catalogue.images) {
    const tree = await readImageTree(reader, image.digest)
    const isValidName = image.name === undefined || parseNewName(image.name) === image.name
    if (!hasManifests(tree, image) || !isValidName) {
      throw invalidPack(`image "${image.reference}" is incomplete`)
    }
    images.push({ ...image, tree, isCurrent: await isCurrent(components, image, catalogue) })
  }
  const names = images.flatMap(({ name }) => name ?? [])
  components.naming().validateNames(names)
  await options.admitNames?.(names)
  const planner = new ContentPlanner(components, images, options)
  for (const summary of catalogue.unchanged) await planner.addUnchanged(summary)
  for (const entry of catalogue.entries) await planner.addEntry(entry)
  const { fetches, wanted, sizeBytes } = planner
  if (sizeBytes > 0) await components.reserve.assertFits(sizeBytes)
  return { images, documents, fetches, wanted, sizeBytes }
}

export function hasManifests(tree: ImageTree | undefined, { manifests }: PackedImage): boolean {
  const complete = tree?.images.filter(({ isComplete }) => isComplete) ?? []
  return manifests.every((manifest) => complete.some(({ digest }) => digest === manifest))
}

/** Returns a view of the store with the pack's content added. */
function futureStore(
  { parts: { content } }: PlanComponents,
  { unchanged, entries }: Catalogue,
  documents: ReadonlyMap<Digest, Uint8Array>,
): BlobReader {
  const listed = [...unchanged, ...entries]
  if (listed.some(({ kind }) => kind === 'file')) throw invalidPack('a file is not an image')
  if (documents.values().some(({ length }) => length > MAX_DOCUMENT_BYTES)) {
    throw invalidPack('an image manifest or config is too large')
  }
  const sizes = new Map(listed.map(({ digest, sizeBytes }) => [digest, sizeBytes]))
  return {
    sizeOf: (digest) =>
      documents.get(digest)?.length ?? content.sizeOf(digest) ?? sizes.get(digest),
    document: async (digest) => documents.get(digest) ?? (await content.document(digest)),
  }
}

async function isCurrent(
  { parts, local, names }: PlanComponents,
  image: PackedImage,
  catalogue: Catalogue,
): Promise<boolean> {
  const { digest, name } = image
  if (!parts.tags.isLoadedLocally(digest)) return false
  if (!hasManifests(await local.maybeTree(digest), image)) return false
  for (const signed of catalogue.signatures) {
    if (signed.digest !== digest && !image.manifests.includes(signed.digest)) continue
    const stored = await parts.signatures.read(signed.digest)
    const isStored = signaturesOf(signed.digest, signed.values).every((signature) =>
      stored.some((other) => isSameSignature(other, signature)),
    )
    if (!isStored) return false
  }
  if (name === undefined) return true
  const tag = parts.tags.tags().get(name)
  const isPublished = !names.isEnabled || names.get(name)?.digest === digest
  return tag?.digest === digest && !tag.isLearned && isPublished
}

class ContentPlanner {
  readonly fetches = new Map<Digest, Identity>()
  readonly wanted = new Map<Entry, ChunkSet>()
  readonly #components: PlanComponents
  readonly #images: readonly PlannedImage[]
  readonly #options: ImportOptions
  /** The chunks that the entries so far will have added to this node. */
  readonly #added = new Set<string>()
  #storedBytes = 0
  /** The most content that has to be kept, compressed, while a layer is unpacked. */
  #stagedBytes = 0

  constructor(components: PlanComponents, images: readonly PlannedImage[], options: ImportOptions) {
    this.#components = components
    this.#images = images
    this.#options = options
  }

  get sizeBytes(): number {
    return this.#storedBytes + Math.min(this.#stagedBytes, this.#options.frameBytes)
  }

  async addUnchanged(identity: Identity): Promise<void> {
    if (!(await this.#maybeFetch(identity))) throw this.#missingBase(identity)
  }

  async addEntry(entry: Entry): Promise<void> {
    if (this.#has(entry)) return
    const { parts, receiver } = this.#components
    const index = indexOf(entry)
    if (tarSizeBytes(index) !== entry.sizeBytes) throw invalidPack('an index has the wrong size')
    const { digests: keys, metadataCount } = index
    const query = { keys, keyBytes: CHUNK_DIGEST_BYTES, metadataCount }
    const { localChunks } = await findChunks(
      entry.kind === 'blob' ? NO_LAYERS : parts.layers,
      query,
    )
    const carried = new ChunkSet(index.sizes.length, fromBase64(entry.carried))
    const held = await receiver.heldChunks(entry, localChunks.keys())
    const wanted = new ChunkSet(index.sizes.length)
    for (const chunk of index.sizes.keys()) {
      if (!carried.has(chunk)) continue
      this.#added.add(streamKey(index, chunk))
      if (!held.has(chunk)) wanted.add(chunk)
    }
    const hasChunks = index.sizes.every(
      (_, chunk) => localChunks.has(chunk) || this.#added.has(streamKey(index, chunk)),
    )
    const dictionaries = wanted.size === 0 ? [] : dictionariesOf(entry)
    const bases = entry.bases.filter(
      ({ digest }) =>
        !parts.layers.isIndexed(digest) && (!hasChunks || dictionaries.includes(digest)),
    )
    if (bases.length > 0 || !hasChunks) {
      if (await this.#maybeFetch(entry)) return
      if (bases.length === 0) throw this.#missingBase(entry)
    }
    for (const base of bases) {
      if (!(await this.#maybeFetch({ kind: 'layer', ...base }))) throw this.#missingBase(entry)
    }
    this.wanted.set(entry, wanted)
    // A blob is kept in addition to its files, which are at least as large.
    this.#storedBytes += entry.kind === 'blob' ? 2 * entry.sizeBytes : uniqueChunkBytes(index)
    this.#stagedBytes = Math.max(this.#stagedBytes, bytesOf(index, wanted))
  }

  #has({ digest, diffId = digest }: Identity): boolean {
    const { content } = this.#components.parts
    return content.has(digest) || content.has(diffId) || this.fetches.has(digest)
  }

  /** Returns false if neither this node nor a peer has the content. */
  async #maybeFetch(identity: Identity): Promise<boolean> {
    if (this.#has(identity)) return true
    if (!(await this.#components.isOnPeer(identity.digest, this.#options.signal))) return false
    this.fetches.set(identity.digest, identity)
    this.#storedBytes += identity.sizeBytes
    return true
  }

  #missingBase({ digest, diffId = digest }: Identity): SwarmError {
    const user = this.#images.find(({ tree }) =>
      tree.images.flatMap(layersOf).some((layer) => layer.diffId === diffId),
    )
    const subject = `image ${user?.reference ?? 'in the bundle'}`
    const { base = 'an earlier bundle' } = this.#options
    return preconditionError(
      `${subject}: this bundle holds only the changes since ${base}, and no reachable node has ` +
        `the rest of layer ${digestHex(diffId).slice(0, 12)}; apply that bundle first, or ` +
        'create this one again without --since',
    )
  }
}

function bytesOf({ sizes }: LayerIndex, chunks: ChunkSet): number {
  return sizes.reduce((sum, size, chunk) => sum + (chunks.has(chunk) ? size : 0), 0)
}
