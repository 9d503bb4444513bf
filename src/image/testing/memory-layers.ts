/** In-memory layers for chunk transfer tests. The content does not have to be a valid tar. */
import { SwarmError } from '../../base/errors.ts'
import { ChunkedStream } from '../chunks/chunked-stream.ts'
import type { ChunkSource } from '../chunks/local-chunks.ts'
import { encodeIndex, type LayerIndex } from '../chunks/layer-index.ts'
import type { LayerTarget } from '../chunks/transfer/layer-exchange.ts'
import { sha256, type Digest } from '../oci/digest.ts'
import type { LayerSource } from '../unpack/layer-unpacker.ts'
import { toArray } from './image-fixtures.ts'

/** The layers of one node. */
export class MemoryLayers implements LayerTarget {
  readonly #layers = new Map<Digest, ChunkSource>()

  add(tar: Uint8Array): Digest {
    const diffId = sha256(tar)
    this.#layers.set(diffId, toChunkSource(tar))
    return diffId
  }

  has(diffId: Digest): boolean {
    return this.#layers.has(diffId)
  }

  indexedLayers(): readonly Digest[] {
    return [...this.#layers.keys()]
  }

  open(diffId: Digest): Promise<ChunkSource> {
    const layer = this.#layers.get(diffId)
    if (layer !== undefined) return Promise.resolve(layer)
    return Promise.reject(new SwarmError('NOT_FOUND', `layer ${diffId}: not found`))
  }

  async ensure({ diffId, read }: LayerSource): Promise<void> {
    const tar = Buffer.concat(await toArray(read()))
    if (sha256(tar) !== diffId)
      throw new SwarmError('INVALID_ARGUMENT', 'layer does not match its diff ID')
    this.add(tar)
  }
}

/** Indexes the whole content as metadata. */
function toChunkSource(tar: Uint8Array): ChunkSource {
  const stream = new ChunkedStream()
  stream.write(tar)
  stream.forceBoundary()
  const starts = [0]
  for (const size of stream.sizes) starts.push((starts.at(-1) ?? 0) + size)
  const index: LayerIndex = {
    sizes: Uint32Array.from(stream.sizes),
    digests: Buffer.concat(stream.digests),
    metadataCount: stream.sizes.length,
    runs: [tar.length],
  }
  const encoded = encodeIndex(index)
  return {
    index,
    indexDigest: sha256(encoded),
    encodedIndex: () => Promise.resolve(encoded),
    read: (first, count) => Promise.resolve(tar.subarray(starts[first], starts[first + count])),
  }
}
