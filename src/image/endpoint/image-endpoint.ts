/**
 * The images of this node for other engines, which push and pull them as if it were a registry.
 *
 * A pushed image becomes one of this node as a loaded one does. The manifests of an image for
 * several platforms come one by one, by their digests, before the index that has the name: until
 * then they are images without a name.
 */
import type { Random } from '../../base/random.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Digest } from '../oci/digest.ts'
import { isDigest, sha256 } from '../oci/digest.ts'
import type { CommandParts } from '../image-commands.ts'
import {
  hasOriginalBlobs,
  describeStoredLayer,
  convertImage,
} from '../archives/image-conversion.ts'
import type { ImageLayer } from '../archives/image-conversion.ts'
import { nameImages, unpackImage } from '../archives/image-loader.ts'
import { blobsOf, layersOf, readImageTree } from '../oci/image-tree.ts'
import type { BlobReader, ImageTree } from '../oci/image-tree.ts'
import {
  decodeImageDocument,
  isAttestation,
  leadsToImage,
  mediaTypeOf,
} from '../oci/oci-document.ts'
import type { Images } from '../ports.ts'
import { canonicalTag, maybeReference, parseReference } from '../oci/reference.ts'
import { verifyLayer } from '../unpack/layer-unpacker.ts'
import type { EndpointImages, PushedManifest, ServedManifest } from './ports.ts'
import { Uploads } from './uploads.ts'
import type { WaitingBlobs } from './waiting-blobs.ts'

/** Images that a node takes by push: those without a name are bounded by nothing else. */
const IMAGES_MAX = 10_000

/** What the endpoint needs of the store. */
interface EndpointParts extends CommandParts {
  readonly random: Random
  readonly images: Pick<Images, 'ensure' | 'resolve'>
  readonly waiting: WaitingBlobs
  /** Aborts when the store is closed. */
  readonly closing: AbortSignal
  /** Does it again when the disk was full and something could be deleted. */
  readonly withRoom: <T>(work: () => Promise<T>) => Promise<T>
}

/** Implements {@link EndpointImages}. */
export class ImageEndpoint implements EndpointImages {
  readonly uploads: Uploads
  readonly #store: EndpointParts

  constructor(store: EndpointParts) {
    this.#store = store
    this.uploads = new Uploads({ ...store, content: store.parts.content })
  }

  /** With {@link read} the only place where the bytes of blobs come from. */
  sizeOf(digest: string): number | undefined {
    if (!isDigest(digest)) return undefined
    return this.#store.parts.content.sizeOf(digest) ?? this.#store.waiting.sizeOf(digest)
  }

  read(digest: string, offset: number): AsyncIterable<Uint8Array> {
    const { parts, waiting } = this.#store
    if (!isDigest(digest)) throw new SwarmError('NOT_FOUND', `blob ${digest}: not on this node`)
    const isWaiting = !parts.content.has(digest) && waiting.sizeOf(digest) !== undefined
    return (isWaiting ? waiting : parts.content).read(digest, offset)
  }

