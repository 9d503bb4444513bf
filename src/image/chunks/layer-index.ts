/**
 * A layer index describes a layer's uncompressed tar as a list of chunks, each with its size and
 * digest.
 *
 * A tar alternates between file content and metadata (headers with names and times, and padding).
 * The two are separated and chunked as independent streams, so new timestamps do not affect content
 * chunks, and a file that moves keeps its chunks.
 *
 * ```
 *   tar      │h1│ file 1 │h2│ file 2 │h3 h4 …│      runs: h1, file 1, h2, file 2, h3+h4+…
 *   chunks   metadata first: h1h2h3h4…, then content: file 1 file 2 …
 * ```
 *
 * The same tar produces a byte-identical index on every node. The index is only used to decide what
 * to fetch; the result is verified against the digest of the whole tar.
 */
import { SwarmError } from '../../base/errors.ts'
import { CHUNK_BYTES } from './chunker.ts'
import { VarintReader, encodeVarints } from './varint.ts'
import { sum } from '../../base/numbers.ts'

/** Must be incremented whenever the same tar would produce a different encoded index. */
const VERSION = 1

/**
 * Length to which a chunk's SHA-256 is truncated. This is enough to look up chunks and detect
 * damage; the layer's full digest protects against forgery.
 */
export const CHUNK_DIGEST_BYTES = 16

/** Maximum number of chunks or runs in a layer. No layer that `unpack/` accepts has this many. */
const COUNT_MAX = 8_000_000

/** Chunks are numbered from 0, with the metadata chunks first. */
export interface LayerIndex {
  /** Size of each chunk in bytes. */
  readonly sizes: Uint32Array
  /** Concatenated chunk digests, {@link CHUNK_DIGEST_BYTES} bytes each. */
  readonly digests: Buffer
  /** Number of metadata chunks. */
  readonly metadataCount: number
  /** Alternating lengths of metadata and content in bytes, in tar order, starting with metadata. */
  readonly runs: readonly number[]
}

/** Returns a chunk's digest as a string for use as a map key. */
export function chunkKey({ digests }: Pick<LayerIndex, 'digests'>, chunk: number): string {
  const start = chunk * CHUNK_DIGEST_BYTES
  return digests.toString('latin1', start, start + CHUNK_DIGEST_BYTES)
}

/** Encodes an index for storage and transfer. */
export function encodeIndex({ sizes, digests, metadataCount, runs }: LayerIndex): Uint8Array {
  const header = [VERSION, metadataCount, sizes.length, runs.length]
  return Buffer.concat([encodeVarints([...header, ...sizes, ...runs]), digests])
}

/** @throws INVALID_ARGUMENT if the bytes are not a valid index */
export function decodeIndex(bytes: Uint8Array): LayerIndex {
  const reader = new VarintReader(bytes)
  if (reader.next() !== VERSION) throw invalidIndex('unsupported version')
  const [metadataCount, count, runCount] = [reader.next(), reader.next(), reader.next()]
  if (metadataCount > count || count > COUNT_MAX || runCount > COUNT_MAX)
    throw invalidIndex('too large')
  const sizes = Uint32Array.from({ length: count }, () => checkChunkSize(reader.next()))
  const runs = Array.from({ length: runCount }, () => reader.next())
  // Copy the digests into an unpooled buffer: the index is long-lived, and a slice would keep 64 KB
  // of Node's buffer pool alive.
  const encoded = reader.readBytes(count * CHUNK_DIGEST_BYTES)
  const digests = Buffer.alloc(encoded.length)
  digests.set(encoded)
  if (!reader.isAtEnd) throw invalidIndex('unexpected trailing bytes')
  const index = { sizes, digests, metadataCount, runs }
  const isConsistent = [sizes.subarray(0, metadataCount), sizes.subarray(metadataCount)].every(
    (streamSizes, parity) => sum(runs.filter((_, run) => run % 2 === parity)) === sum(streamSizes),
  )
  if (!isConsistent) throw invalidIndex('run lengths do not match chunk sizes')
  return index
}

/** Returns the size of the whole tar. */
export function tarSizeBytes({ sizes }: LayerIndex): number {
  return sum(sizes)
}

/**
 * Returns a lower bound for the layer's disk usage. Repeated chunks count once, because they may be
 * zeros, which use no space.
 */
export function uniqueChunkBytes(index: LayerIndex): number {
  const seen = new Set<string>()
  let bytes = 0
  for (const [chunk, size] of index.sizes.entries()) {
    const key = chunkKey(index, chunk)
    if (!seen.has(key)) bytes += size
    seen.add(key)
  }
  return bytes
}

function checkChunkSize(size: number): number {
  if (size > 0 && size <= CHUNK_BYTES.max) return size
  throw invalidIndex('invalid chunk size')
}

function invalidIndex(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `layer index: ${reason}`)
}
