/** Chunks that this node has: where they are read, and which of a layer are here already. */
import type { Digest } from '../oci/digest.ts'
import type { ChunkSet } from './chunk-set.ts'
import { CHUNK_DIGEST_BYTES } from './layer-index.ts'
import type { LayerIndex } from './layer-index.ts'

/** Chunks that can be read and sent. */
export interface ChunkSource {
  readonly index: LayerIndex
  readonly indexDigest: Digest
  /** Which chunks are here; undefined: all. */
  readonly held?: ChunkSet
  /** The content of a run of chunks that are here. */
  read(first: number, count: number): Promise<Uint8Array>
  encodedIndex(): Promise<Uint8Array>
}

/** The layers of this node that chunks may be taken from. */
export interface OwnLayers {
  /** Whole ones. */
  wholeLayers(): readonly Digest[]
  open(diffId: Digest): Promise<ChunkSource>
}

/** Where a chunk is. */
export interface OwnChunk {
  readonly diffId: Digest
  readonly chunk: number
}

/** Chunks by the beginnings of their digests, one after another. */
interface WantedChunks {
  readonly keys: Buffer
  readonly keyBytes: number
  /** How many are of the rest; absent: unknown, and then it does not matter. */
  readonly restCount?: number
}

/** What is here of a layer. */
export interface FoundChunks {
  readonly own: Map<number, OwnChunk>
  /** Layers that have chunks of it, those with most first. */
  readonly bases: readonly Digest[]
}

/** Layers whose chunks are most of use as dictionaries. */
const BASES_MAX = 3

/** Looks for chunks in all whole layers of this node. */
export async function findChunks(
  layers: OwnLayers,
  { keys, keyBytes, restCount }: WantedChunks,
): Promise<FoundChunks> {
  const wanted = new Map<string, number[]>()
  for (let chunk = 0; chunk * keyBytes < keys.length; chunk++) {
    const key = keys.toString('latin1', chunk * keyBytes, (chunk + 1) * keyBytes)
    const places = wanted.get(key)
    if (places === undefined) wanted.set(key, [chunk])
    else places.push(chunk)
  }
  const own = new Map<number, OwnChunk>()
  const shared = new Map<Digest, number>()
  for (const diffId of layers.wholeLayers()) {
    const { index } = await layers.open(diffId)
    for (const [chunk, size] of index.sizes.entries()) {
      const start = chunk * CHUNK_DIGEST_BYTES
      const places = wanted.get(index.digests.toString('latin1', start, start + keyBytes))
      if (places === undefined) continue
      shared.set(diffId, (shared.get(diffId) ?? 0) + size)
      for (const place of places) {
        const isSameSide = restCount === undefined || place < restCount === chunk < index.restCount
        if (isSameSide && !own.has(place)) own.set(place, { diffId, chunk })
      }
    }
  }
  const bases = [...shared].toSorted(([, a], [, b]) => b - a).map(([diffId]) => diffId)
  return { own, bases: bases.slice(0, BASES_MAX) }
}