  async manifest(
    reference: string,
    { signal, isLocal }: Parameters<EndpointImages['manifest']>[1],
  ): Promise<ServedManifest | undefined> {
    const digest = await this.#meaning(reference, { signal, isLocal })
    if (digest === undefined) return undefined
    const { parts, waiting, images, retention, local } = this.#store
    // It was pushed, and is no image.
    if (waiting.sizeOf(digest) !== undefined) return servedManifest(await this.#document(digest))
    if (!(await this.#isWhole(digest))) {
      if (isLocal) return undefined
      const isPinned = parseReference(reference).digest !== undefined
      await images.ensure(isPinned ? reference : `${reference}@${digest}`, { signal })
    }
    retention.onUse(digest)
    await this.#markServed(digest)
    const tree = await local.tree(digest)
    if (hasOriginalBlobs(parts.content, tree)) {
      return servedManifest(await parts.content.document(digest))
    }
    if (parseReference(reference).digest === undefined) return await this.#plainManifest(tree)
    const advice = 'its compressed layers are not kept; pull it by its name'
    throw new SwarmError('NOT_FOUND', `image ${reference}: ${advice}`)
  }

  /** The image with layers as plain tars, under a digest of its own. */
  async #plainManifest(tree: ImageTree): Promise<ServedManifest> {
    const { content } = this.#store.parts
    const formed = await convertImage(content, tree, (layer) =>
      Promise.resolve(describeStoredLayer(content, layer)),
    )
    for (const bytes of formed.documents.values()) await this.#keepForNow(bytes)
    return servedManifest(await formed.content.document(formed.root))
  }

  async accept(
    pushed: PushedManifest,
  ): Promise<{ readonly digest: string; readonly notes: readonly string[] }> {
    const { lock, collect, publish, log } = this.#store
    const digest = sha256(pushed.bytes)
    const wanted = parseReference(pushed.reference).digest
    if (wanted !== undefined && wanted !== digest) {
      throw new SwarmError('INVALID_ARGUMENT', `manifest: has the digest ${digest}, not ${wanted}`)
    }
    if (wanted !== undefined && isAttestation(pushed.bytes)) {
      await this.#keepForNow(pushed.bytes)
      return { digest, notes: ['attestations are not kept'] }
    }
    try {
      const named = await lock.shared(() => this.#bringIn(digest, pushed))
      const notes = await publish(named, pushed.asker)
      log.info({ image: pushed.reference, digest, notes }, 'image pushed by another engine')
      return { digest, notes }
    } catch (error) {
      await collect()
      throw error
    }
  }

  async #bringIn(digest: Digest, pushed: PushedManifest): Promise<ReadonlyMap<string, Digest>> {
    const { parts, local, waiting, naming, closing: signal } = this.#store
    const { bytes, reference } = pushed
    const how = { ...naming(), signal }
    const parsed = parseReference(reference)
    const tags = parsed.digest === undefined ? [canonicalTag(parsed)] : []
    how.assertNames(tags)
    if (parts.tags.images().size >= IMAGES_MAX) {
      const advice = 'remove some: skein image prune'
      throw new SwarmError('RESOURCE_EXHAUSTED', `images: this node has ${IMAGES_MAX}; ${advice}`)
    }
    const tree = await this.#treeOf(digest, bytes)
    await parts.content.add(bytes)
    const fresh = new Set<Digest>()
    for (const blob of [...tree.indexes, ...tree.images.flatMap(blobsOf)]) {
      if (await waiting.release(blob)) fresh.add(blob)
    }
    local.forget()
    for (const image of tree.images.filter(({ isComplete }) => isComplete)) {
      for (const layer of layersOf(image)) {
        if (fresh.has(layer.digest)) await this.#verifyKnown(layer)
      }
      await unpackImage(parts, image, { signal })
    }
    how.onUse(digest)
    const { named } = await nameImages(parts, local, [{ tree, tags }], how)
    await parts.tags.write(() => ({ addServed: [digest], removeImages: this.#partsOf(tree) }))
    return named
  }

  /** The image that the manifest describes, whose blobs may still wait. @throws NOT_FOUND */
  async #treeOf(digest: Digest, bytes: Uint8Array): Promise<ImageTree> {
    const document = decodeImageDocument(bytes, `manifest ${digest}`)
    const reader: BlobReader = {
      sizeOf: (blob) => (blob === digest ? bytes.length : this.sizeOf(blob)),
      document: (blob) => (blob === digest ? Promise.resolve(bytes) : this.#document(blob)),
    }
    const tree = await readImageTree(reader, digest)
    if (tree.images.some(({ isComplete }) => isComplete)) return tree
    const below =
      document.type === 'index'
        ? document.index.manifests.filter(leadsToImage)
        : [document.manifest.config, ...document.manifest.layers]
    const missing = below.find((one) => reader.sizeOf(one.digest) === undefined)
    if (missing === undefined) {
      throw new SwarmError('INVALID_ARGUMENT', `manifest ${digest}: lists no images`)
    }
    throw new SwarmError('NOT_FOUND', `blob ${missing.digest}: is missing; push it first`)
  }

  /** Checks a blob whose layer is here already, so that nothing will unpack it. */
  async #verifyKnown({ digest, diffId }: ImageLayer): Promise<void> {
    const { layers, content } = this.#store.parts
    if (!layers.has(diffId)) return
    await verifyLayer({ digest, diffId, read: () => content.read(digest) })
  }

  /** Images that were pushed as parts of this one: they need no entry of their own any more. */
  #partsOf(tree: ImageTree): readonly Digest[] {
    const { tags } = this.#store.parts
    const below = [...tree.indexes, ...tree.images.map((image) => image.digest)]
    return below.filter(
      (one) => one !== tree.digest && tags.isServed(one) && tags.namesOf(one).length === 0,
    )
  }

  async #meaning(
    reference: string,
    { signal, isLocal }: { readonly signal: AbortSignal; readonly isLocal: boolean },
  ): Promise<Digest | undefined> {
    const { local, lookup, images } = this.#store
    const pinned = maybeReference(reference)?.digest
    if (pinned !== undefined) return pinned
    if (isLocal) {
      return lookup.managed(reference)?.digest ?? (await local.lookup(reference))?.digest
    }
    const found = await images.resolve(reference, { signal })
    return isDigest(found?.digest) ? found.digest : undefined
  }

  /** Whether an image is here for at least one platform. */
  async #isWhole(digest: Digest): Promise<boolean> {
    const { parts, local } = this.#store
    if (!parts.content.has(digest)) return false
    const tree = await local.maybeTree(digest)
    return tree?.images.some(({ isComplete }) => isComplete) === true
  }

  /** Its layers will be asked for by the digests of their compressed blobs. */
  async #markServed(digest: Digest): Promise<void> {
    const { parts, local } = this.#store
    const root = (await local.lookup(digest))?.digest
    if (root === undefined || parts.tags.isServed(root)) return
    await parts.tags.write((table) => (table.images().has(root) ? { addServed: [root] } : {}))
  }

  async #keepForNow(bytes: Uint8Array): Promise<void> {
    const { parts, waiting } = this.#store
    const staged = await parts.content.stage()
    await staged.append(bytes)
    await waiting.add(staged)
  }

  async #document(digest: Digest): Promise<Uint8Array> {
    const { parts, waiting } = this.#store
    if (parts.content.has(digest)) return await parts.content.document(digest)
    return await waiting.document(digest)
  }
}

function servedManifest(bytes: Uint8Array): ServedManifest {
  const digest = sha256(bytes)
  return { digest, mediaType: mediaTypeOf(bytes, `manifest ${digest}`), bytes }
}
