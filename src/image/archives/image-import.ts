/**
 * `import`: the files of a tar become an image with one layer. The layer is kept compressed with
 * gzip, which every engine and registry takes, however the tar was compressed.
 */
import { createHash } from 'node:crypto'
import { pipeline } from 'node:stream/promises'
import { createGzip } from 'node:zlib'
import { Archive } from './archive.ts'
import { changedDefaults } from './config-changes.ts'
import type { StagedBlob } from '../storage/content-store.ts'
import { digestOfHex } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { expanded } from './decompression.ts'
import { bringInImages } from './image-loader.ts'
import type { LoadOptions } from './image-loader.ts'
import { readImageTree } from '../oci/image-tree.ts'
import type { ImageParts, LocalImages } from '../storage/local-images.ts'
import { MEDIA_TYPES, describe, encodeManifest } from '../oci/oci-document.ts'
import type { ConfigDocument } from '../oci/oci-document.ts'
import type { Platform } from '../oci/platform.ts'
import { withdrawn } from '../single-flight.ts'
import { MAX_LAYER_BYTES } from '../unpack/layer-unpacker.ts'

/** Begins messages. */
const subject = 'image import'

/** What an image says beside its files. */
interface ImportOptions extends LoadOptions {
  /** In full; undefined: an image without a name. */
  readonly name: string | undefined
  /** Instructions of a Dockerfile. */
  readonly changes: readonly string[]
  readonly comment: string
  readonly platform: Platform
  readonly createdAt: string
}

/** What came of an import. */
interface Imported {
  /** Of the config: Docker's image id. */
  readonly id: Digest
  /** By their names in full. */
  readonly named: ReadonlyMap<string, Digest>
}

/** Makes an image of the files in `tar`. @throws INVALID_ARGUMENT, STORAGE_FULL, ABORTED … */
export async function importFiles(
  parts: ImageParts,
  local: LocalImages,
  tar: AsyncIterable<Uint8Array>,
  options: ImportOptions,
): Promise<Imported> {
  const defaults = changedDefaults(options.changes)
  const archive = Archive.empty(parts.content)
  try {
    const { layer, diffId } = await stageLayer(archive, tar, options.signal)
    const document = configOf(diffId, defaults, options)
    const config = await archive.add(Buffer.from(JSON.stringify(document)))
    const manifest = encodeManifest(describe(MEDIA_TYPES.config, config), [
      describe(MEDIA_TYPES.gzipLayer, layer),
    ])
    const { digest } = await archive.add(manifest)
    const tree = await readImageTree(archive, digest)
    const tags = options.name === undefined ? [] : [options.name]
    const images = [{ tree, tags }]
    const { named } = await bringInImages(parts, local, { archive, images }, options)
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
  const files = async function* (): AsyncGenerator<Uint8Array, void> {
    for await (const chunk of expanded(tar, { subject, maxOutputBytes: MAX_LAYER_BYTES })) {
      if (signal?.aborted === true) throw withdrawn(subject, signal)
      hash.update(chunk)
      yield chunk
    }
  }
  const gzip = createGzip()
  const feeding = pipeline(files(), gzip)
  // The reader below sees the same error through gzip; here it only must not be unhandled.
  feeding.catch(() => undefined)
  const layer = await archive.addAll(gzip as AsyncIterable<Uint8Array>)
  await feeding
  return { layer, diffId: digestOfHex(hash.digest('hex')) }
}

function configOf(
  diffId: Digest,
  config: ConfigDocument['config'],
  { platform, comment, createdAt }: ImportOptions,
): ConfigDocument {
  return {
    created: createdAt,
    comment,
    ...platform,
    config,
    rootfs: { type: 'layers', diff_ids: [diffId] },
    history: [{ created: createdAt, comment }],
  }
}
