/** Compresses runs of chunks for a peer, using layers that the peer already has as dictionaries. */
import { BoundedMap } from '../../../base/bounded-map.ts'
import { SwarmError } from '../../../base/errors.ts'
import type { Digest } from '../../oci/digest.ts'
import { Alignment } from '../alignment.ts'
import type { ChunkSource, LocalLayers } from '../local-chunks.ts'
import { matchesIndex } from '../chunked-stream.ts'
import { compressChunks, type ChunkRun, type Frame, type FrameHeader } from './frame.ts'

/** Number of alignments to cache. */
const CACHED_ALIGNMENTS_MAX = 4

/** The node that will receive a frame. */
interface Receiver {
  /** True on a low-bandwidth link, where higher compression pays off. */
  readonly isThin: boolean
  /**
   * Diff IDs of the receiver's complete layers, starting with the one most similar to the layer
   * being sent.
   */
  readonly bases: readonly Digest[]
}

interface Dictionary {
  readonly range: NonNullable<FrameHeader['dictionary']>
  readonly bytes: Uint8Array
}

export class FramePacker {
  readonly #layers: LocalLayers
  readonly #alignments = new BoundedMap<string, Alignment>(CACHED_ALIGNMENTS_MAX)

  constructor(layers: LocalLayers) {
    this.#layers = layers
  }

  /** @throws STORAGE_CORRUPT if the local chunks are damaged */
  async buildFrame(
    source: ChunkSource,
    run: ChunkRun,
    { isThin, bases }: Receiver,
  ): Promise<Frame> {
    const bytes = await source.read(run.first, run.count)
    if (source.isVerified !== true && !matchesIndex(source.index, run, bytes)) {
      throw new SwarmError('STORAGE_CORRUPT', 'layer: the copy on the sending node is damaged')
    }
    const found = await this.#findDictionary(source, bases, run)
    return found === undefined
      ? { header: run, packed: await compressChunks(bytes, isThin ? 'high' : 'fast') }
      : {
          header: { ...run, dictionary: found.range },
          packed: await compressChunks(bytes, 'dictionary', found.bytes),
        }
  }

  async #findDictionary(
    source: ChunkSource,
    bases: readonly Digest[],
    run: ChunkRun,
  ): Promise<Dictionary | undefined> {
    const existing = new Set(this.#layers.indexedLayers())
    const base = bases.findIndex((diffId) => existing.has(diffId))
    const diffId = bases[base]
    if (diffId === undefined) return undefined
    const layer = await this.#layers.open(diffId)
    const range = this.#alignment(layer, source).dictionaryFor(run)
    if (range === undefined) return undefined
    const bytes = await layer.read(range.first, range.count)
    return { range: { ...range, base: base + 1 }, bytes }
  }

  #alignment(base: ChunkSource, target: ChunkSource): Alignment {
    const cacheKey = `${base.indexDigest} ${target.indexDigest}`
    const existing = this.#alignments.get(cacheKey) ?? new Alignment(base.index, target.index)
    this.#alignments.set(cacheKey, existing)
    return existing
  }
}
