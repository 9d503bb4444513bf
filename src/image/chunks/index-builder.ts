/**
 * Builds a layer's index while the layer is unpacked, and saves the tar metadata that cannot be
 * recovered from the unpacked files. The result must be verified before use, because no other copy
 * of the layer is kept.
 */
import { createHash } from 'node:crypto'
import { closeSync, openSync, readSync, writeSync } from 'node:fs'
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib'
import { digestFromHex, type Digest } from '../oci/digest.ts'
import { CHUNK_BYTES } from './chunker.ts'
import { ChunkedStream } from './chunked-stream.ts'
import type { LayerIndex } from './layer-index.ts'
import { ContentMap, type ChunkLocations } from './chunk-locations.ts'
import { prefixSums } from './offsets.ts'
import { tarSteps } from './tar-assembly.ts'

/** A non-empty file in the layer. */
export interface FileWithContent {
  /** The file's path as a byte string, without a leading slash. */
  readonly path: string
  readonly sizeBytes: number
}

/** Consumes a tar that the caller has split into file content and metadata. */
export class IndexBuilder {
  /** File descriptor of the metadata file, open for reading and writing. */
  readonly #metadataFile: number
  readonly #metadata = new ChunkedStream((pieces) => this.#writeMetadataChunk(pieces))
  readonly #content = new ChunkedStream()
  readonly #metadataBytes: number[] = []
  readonly #paths: string[] = []
  readonly #runs: number[] = [0]

  /** `metadataFile` is the descriptor of an open, empty file. */
  constructor(metadataFile: number) {
    this.#metadataFile = metadataFile
  }

  /** Adds tar bytes that are not file content, such as headers and padding. */
  addMetadata(bytes: Uint8Array): void {
    if (bytes.length === 0) return
    if (this.#runs.length % 2 === 0) this.#runs.push(0)
    this.#runs[this.#runs.length - 1] = (this.#runs.at(-1) ?? 0) + bytes.length
    this.#metadata.write(bytes)
  }

  /**
   * Adds file content. A file of at least the average chunk size starts a new chunk, so that its
   * chunks do not depend on the preceding data.
   */
  addContent(bytes: Uint8Array, { path, sizeBytes }: FileWithContent): void {
    const isStartOfFile = this.#runs.length % 2 === 1
    if (isStartOfFile) {
      if (sizeBytes >= CHUNK_BYTES.average) this.#content.forceBoundary()
      this.#runs.push(0)
      this.#paths.push(path)
    }
    this.#runs[this.#runs.length - 1] = (this.#runs.at(-1) ?? 0) + bytes.length
    this.#content.write(bytes)
    const isEndOfFile = this.#runs.at(-1) === sizeBytes
    if (isEndOfFile && sizeBytes >= CHUNK_BYTES.average) this.#content.forceBoundary()
  }

  /** Returns the finished index and chunk locations. Call it once, at the end of the tar. */
  finish(): { readonly index: LayerIndex; readonly locations: ChunkLocations } {
    this.#metadata.forceBoundary()
    this.#content.forceBoundary()
    const streams = [this.#metadata, this.#content]
    const index = {
      sizes: Uint32Array.from(streams.flatMap(({ sizes }) => sizes)),
      digests: Buffer.concat(streams.flatMap(({ digests }) => digests)),
      metadataCount: this.#metadata.sizes.length,
      runs: this.#runs,
    }
    return { index, locations: { metadataBytes: this.#metadataBytes, paths: this.#paths } }
  }

  #writeMetadataChunk(pieces: readonly Uint8Array[]): void {
    const compressed = zstdCompressSync(Buffer.concat(pieces))
    for (let written = 0; written < compressed.length;) {
      written += writeSync(this.#metadataFile, compressed, written)
    }
    this.#metadataBytes.push(compressed.length)
  }
}

/** Returns the digest of the tar reassembled from a layer that is unpacked in `root`. */
export function hashUnpackedLayer(
  { index, locations }: { readonly index: LayerIndex; readonly locations: ChunkLocations },
  metadataFile: number,
  root: string,
): Digest {
  const map = new ContentMap(index, locations)
  const metadataStarts = prefixSums(locations.metadataBytes)
  const hash = createHash('sha256')
  const readMetadata = (chunk: number): Uint8Array => {
    const compressed = Buffer.alloc(locations.metadataBytes[chunk] ?? 0)
    readSync(metadataFile, compressed, 0, compressed.length, metadataStarts[chunk] ?? 0)
    return zstdDecompressSync(compressed)
  }
  const readContent = (chunk: number): Uint8Array => {
    const bytes = Buffer.alloc(index.sizes[chunk] ?? 0)
    let filled = 0
    for (const { path, offset, length } of map.fileRanges(chunk, 1)) {
      const file = openSync(Buffer.from(`${root}/${path}`, 'latin1'), 'r')
      readSync(file, bytes, filled, length, offset)
      closeSync(file)
      filled += length
    }
    return bytes
  }
  const steps = tarSteps(index)
  let chunkBytes: Uint8Array | undefined
  for (let next = steps.next(); next.done !== true; next = steps.next(chunkBytes)) {
    const step = next.value
    if (step.type === 'bytes') {
      hash.update(step.bytes)
      chunkBytes = undefined
    } else {
      chunkBytes =
        step.chunk < index.metadataCount ? readMetadata(step.chunk) : readContent(step.chunk)
    }
  }
  return digestFromHex(hash.digest('hex'))
}
