/** Presents manifests and packs of chunks to the chunk exchange, as layers that are in memory. */
import { at } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { CHUNK_DIGEST_BYTES, encodeIndex, type LayerIndex } from '../../image/chunks/layer-index.ts'
import type { ChunkSource, LocalLayers } from '../../image/chunks/local-chunks.ts'
import { prefixSums } from '../../image/chunks/offsets.ts'
import { sha256, type Digest } from '../../image/oci/digest.ts'
import { KEY_BYTES, splitIntoChunks, type ByteSource } from '../../volumes/scanning/segments.ts'

/** Builds a layer from the concatenated keys of chunks and their concatenated content. */
export function memoryLayer(keys: string, bytes: ByteSource): ChunkSource {
  const decoded = Buffer.from(keys, 'base64')
  const sizes = new Uint32Array(decoded.length / KEY_BYTES)
  const digests = Buffer.alloc(sizes.length * CHUNK_DIGEST_BYTES)
  for (const chunk of sizes.keys()) {
    const start = chunk * KEY_BYTES
    decoded.copy(digests, chunk * CHUNK_DIGEST_BYTES, start, start + CHUNK_DIGEST_BYTES)
    sizes[chunk] = decoded.readUInt16BE(start + CHUNK_DIGEST_BYTES) + 1
  }
  const index: LayerIndex = {
    sizes,
    digests,
    metadataCount: 0,
    runs: [0, bytes.length],
  }
  const encoded = encodeIndex(index)
  const starts = [...prefixSums(index.sizes)]
  return {
    index,
    indexDigest: sha256(encoded),
    isVerified: true,
    read: (first, count) =>
      Promise.resolve(bytes.subarray(at(starts, first), at(starts, first + count))),
    encodedIndex: () => Promise.resolve(encoded),
  }
}

export async function layerOfBytes(bytes: ByteSource): Promise<ChunkSource> {
  return memoryLayer(await splitIntoChunks(bytes), bytes)
}

/** Offers the layers that `current` returns, each under the digest of its index. */
export function localLayers(current: () => readonly ChunkSource[]): LocalLayers {
  return {
    indexedLayers: () => current().map(({ indexDigest }) => indexDigest),
    open(digest: Digest) {
      const layer = current().find(({ indexDigest }) => indexDigest === digest)
      if (layer !== undefined) return Promise.resolve(layer)
      return Promise.reject(new SwarmError('NOT_FOUND', `layer ${digest}: it is no longer offered`))
    },
  }
}
