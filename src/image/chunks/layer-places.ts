/**
 * Where the chunks of an unpacked layer are: content in the layer's own files, so that nothing is
 * stored twice; the rest, which files do not hold, compressed chunk by chunk in one file beside
 * them.
 */
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib'
import { SwarmError } from '../../base/errors.ts'
import type { LayerIndex } from './layer-index.ts'
import { lastAtMost, startsOf } from './starts.ts'
import { NaturalReader, encodeNaturals } from './varint.ts'

/** Largest description of places in bytes: half a million long paths. */
const PLACES_BYTES_MAX = 2 ** 30

/** What the index, which is the same everywhere, does not say. */
export interface LayerPlaces {
  /** Compressed bytes of each chunk of the rest, in their order. */
  readonly restBytes: readonly number[]
  /** Files with content, in the order of the tar: byte strings without a leading slash. */
  readonly paths: readonly string[]
}

/** A stretch of a file. */
interface Stretch {
  readonly path: string
  readonly offset: number
  readonly length: number
}

/** The places as they are stored. */
export function encodePlaces({ restBytes, paths }: LayerPlaces): Uint8Array {
  const numbers = encodeNaturals([restBytes.length, ...restBytes, paths.length])
  return zstdCompressSync(Buffer.concat([numbers, Buffer.from(paths.join('\0'), 'latin1')]))
}

/** @throws INVALID_ARGUMENT */
export function decodePlaces(bytes: Uint8Array): LayerPlaces {
  const plain = zstdDecompressSync(bytes, { maxOutputLength: PLACES_BYTES_MAX })
  const reader = new NaturalReader(plain)
  const restBytes = Array.from({ length: reader.next() }, () => reader.next())
  const count = reader.next()
  const text = Buffer.from(reader.rest()).toString('latin1')
  const paths = count === 0 ? [] : text.split('\0')
  if (paths.length === count) return { restBytes, paths }
  throw new SwarmError('INVALID_ARGUMENT', 'layer: its list of files is damaged')
}

/** Finds chunks in the files of a layer. */
export class ContentMap {
  readonly #paths: readonly string[]
  readonly #restCount: number
  /** Where each file begins in the content, and where the last one ends. */
  readonly #fileStarts: Float64Array
  /** The same of chunks. */
  readonly #chunkStarts: Float64Array

  constructor({ runs, sizes, restCount }: LayerIndex, { paths }: LayerPlaces) {
    this.#paths = paths
    this.#restCount = restCount
    const lengths = runs.filter((_, run) => run % 2 === 1)
    if (lengths.length !== paths.length) {
      throw new SwarmError('STORAGE_CORRUPT', 'layer: its index does not fit its files')
    }
    this.#fileStarts = startsOf(lengths)
    this.#chunkStarts = startsOf(sizes.subarray(restCount))
  }

  /**
   * The files that make up `count` chunks of content.
   * @yields the stretches in their order
   */
  *stretches(first: number, count: number): Generator<Stretch, void> {
    const start = this.#chunkStarts[first - this.#restCount] ?? 0
    const end = this.#chunkStarts[first - this.#restCount + count] ?? 0
    for (let file = lastAtMost(this.#fileStarts, start), at = start; at < end; file++) {
      const fileStart = this.#fileStarts[file] ?? 0
      const length = Math.min(end, this.#fileStarts[file + 1] ?? 0) - at
      yield { path: this.#paths[file] ?? '', offset: at - fileStart, length }
      at += length
    }
  }
}
