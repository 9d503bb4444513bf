/** Finds the chunks of a layer that this node already has in other layers. */
import { unlessDamaged } from '../../base/damaged-file.ts'
import type { Digest } from '../oci/digest.ts'
import type { ChunkSet } from './chunk-set.ts'
import { CHUNK_DIGEST_BYTES, type LayerIndex } from './layer-index.ts'

/** A complete or partial layer whose chunks can be read and sent to peers. */
export interface ChunkSource {
  readonly index: LayerIndex
  readonly indexDigest: Digest
  /** The chunks that are available; undefined if all of them are. */
  readonly held?: ChunkSet
  /** Set if the chunks are in memory and have been verified, so that no disk can damage them. */
  readonly isVerified?: boolean
  /** Reads a run of available chunks. */
  read(first: number, count: number): Promise<Uint8Array>
  encodedIndex(): Promise<Uint8Array>
}

/** The local layers whose chunks can be reused. */
export interface LocalLayers {
  /** Returns the diff IDs of the complete layers. */
  indexedLayers(): readonly Digest[]
  open(diffId: Digest): Promise<ChunkSource>
}

/** The location of a chunk in a local layer. */
export interface LocalChunk {
  readonly diffId: Digest
  readonly chunk: number
}

/** The chunks to look for, as concatenated digest prefixes of `keyBytes` each. */
interface ChunkQuery {
  readonly keys: Buffer
  readonly keyBytes: number
  /** Number of metadata chunks. If undefined, a chunk may match in either stream. */
  readonly metadataCount?: number
}

/** The chunks of a layer that are available locally. */
export interface FoundChunks {
  readonly localChunks: Map<number, LocalChunk>
  /** The local layers that share chunks with the layer, in descending order of shared bytes. */
  readonly bases: readonly Digest[]
}

/** Maximum number of base layers to use for compression dictionaries. */
const BASES_MAX = 3

/** Searches all complete local layers for the given chunks. */
export async function findChunks(
  layers: LocalLayers,
  { keys, keyBytes, metadataCount }: ChunkQuery,
): Promise<FoundChunks> {
  const positionsByKey = new Map<string, number[]>()
  for (let chunk = 0; chunk * keyBytes < keys.length; chunk++) {
    const key = keys.toString('latin1', chunk * keyBytes, (chunk + 1) * keyBytes)
    const positions = positionsByKey.get(key)
    if (positions === undefined) positionsByKey.set(key, [chunk])
    else positions.push(chunk)
  }
  const localChunks = new Map<number, LocalChunk>()
  const sharedBytes = new Map<Digest, number>()
  for (const diffId of layers.indexedLayers()) {
    const { index } = (await layers.open(diffId).catch(unlessDamaged)) ?? {}
    if (index === undefined) continue
    for (const [chunk, size] of index.sizes.entries()) {
      const start = chunk * CHUNK_DIGEST_BYTES
      const positions = positionsByKey.get(
        index.digests.toString('latin1', start, start + keyBytes),
      )
      if (positions === undefined) continue
      sharedBytes.set(diffId, (sharedBytes.get(diffId) ?? 0) + size)
      for (const position of positions) {
        const isSameStream =
          metadataCount === undefined || position < metadataCount === chunk < index.metadataCount
        if (isSameStream && !localChunks.has(position)) localChunks.set(position, { diffId, chunk })
      }
    }
  }
  const bases = [...sharedBytes].toSorted(([, a], [, b]) => b - a).map(([diffId]) => diffId)
  return { localChunks, bases: bases.slice(0, BASES_MAX) }
}
