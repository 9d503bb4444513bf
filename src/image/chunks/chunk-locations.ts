/**
 * Locates the chunks of an unpacked layer on disk. Content chunks are read from the layer's own
 * files, so nothing is stored twice. Metadata chunks are compressed individually and kept in one
 * separate file.
 */
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib'
import { SwarmError } from '../../base/errors.ts'
import type { LayerIndex } from './layer-index.ts'
import { lastAtMost, prefixSums } from './offsets.ts'
import { VarintReader, encodeVarints } from './varint.ts'

/**
 * Maximum decompressed size of the encoded locations. It is enough for half a million long paths.
 */
const LOCATIONS_BYTES_MAX = 2 ** 30

/**
 * Where a layer's chunks are stored on this node. This is kept out of the layer index, which is
 * identical on every node.
 */
export interface ChunkLocations {
  /** Compressed size of each metadata chunk, in order. */
  readonly metadataBytes: readonly number[]
  /** Paths of the non-empty files in tar order, as byte strings without a leading slash. */
  readonly paths: readonly string[]
}

/** A byte range of a file. */
interface FileRange {
  readonly path: string
  readonly offset: number
  readonly length: number
}

/** Encodes the locations for storage. */
export function encodeLocations({ metadataBytes, paths }: ChunkLocations): Uint8Array {
  const numbers = encodeVarints([metadataBytes.length, ...metadataBytes, paths.length])
  return zstdCompressSync(Buffer.concat([numbers, Buffer.from(paths.join('\0'), 'latin1')]))
}

/** @throws INVALID_ARGUMENT */
export function decodeLocations(bytes: Uint8Array): ChunkLocations {
  const plain = zstdDecompressSync(bytes, { maxOutputLength: LOCATIONS_BYTES_MAX })
  const reader = new VarintReader(plain)
  const metadataBytes = Array.from({ length: reader.next() }, () => reader.next())
  const count = reader.next()
  const text = Buffer.from(reader.readRemaining()).toString('latin1')
  const paths = count === 0 ? [] : text.split('\0')
  if (paths.length === count) return { metadataBytes, paths }
  throw new SwarmError('INVALID_ARGUMENT', 'layer: the file list is damaged')
}

/** Finds chunks in the files of a layer. */
export class ContentMap {
  readonly #paths: readonly string[]
  readonly #metadataCount: number
  /** Offset of each file in the content stream, followed by the end of the last file. */
  readonly #fileStarts: Float64Array
  /** Offset of each content chunk in the content stream, followed by the end of the last chunk. */
  readonly #chunkStarts: Float64Array

  constructor({ runs, sizes, metadataCount }: LayerIndex, { paths }: ChunkLocations) {
    this.#paths = paths
    this.#metadataCount = metadataCount
    const lengths = runs.filter((_, run) => run % 2 === 1)
    if (lengths.length !== paths.length) {
      throw new SwarmError('STORAGE_CORRUPT', 'layer: the index does not match the unpacked files')
    }
    this.#fileStarts = prefixSums(lengths)
    this.#chunkStarts = prefixSums(sizes.subarray(metadataCount))
  }

  /**
   * Maps `count` content chunks, starting at `first`, to the files that hold them.
   * @yields the file ranges in order
   */
  *fileRanges(first: number, count: number): Generator<FileRange, void> {
    const start = this.#chunkStarts[first - this.#metadataCount] ?? 0
    const end = this.#chunkStarts[first - this.#metadataCount + count] ?? 0
    for (let file = lastAtMost(this.#fileStarts, start), position = start; position < end; file++) {
      const fileStart = this.#fileStarts[file] ?? 0
      const length = Math.min(end, this.#fileStarts[file + 1] ?? 0) - position
      yield { path: this.#paths[file] ?? '', offset: position - fileStart, length }
      position += length
    }
  }
}
