/**
 * The image store's side of a build: it hands out base images and takes in the result. Layers are
 * exchanged as uncompressed tars, and a layer that the store already has is not read again.
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Requester } from '../../identity/requester.ts'
import { Archive } from '../../image/archives/archive.ts'
import { decompress } from '../../image/archives/decompression.ts'
import { commitImages, layerSource } from '../../image/archives/image-loader.ts'
import { parseNewName, type CommandComponents } from '../../image/image-commands.ts'
import type { Digest } from '../../image/oci/digest.ts'
import {
  imageForHost,
  layersOf,
  noMatchingPlatform,
  readImageTree,
} from '../../image/oci/image-tree.ts'
import {
  MEDIA_TYPES,
  encodeManifest,
  toDescriptor,
  type Descriptor,
} from '../../image/oci/oci-document.ts'
import type { Platform } from '../../image/oci/platform.ts'
import { familiarName } from '../../image/oci/reference.ts'
import { MAX_LAYER_BYTES } from '../../image/unpack/layer-unpacker.ts'
import type { BuiltImage } from './interfaces.ts'

export interface PlainLayer {
  readonly diffId: Digest
  /** Streams the uncompressed tar. */
  readonly read: () => AsyncIterable<Uint8Array>
}

/** An image for one platform. */
export interface PlainImage {
  readonly platform: Platform
  readonly config: Uint8Array
  /** Lowest first. */
  readonly layers: readonly PlainLayer[]
}

interface AddOptions {
  readonly tags: readonly string[]
  readonly requester: Requester
  readonly signal: AbortSignal
}

export class BuildImages {
  readonly #components: CommandComponents

  constructor(components: CommandComponents) {
    this.#components = components
  }

  /** Checks that the names can be assigned. @throws INVALID_ARGUMENT, RESOURCE_EXHAUSTED */
  validateNames(tags: readonly string[]): void {
    this.#components.naming().validateNames(tags.map(parseNewName))
  }

  /** Opens the variant of a stored image that suits `platform`. @throws NOT_FOUND */
  async open(digest: Digest, platform: Platform): Promise<PlainImage> {
    const { parts, local } = this.#components
    const image = imageForHost(await local.tree(digest), platform)
    if (image === undefined) throw noMatchingPlatform(`image ${digest}`, platform)
    const layers = layersOf(image).map((layer): PlainLayer => {
      const limits = { subject: `layer ${layer.diffId}`, maxOutputBytes: MAX_LAYER_BYTES }
      const read = (): AsyncIterable<Uint8Array> =>
        decompress(layerSource(parts, layer).read(), limits)
      return { diffId: layer.diffId, read }
    })
    const config = await parts.content.document(image.manifest.config.digest)
    return { platform: image.platform, config, layers }
  }

  /**
   * Stores an image, with an index if it has several variants, and publishes its names. The same
   * variants always get the same digest.
   * @throws STORAGE_CORRUPT if a layer does not match its diff ID; STORAGE_FULL, ABORTED …
   */
  async add(variants: readonly PlainImage[], options: AddOptions): Promise<BuiltImage> {
    const { log, parts, local, lock, naming, publish, collect } = this.#components
    const tags = [...new Set(options.tags.map(parseNewName))]
    const settings = { ...naming(), signal: options.signal }
    const archive = Archive.empty(parts.content)
    try {
      const { digest, named } = await lock.shared(async () => {
        const tree = await readImageTree(archive, await stageVariants(archive, variants))
        const staged = { archive, images: [{ tree, tags }] }
        const committed = await commitImages(parts, local, staged, settings)
        // The tar of a new layer is redundant if it can be reproduced from the unpacked files.
        for (const { diffId } of variants.flatMap(({ layers }) => layers)) {
          const isNew = archive.blob(diffId) !== undefined
          if (isNew && parts.layers.isIndexed(diffId)) await parts.content.delete(diffId)
        }
        return { named: committed.named, digest: tree.digest }
      })
      const id = (await local.summary(digest))?.id ?? digest
      log.info({ id, tags }, 'image built')
      await this.#components.events.emit('create', digest)
      return { id, tags: tags.map(familiarName), warnings: await publish(named, options.requester) }
    } catch (error) {
      if (isSwarmError(error)) await collect()
      throw error
    } finally {
      await archive.discard()
    }
  }
}

/** Returns the digest of the index, or of the manifest if there is only one variant. */
async function stageVariants(archive: Archive, variants: readonly PlainImage[]): Promise<Digest> {
  const manifests: Descriptor[] = []
  for (const { platform, config, layers } of variants) {
    const descriptors: Descriptor[] = []
    for (const layer of layers) descriptors.push(await stageLayer(archive, layer))
    const configDescriptor = toDescriptor(MEDIA_TYPES.config, await archive.add(config))
    const manifest = await archive.add(encodeManifest(configDescriptor, descriptors))
    if (variants.length === 1) return manifest.digest
    manifests.push({ ...toDescriptor(MEDIA_TYPES.manifest, manifest), platform })
  }
  const index = { schemaVersion: 2, mediaType: MEDIA_TYPES.index, manifests }
  return (await archive.add(Buffer.from(JSON.stringify(index)))).digest
}

async function stageLayer(archive: Archive, { diffId, read }: PlainLayer): Promise<Descriptor> {
  const sizeBytes = archive.sizeOf(diffId)
  const blob =
    sizeBytes === undefined ? await archive.addStream(read()) : { digest: diffId, sizeBytes }
  if (blob.digest === diffId) return toDescriptor(MEDIA_TYPES.layer, blob)
  throw new SwarmError('STORAGE_CORRUPT', `layer ${diffId}: content does not match its digest`)
}
