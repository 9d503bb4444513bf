/**
 * Serves this node's images to other container engines, which push and pull as with a registry.
 *
 * A pushed image is added in the same way as a loaded one. The manifests of a multi-platform image
 * arrive one by one, by digest, before the index that carries the name. Until the index arrives,
 * each manifest is stored as an untagged image.
 */
import type { Random } from '../../base/random.ts'
import { BoundedMap } from '../../base/bounded-map.ts'
import { invalidArgument, SwarmError } from '../../base/errors.ts'
import type { Lazy } from '../../base/lazy.ts'
import { isDigest, sha256, type Digest } from '../oci/digest.ts'
import type { CommandComponents } from '../image-commands.ts'
import {
  hasOriginalBlobs,
  describeStoredLayer,
  convertImage,
  type ImageLayer,
} from '../archives/image-conversion.ts'
import { nameImages, unpackImage } from '../archives/image-loader.ts'
import { blobsOf, layersOf, readImageTree } from '../oci/image-tree.ts'
import type { BlobReader, ImageTree } from '../oci/image-tree.ts'
import {
  decodeImageDocument,
  isAttestation,
  mayReferenceImage,
  detectMediaType,
} from '../oci/oci-document.ts'
import type { Images } from '../interfaces.ts'
import { canonicalTag, tryParseReference, parseReference } from '../oci/reference.ts'
import { isSignatureDocument, signedDigestOf } from '../oci/signature-documents.ts'
import type { EndpointSignatures } from '../signatures/endpoint-signatures.ts'
import type { SignatureFinder } from '../signatures/signature-finder.ts'
import { verifyLayer } from '../unpack/layer-unpacker.ts'
import type { AcceptedManifest, EndpointImages, PushedManifest } from './interfaces.ts'
import type { ReadOptions, ServedManifest } from './interfaces.ts'
import { Uploads } from './uploads.ts'
import type { PendingBlobs } from './pending-blobs.ts'

/**
 * Pushes are rejected once the node has this many images. Nothing else limits the number of
 * untagged images.
 * @limit images Images on a node before its registry rejects pushes.
 */
const IMAGES_MAX = 10_000
/** The number of signature manifests and blobs that stay available to clients in memory. */
const OFFERED_MAX = 128

/** The image store's components and callbacks that the endpoint depends on. */
interface EndpointComponents extends CommandComponents {
  readonly random: Random
  readonly images: Pick<Images, 'ensure' | 'resolve'>
  readonly signatures: Lazy<SignatureFinder>
  readonly pending: PendingBlobs
  /** Aborts when the store is closed. */
  readonly closing: AbortSignal
  /** Runs `work`, and retries it once if the disk was full and garbage collection freed space. */
  readonly retryIfDiskFull: <T>(work: () => Promise<T>) => Promise<T>
}

export class ImageEndpoint implements EndpointImages {
  readonly uploads: Uploads
  readonly #components: EndpointComponents
  readonly #offered = new BoundedMap<Digest, Uint8Array>(OFFERED_MAX)

  constructor(components: EndpointComponents) {
    this.#components = components
    this.uploads = new Uploads({ ...components, content: components.parts.content })
  }

  /** Returns a blob's size. Clients access blobs only through this method and {@link read}. */
  sizeOf(digest: string): number | undefined {
    if (!isDigest(digest)) return undefined
    const { parts, pending } = this.#components
    return (
      parts.content.sizeOf(digest) ?? pending.sizeOf(digest) ?? this.#offered.get(digest)?.length
    )
  }

  read(digest: string, offset: number): AsyncIterable<Uint8Array> {
    const { parts, pending } = this.#components
    if (!isDigest(digest)) throw new SwarmError('NOT_FOUND', `blob ${digest}: not on this node`)
    const offered = this.#offered.get(digest)
    if (offered !== undefined) return ReadableStream.from([offered.subarray(offset)])
    const isPending = !parts.content.has(digest) && pending.sizeOf(digest) !== undefined
    return (isPending ? pending : parts.content).read(digest, offset)
  }

