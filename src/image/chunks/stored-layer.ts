/**
 * A layer as it is stored: unpacked, with the files `index`, `rest` and `places` beside its own,
 * from which its tar comes back byte for byte.
 */
import { constants } from 'node:fs'
import { open, readFile } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { promisify } from 'node:util'
import { zstdDecompress } from 'node:zlib'
import { SwarmError } from '../../base/errors.ts'
import { asStorageError } from '../../base/storage-error.ts'
import { sha256 } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { eachOf } from '../each-of.ts'
import { decodeIndex } from './layer-index.ts'
import type { LayerIndex } from './layer-index.ts'
import { ContentMap, decodeLocations } from './chunk-locations.ts'
import { prefixSums } from './offsets.ts'
import { tarOfChunks } from './tar-steps.ts'

const decompress = promisify(zstdDecompress)

/** Files of one read that are open at once. */
const FILES_AT_ONCE = 8
/** Bytes that are read ahead for whoever wants the whole. */
const AHEAD_BYTES = 1 << 20

/** Reads one layer. */
export class StoredLayer {
  readonly index: LayerIndex
  /** Digest of the encoded index: nodes with the same one have the same chunks. */
  readonly indexDigest: Digest
  readonly #directory: string
  readonly #filesDirectory: string
  readonly #map: ContentMap
  readonly #restStarts: Float64Array

  private constructor(
    place: { readonly directory: string; readonly filesDirectory: string },
    { index, places }: { readonly index: Uint8Array; readonly places: Uint8Array },
  ) {
    this.#directory = place.directory
    this.#filesDirectory = place.filesDirectory
    this.index = decodeIndex(index)
    this.indexDigest = sha256(index)
    const decoded = decodeLocations(places)
    this.#map = new ContentMap(this.index, decoded)
    this.#restStarts = prefixSums(decoded.restBytes)
  }

  /** Opens a layer whose own files are in `filesDirectory`. @throws STORAGE_CORRUPT */
  static async open(place: {
    readonly directory: string
    readonly filesDirectory: string
  }): Promise<StoredLayer> {
    try {
      const [index, places] = await Promise.all([
        readFile(`${place.directory}/index`),
        readFile(`${place.directory}/places`),
      ])
      return new StoredLayer(place, { index, places })
    } catch (error) {
      throw asStorageError(`layer in ${place.directory}`, error)
    }
  }

  /** The encoded index. */
  encodedIndex(): Promise<Uint8Array> {
    return readFile(`${this.#directory}/index`)
  }

  /** The content of `count` chunks in a row, which are all of the rest or none; not verified. */
  async read(first: number, count = 1): Promise<Uint8Array> {
    try {
      return await (first < this.index.restCount
        ? this.#readRest(first, count)
        : this.#readContent(first, count))
    } catch (error) {
      throw asStorageError('layer', error)
    }
  }

  /**
   * The layer's tar, from `offset` on.
   * @yields its bytes, not verified
   */
  tar(offset = 0): AsyncGenerator<Uint8Array, void> {
    return tarOfChunks(
      this.index,
      readingAhead(this.index, (...run) => this.read(...run)),
      offset,
    )
  }

  async #readRest(first: number, count: number): Promise<Uint8Array> {
    const start = this.#restStarts[first] ?? 0
    const packed = Buffer.alloc((this.#restStarts[first + count] ?? 0) - start)
    await using file = await open(`${this.#directory}/rest`, 'r')
    await fill(file, packed, start)
    const chunks: Buffer[] = []
    for (let chunk = first; chunk < first + count; chunk++) {
      const from = (this.#restStarts[chunk] ?? 0) - start
      const to = (this.#restStarts[chunk + 1] ?? 0) - start
      chunks.push(await decompress(packed.subarray(from, to)))
    }
    return Buffer.concat(chunks)
  }

  async #readContent(first: number, count: number): Promise<Uint8Array> {
    const { sizes } = this.index
    const bytes = Buffer.alloc(sizes.subarray(first, first + count).reduce((a, b) => a + b, 0))
    let filled = 0
    const parts = [...this.#map.fileRanges(first, count)].map((stretch) => {
      const part = bytes.subarray(filled, (filled += stretch.length))
      return { ...stretch, part }
    })
    await eachOf(parts, FILES_AT_ONCE, async ({ path, offset, part }) => {
      const name = Buffer.from(`${this.#filesDirectory}/${path}`, 'latin1')
      await using file = await open(name, constants.O_RDONLY | constants.O_NOFOLLOW)
      await fill(file, part, offset)
    })
    return bytes
  }
}

/** One chunk after another of what is read in larger runs. */
export function readingAhead(
  { sizes, restCount }: LayerIndex,
  read: (first: number, count: number) => Promise<Uint8Array>,
): (chunk: number) => Promise<Uint8Array> {
  const nothing: Uint8Array = new Uint8Array(0)
  const runs = [
    { next: -1, bytes: nothing, end: restCount },
    { next: -1, bytes: nothing, end: sizes.length },
  ]
  return async (chunk) => {
    const run = runs[chunk < restCount ? 0 : 1]
    if (run === undefined) return nothing
    if (run.next !== chunk || run.bytes.length === 0) {
      let count = 0
      for (let ahead = 0; chunk + count < run.end && ahead < AHEAD_BYTES; count++) {
        ahead += sizes[chunk + count] ?? 0
      }
      run.bytes = await read(chunk, count)
    }
    const size = sizes[chunk] ?? 0
    const bytes = run.bytes.subarray(0, size)
    run.bytes = run.bytes.subarray(size)
    run.next = chunk + 1
    return bytes
  }
}

/** Reads until `bytes` are full. @throws STORAGE_CORRUPT when the file ends before */
async function fill(file: FileHandle, bytes: Buffer, position: number): Promise<void> {
  for (let filled = 0; filled < bytes.length;) {
    const left = bytes.length - filled
    const { bytesRead } = await file.read(bytes, filled, left, position + filled)
    if (bytesRead === 0) {
      throw new SwarmError('STORAGE_CORRUPT', 'layer: a file is shorter than it was')
    }
    filled += bytesRead
  }
}
