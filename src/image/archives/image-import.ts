/**
 * Turns the files of a tar into a layer: the only layer of an image for `import`, and a new top
 * layer for `commit`. Whatever the input's compression, the layer is stored as gzip, which every
 * engine and registry accepts.
 */
import { createHash } from 'node:crypto'
import { pipeline } from 'node:stream/promises'
import { createGzip } from 'node:zlib'
import { SwarmError } from '../../base/errors.ts'
import { Archive } from './archive.ts'
import { applyChanges, mergeSettings } from './config-changes.ts'
import type { StagedBlob } from '../storage/staged-blob.ts'
import { digestFromHex, type Digest } from '../oci/digest.ts'
import { decompress } from './decompression.ts'
import { commitImages, type LoadOptions } from './image-loader.ts'
import { readImageTree, type PlatformImage } from '../oci/image-tree.ts'
import type { ImageStorage, LocalImages } from '../storage/local-images.ts'
import {
  MAX_LAYERS,
  MEDIA_TYPES,
  toDescriptor,
  encodeManifest,
  isWasmArtifact,
} from '../oci/oci-document.ts'
import type { ConfigDocument, Descriptor } from '../oci/oci-document.ts'
import type { Platform } from '../oci/platform.ts'
import type { ImageSettings } from '../interfaces.ts'
import { abortError } from '../single-flight.ts'
import { MAX_LAYER_BYTES } from '../unpack/layer-unpacker.ts'
import { TarReader } from '../../formats/tar/tar-reader.ts'
import { withTimeLimit } from '../../base/time-limit.ts'

/** Prefix for error messages. */
const subject = 'image import'

interface ImportOptions extends LoadOptions, ImageMetadata {
  /** Canonical name; undefined for an untagged image. */
  readonly name: string | undefined
  readonly createdAt: string
}

/** Describes the new image. */
export interface ImageMetadata {
  /** Dockerfile instructions. */
  readonly changes: readonly string[]
  readonly comment: string
  readonly platform: Platform
  readonly author?: string
  /** The image to add the layer to. */
  readonly base?: PlatformImage
  /** Settings to add to those of `base`, in order. `changes` are applied last. */
  readonly settings?: readonly ImageSettings[]
}

interface ImportResult {
  /** Digest of the config, which is Docker's image ID. */
  readonly id: Digest
  /** Image digests by canonical name. */
  readonly named: ReadonlyMap<string, Digest>
}

/**
 * Creates an image from the files in `tar`.
 * @throws INVALID_ARGUMENT, STORAGE_FULL, ABORTED …
 */
export async function importFiles(
  storage: ImageStorage,
  local: LocalImages,
  tar: AsyncIterable<Uint8Array>,
  options: ImportOptions,
): Promise<ImportResult> {
  const { base, settings = [] } = options
  if (base !== undefined && isWasmArtifact(base.manifest)) {
    const message = 'commit: the image is a Wasm artifact, which cannot have further layers'
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  const baseLayers = (base?.manifest.layers ?? []).map(toOciLayer)
  if (baseLayers.length >= MAX_LAYERS) {
    const advice = 'flatten it with "docker export CONTAINER | docker import - IMAGE"'
    const message = `commit: the image already has the maximum of ${MAX_LAYERS} layers; ${advice}`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  let inherited = base?.config.config ?? {}
  for (const added of settings) inherited = mergeSettings(inherited, added)
  const defaults = withTimeLimit('changes', () => applyChanges(options.changes, inherited))
  const archive = Archive.empty(storage.content)
  try {
    const { layer, diffId } = await stageLayer(archive, tar, options.signal)
    const document = buildConfig(diffId, defaults, options)
    const config = await archive.add(Buffer.from(JSON.stringify(document)))
    const manifest = encodeManifest(toDescriptor(MEDIA_TYPES.config, config), [
      ...baseLayers,
      toDescriptor(MEDIA_TYPES.gzipLayer, layer),
    ])
    const { digest } = await archive.add(manifest)
    const tree = await readImageTree(archive, digest)
    const tags = options.name === undefined ? [] : [options.name]
    const images = [{ tree, tags }]
    const { named } = await commitImages(storage, local, { archive, images }, options)
    return { id: config.digest, named }
  } finally {
    await archive.discard()
  }
}

async function stageLayer(
  archive: Archive,
  tar: AsyncIterable<Uint8Array>,
  signal: AbortSignal | undefined,
): Promise<{ readonly layer: StagedBlob; readonly diffId: Digest }> {
  const hash = createHash('sha256')
  // The layer is unpacked only once it is complete, which is too late to refuse other input.
  const reader = new TarReader({ maxEntries: Infinity, maxContentBytes: Infinity })
  const tarChunks = async function* (): AsyncGenerator<Uint8Array, void> {
    for await (const chunk of decompress(tar, { subject, maxOutputBytes: MAX_LAYER_BYTES })) {
      if (signal?.aborted === true) throw abortError(subject, signal)
      Array.from(reader.push(chunk))
      hash.update(chunk)
      yield chunk
    }
  }
  const gzip = createGzip()
  const piping = pipeline(tarChunks(), gzip)
  // `addStream` gets the same error from gzip. This only prevents an unhandled rejection.
  piping.catch(() => undefined)
  const layer = await archive.addStream(gzip as AsyncIterable<Uint8Array>)
  await piping
  return { layer, diffId: digestFromHex(hash.digest('hex')) }
}

/** Other tools reject an OCI manifest that lists layers under Docker's media types. */
function toOciLayer({ mediaType, digest, size }: Descriptor): Descriptor {
  if (mediaType.endsWith('gzip')) return { mediaType: MEDIA_TYPES.gzipLayer, digest, size }
  if (mediaType.endsWith('zstd')) return { mediaType: MEDIA_TYPES.zstdLayer, digest, size }
  return { mediaType: MEDIA_TYPES.layer, digest, size }
}

function buildConfig(
  diffId: Digest,
  config: ConfigDocument['config'],
  { platform, comment, createdAt, author, base }: ImportOptions,
): ConfigDocument {
  const diffIds = base?.config.rootfs.diff_ids ?? []
  // The history must have a step for each layer.
  const history = base?.config.history?.length ? base.config.history : diffIds.map(() => ({}))
  const command = base && config?.Cmd?.join(' ')
  return {
    created: createdAt,
    ...(author && { author }),
    comment,
    ...platform,
    config,
    rootfs: { type: 'layers', diff_ids: [...diffIds, diffId] },
    history: [...history, { created: createdAt, ...(command && { created_by: command }), comment }],
  }
}