  async manifest(
    reference: string,
    { signal, isLocal, isOriginal = false }: Parameters<EndpointImages['manifest']>[1],
  ): Promise<ServedManifest | undefined> {
    const signed = signedDigestOf(reference)
    if (signed !== undefined) {
      const bytes = await (await this.#signatures()).simpleManifest(signed, { signal, isLocal })
      return bytes && toServedManifest(bytes)
    }
    const digest = await this.#resolve(reference, { signal, isLocal })
    if (digest === undefined) return undefined
    const { parts, pending, images, retention, local } = this.#components
    // These documents do not belong to any stored image, so they are served as they are.
    if (pending.sizeOf(digest) !== undefined || this.#offered.has(digest)) {
      return toServedManifest(await this.#document(digest))
    }
    if (!(await this.#isComplete(digest))) {
      if (isLocal) return undefined
      const isPinned = parseReference(reference).digest !== undefined
      await images.ensure(isPinned ? reference : `${reference}@${digest}`, { signal })
    }
    retention.onUse(digest)
    await this.#markServed(digest)
    const tree = await local.tree(digest)
    if (isOriginal || hasOriginalBlobs(parts.content, tree)) {
      return toServedManifest(await parts.content.document(digest))
    }
    if (parseReference(reference).digest === undefined)
      return await this.#uncompressedManifest(tree)
    const advice = 'its compressed layers are no longer stored; pull it by tag instead'
    throw new SwarmError('NOT_FOUND', `image ${reference}: ${advice}`)
  }

  async referrers(digest: string, options: ReadOptions): Promise<ServedManifest> {
    if (!isDigest(digest)) {
      throw invalidArgument(`${JSON.stringify(digest)} is not a sha256 digest`)
    }
    return toServedManifest(await (await this.#signatures()).referrers(digest, options))
  }

  async #signatures(): Promise<EndpointSignatures> {
    const { parts, pending, lock, signatures } = this.#components
    const loaded = await import('../signatures/endpoint-signatures.ts')
    const blobs = {
      has: (digest: Digest) => this.sizeOf(digest) !== undefined,
      read: (digest: Digest) => this.#document(digest),
      offer: (bytes: Uint8Array) => this.#offered.set(sha256(bytes), bytes),
      release: (digest: Digest) => lock.shared(() => pending.release(digest)),
    }
    return new loaded.EndpointSignatures({ parts, blobs, finder: await signatures.get() })
  }

  /**
   * Returns a manifest that lists the layers as uncompressed tars. Its digest differs from that of
   * the original manifest.
   */
  async #uncompressedManifest(tree: ImageTree): Promise<ServedManifest> {
    const { content } = this.#components.parts
    const converted = await convertImage(content, tree, (layer) =>
      Promise.resolve(describeStoredLayer(content, layer)),
    )
    for (const bytes of converted.documents.values()) await this.#addPending(bytes)
    return toServedManifest(await converted.content.document(converted.root))
  }

  async accept(pushed: PushedManifest): Promise<AcceptedManifest> {
    const { lock, collect, publish, log } = this.#components
    const digest = sha256(pushed.bytes)
    const expected = parseReference(pushed.reference).digest
    if (expected !== undefined && expected !== digest) {
      throw invalidArgument(`manifest: digest is ${digest}, expected ${expected}`)
    }
    if (expected !== undefined && isAttestation(pushed.bytes)) {
      await this.#addPending(pushed.bytes)
      return { digest, notes: ['attestations are not stored'] }
    }
    const { bytes, reference } = pushed
    if (signedDigestOf(reference) !== undefined || isSignatureDocument(bytes, reference)) {
      const subject = await (await this.#signatures()).accept(bytes, reference)
      log.info({ image: reference, subject }, 'signature pushed')
      return { digest, notes: [], subject }
    }
    try {
      const named = await lock.shared(() => this.#commitImage(digest, pushed))
      const notes = await publish(named, pushed.requester)
      log.info({ image: pushed.reference, digest, notes }, 'image pushed by another engine')
      return { digest, notes }
    } catch (error) {
      await collect()
      throw error
    }
  }

  async #commitImage(digest: Digest, pushed: PushedManifest): Promise<ReadonlyMap<string, Digest>> {
    const { parts, local, pending, naming, closing: signal } = this.#components
    const { bytes, reference } = pushed
    const namingOptions = { ...naming(), signal }
    const parsed = parseReference(reference)
    const tags = parsed.digest === undefined ? [canonicalTag(parsed)] : []
    namingOptions.validateNames(tags)
    if (parts.tags.images().size >= IMAGES_MAX) {
      const advice = 'remove some with: skein image prune'
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        `images: this node has reached the limit of ${IMAGES_MAX}; ${advice}`,
      )
    }
    const tree = await this.#readTree(digest, bytes)
    await parts.content.add(bytes)
    const newBlobs = new Set<Digest>()
    for (const blob of [...tree.indexes, ...tree.images.flatMap(blobsOf)]) {
      if (await pending.release(blob)) newBlobs.add(blob)
    }
    local.clearCache()
    for (const image of tree.images.filter(({ isComplete }) => isComplete)) {
      for (const layer of layersOf(image)) {
        if (newBlobs.has(layer.digest)) await this.#verifyIfUnpacked(layer)
      }
      await unpackImage(parts, image, { signal })
    }
    namingOptions.onUse(digest)
    const { named } = await nameImages(parts, local, [{ tree, tags }], namingOptions)
    await parts.tags.write(() => ({ addServed: [digest], removeImages: this.#childImages(tree) }))
    return named
  }

  /**
   * Reads the image that a manifest describes. Its blobs may still be pending.
   * @throws NOT_FOUND
   */
  async #readTree(digest: Digest, bytes: Uint8Array): Promise<ImageTree> {
    const document = decodeImageDocument(bytes, `manifest ${digest}`)
    const reader: BlobReader = {
      sizeOf: (blob) => (blob === digest ? bytes.length : this.sizeOf(blob)),
      document: (blob) => (blob === digest ? Promise.resolve(bytes) : this.#document(blob)),
    }
    const tree = await readImageTree(reader, digest)
    if (tree.images.some(({ isComplete }) => isComplete)) return tree
    const children =
      document.type === 'index'
        ? document.index.manifests.filter(mayReferenceImage)
        : [document.manifest.config, ...document.manifest.layers]
    const missing = children.find((child) => reader.sizeOf(child.digest) === undefined)
    if (missing === undefined) {
      throw invalidArgument(`manifest ${digest}: lists no images`)
    }
    throw new SwarmError('NOT_FOUND', `blob ${missing.digest}: not found; push it first`)
  }

  /**
   * Verifies a pushed blob whose layer is already unpacked. Unpacking normally verifies a blob, but
   * it is skipped for such a layer.
   */
  async #verifyIfUnpacked({ digest, diffId }: ImageLayer): Promise<void> {
    const { layers, content } = this.#components.parts
    if (!layers.has(diffId)) return
    await verifyLayer({ digest, diffId, read: () => content.read(digest) })
  }

  /**
   * Returns the images that were pushed as parts of this one and no longer need their own entry.
   */
  #childImages(tree: ImageTree): readonly Digest[] {
    const { tags } = this.#components.parts
    const children = [...tree.indexes, ...tree.images.map((image) => image.digest)]
    return children.filter(
      (child) => child !== tree.digest && tags.isServed(child) && tags.namesOf(child).length === 0,
    )
  }

  async #resolve(reference: string, { signal, isLocal }: ReadOptions): Promise<Digest | undefined> {
    const { local, lookup, images } = this.#components
    const pinned = tryParseReference(reference)?.digest
    if (pinned !== undefined) return pinned
    if (isLocal) {
      return lookup.findManaged(reference)?.digest ?? (await local.lookup(reference))?.digest
    }
    const found = await images.resolve(reference, { signal })
    return isDigest(found?.digest) ? found.digest : undefined
  }

  /** Whether the image is complete on this node for at least one platform. */
  async #isComplete(digest: Digest): Promise<boolean> {
    const { parts, local } = this.#components
    if (!parts.content.has(digest)) return false
    const tree = await local.maybeTree(digest)
    return tree?.images.some(({ isComplete }) => isComplete) === true
  }

  /**
   * Marks an image as served to registry clients. Its layer blobs are then kept while there is
   * enough disk space, because clients request layers by their compressed digests.
   */
  async #markServed(digest: Digest): Promise<void> {
    const { parts, local } = this.#components
    const root = (await local.lookup(digest))?.digest
    if (root === undefined || parts.tags.isServed(root)) return
    await parts.tags.write((table) => (table.images().has(root) ? { addServed: [root] } : {}))
  }

  async #addPending(bytes: Uint8Array): Promise<void> {
    const { parts, pending } = this.#components
    const staged = await parts.content.stage()
    await staged.append(bytes)
    await pending.add(staged)
  }

  async #document(digest: Digest): Promise<Uint8Array> {
    const { parts, pending } = this.#components
    if (parts.content.has(digest)) return await parts.content.document(digest)
    return this.#offered.get(digest) ?? (await pending.document(digest))
  }
}

function toServedManifest(bytes: Uint8Array): ServedManifest {
  const digest = sha256(bytes)
  return { digest, mediaType: detectMediaType(bytes, `manifest ${digest}`), bytes }
}
