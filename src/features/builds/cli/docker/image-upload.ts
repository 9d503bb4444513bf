/**
 * Sends an image to a node as a pack. The pack omits the layers that any reachable node has, and of
 * the other layers, the chunks that this node has.
 */
import { Readable } from 'node:stream'
import { json } from 'node:stream/consumers'
import { at } from '../../../../base/assert.ts'
import { encodeJson } from '../../../../base/json.ts'
import { sum } from '../../../../base/numbers.ts'
import { ApiError, type ApiClient } from '../../../../client/connection.ts'
import type { Declared } from '../../../../http/skein-routes.ts'
import { sha256, type Digest } from '../../../../image/oci/digest.ts'
import { MEDIA_TYPES } from '../../../../image/oci/oci-document.ts'
import { familiarName } from '../../../../image/oci/reference.ts'
import { encodeMessage, toBase64 } from '../../../../image/packs/catalogue.ts'
import type { Catalogue, Summary } from '../../../../image/packs/catalogue.ts'
import { NO_LAYERS, buildPack, packFrames } from '../../../../image/packs/pack-builder.ts'
import type { PackItem } from '../../../../image/packs/pack-builder.ts'
import { chunkLayer } from './layer-file.ts'
import type { SavedImage } from './saved-image.ts'

const CHECK = 'POST /skein/packs/check'
const IMPORT = 'POST /skein/packs/import'
const EMPTY: Catalogue = { images: [], documents: [], signatures: [], unchanged: [], entries: [] }

interface UploadOptions {
  readonly signal: AbortSignal
  readonly onSent?: (totalBytes: number) => void
}

interface UploadedImage {
  readonly digest: Digest
  readonly sentBytes: number
  readonly warnings: readonly string[]
}

/** The upload of one image. */
export class ImageUpload {
  readonly #client: ApiClient
  readonly #options: UploadOptions
  #sentBytes = 0
  /** An upper bound for the size of the frames, with which the node checks its disk space. */
  #frameBytes = 0

  constructor(client: ApiClient, options: UploadOptions) {
    this.#client = client
    this.#options = options
  }

  /** Whether the node's release can import packs. */
  isSupported(): Promise<boolean> {
    return this.#passesCheck(EMPTY, 404)
  }

  /** `names` are canonical. @throws ApiError, ConnectionError */
  async send(variants: readonly SavedImage[], names: readonly string[]): Promise<UploadedImage> {
    const { digest, ...description } = describe(variants, names)
    const { unchanged, items } = await this.#sortLayers(variants)
    const { entries } = await buildPack(items, { since: [], layers: NO_LAYERS })
    this.#frameBytes = sum(entries.map(({ sizeBytes }) => sizeBytes))
    const catalogue = await encodeMessage({ ...EMPTY, ...description, unchanged, entries })
    const { images, wanted } = await this.#post(CHECK, catalogue)
    const needed = await Promise.all(
      entries.map(async (entry, index) => ({
        entry: { ...entry, carried: at(wanted, index) },
        source: await at(items, index).open(),
      })),
    )
    const { warnings } = images.every(({ isCurrent }) => isCurrent)
      ? { warnings: [] }
      : await this.#post(IMPORT, catalogue, packFrames(needed, NO_LAYERS))
    return { digest, warnings, sentBytes: this.#sentBytes }
  }

  /** Asks about each layer by its digest, so that only the missing ones have to be indexed. */
  async #sortLayers(
    variants: readonly SavedImage[],
  ): Promise<{ readonly unchanged: Summary[]; readonly items: PackItem[] }> {
    const all = variants.flatMap(({ layers }) => layers)
    const unchanged: Summary[] = []
    const items: PackItem[] = []
    for (const layer of new Map(all.map((each) => [each.digest, each])).values()) {
      const { path: _path, ...blob } = layer
      const summary = { kind: 'layer', ...blob, metadataCount: 0, fingerprints: '' } as const
      if (await this.#passesCheck({ ...EMPTY, unchanged: [summary] }, 400)) unchanged.push(summary)
      else items.push(await chunkLayer(layer, this.#options.signal))
    }
    return { unchanged, items }
  }

  async #passesCheck(catalogue: Catalogue, refusalStatus: number): Promise<boolean> {
    try {
      await this.#post(CHECK, await encodeMessage(catalogue))
      return true
    } catch (error) {
      if (error instanceof ApiError && error.status === refusalStatus) return false
      throw error
    }
  }

  async #post<Name extends typeof CHECK | typeof IMPORT>(
    name: Name,
    catalogue: Uint8Array,
    frames?: AsyncIterable<Uint8Array>,
  ): Promise<Declared<Name, 'response'>> {
    const source = Readable.from(this.#counted([catalogue], frames ?? []), { objectMode: false })
    const query = { frameBytes: String(this.#frameBytes) }
    const call = { source, query, signal: this.#options.signal, hasOwnConnection: false }
    try {
      const response = await this.#client.stream<typeof CHECK | typeof IMPORT>(name, call)
      return (await json(response)) as Declared<Name, 'response'>
    } catch (error) {
      throw source.errored ?? error
    } finally {
      source.destroy()
    }
  }

  async *#counted(
    ...parts: readonly (Iterable<Uint8Array> | AsyncIterable<Uint8Array>)[]
  ): AsyncGenerator<Uint8Array> {
    for (const part of parts) {
      for await (const bytes of part) {
        this.#sentBytes += bytes.length
        this.#options.onSent?.(this.#sentBytes)
        yield bytes
      }
    }
  }
}

/** The image has an index only if it has several variants, as when a node builds it. */
function describe(
  variants: readonly SavedImage[],
  names: readonly string[],
): Pick<Catalogue, 'images' | 'documents'> & { readonly digest: Digest } {
  const manifests = variants.map(({ manifest, platform }) => ({
    mediaType: MEDIA_TYPES.manifest,
    digest: sha256(manifest),
    size: manifest.length,
    platform,
  }))
  const documents = variants.flatMap(({ manifest, config }) => [manifest, config])
  if (variants.length > 1) {
    documents.unshift(encodeJson({ schemaVersion: 2, mediaType: MEDIA_TYPES.index, manifests }))
  }
  const digest = sha256(at(documents, 0))
  const image = { reference: digest, digest, manifests: manifests.map((each) => each.digest) }
  const named = names.map((name) => ({ ...image, reference: familiarName(name), name }))
  return { digest, documents: documents.map(toBase64), images: named.length > 0 ? named : [image] }
}
