/** An ordinary file as a source of chunks: a layer without metadata, named by the file's digest. */
import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { open } from 'node:fs/promises'
import { asStorageError } from '../../base/errors.ts'
import { digestFromHex, sha256, type Digest } from '../oci/digest.ts'
import { ChunkedStream } from './chunked-stream.ts'
import { encodeIndex, type LayerIndex } from './layer-index.ts'
import type { ChunkSource } from './local-chunks.ts'
import { prefixSums } from './offsets.ts'
import { readFully } from './stored-layer.ts'

/** Indexing this much takes about a millisecond, after which the event loop runs again. */
const READ_BYTES = 64 << 10

export class PlainFile implements ChunkSource {
  readonly digest: Digest
  readonly index: LayerIndex
  readonly indexDigest: Digest
  readonly #path: string
  readonly #starts: Float64Array

  /** Use this if the file's index is already known. */
  constructor(path: string, digest: Digest, index: LayerIndex) {
    this.#path = path
    this.#starts = prefixSums(index.sizes)
    this.digest = digest
    this.index = index
    this.indexDigest = sha256(encodeIndex(index))
  }

  /** Reads the whole file once, to index it. */
  static open(path: string): Promise<PlainFile> {
    return PlainFile.fromContent(path, createReadStream(path, { highWaterMark: READ_BYTES }))
  }

  /** Indexes a file whose content the caller has at hand, for example while it writes the file. */
  static async fromContent(path: string, content: AsyncIterable<Uint8Array>): Promise<PlainFile> {
    const hash = createHash('sha256')
    const chunks = new ChunkedStream()
    let sizeBytes = 0
    for await (const bytes of content) {
      hash.update(bytes)
      chunks.write(bytes)
      sizeBytes += bytes.length
    }
    chunks.forceBoundary()
    return new PlainFile(path, digestFromHex(hash.digest('hex')), {
      sizes: Uint32Array.from(chunks.sizes),
      digests: Buffer.concat(chunks.digests),
      metadataCount: 0,
      runs: [0, sizeBytes],
    })
  }

  get sizeBytes(): number {
    return this.#starts.at(-1) ?? 0
  }

  /** Reads chunks without verifying them. @throws STORAGE_CORRUPT if the file has shrunk */
  async read(first: number, count: number): Promise<Uint8Array> {
    const start = this.#starts[first] ?? 0
    const bytes = Buffer.alloc((this.#starts[first + count] ?? start) - start)
    try {
      await using file = await open(this.#path, 'r')
      await readFully(file, bytes, start)
      return bytes
    } catch (error) {
      throw asStorageError(`file ${this.#path}`, error)
    }
  }

  encodedIndex(): Promise<Uint8Array> {
    return Promise.resolve(encodeIndex(this.index))
  }
}
