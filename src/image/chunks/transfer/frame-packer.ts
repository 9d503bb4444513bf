/** Packs runs of chunks for a node, with what that node has already. */
import { BoundedMap } from '../../../base/bounded-map.ts'
import { SwarmError } from '../../../base/errors.ts'
import type { Digest } from '../../oci/digest.ts'
import { Alignment } from '../alignment.ts'
import type { ChunkSource, LocalLayers } from '../local-chunks.ts'
import { matchesIndex } from '../chunked-stream.ts'
import { pack } from './frame.ts'
import type { ChunkRun, Frame, FrameHeader } from './frame.ts'

/** Alignments that are remembered. */
const ALIGNMENTS_REMEMBERED = 4

/** What is known of the node that gets a frame. */
interface Receiver {
  /** Its link is thin: compressing more pays. */
  readonly isThin: boolean
  /** Whole layers that it has, those first that resemble the layer most. */
  readonly bases: readonly Digest[]
}

interface Dictionary {
  readonly place: NonNullable<FrameHeader['dictionary']>
  readonly bytes: Uint8Array
}

/** Makes frames. */
export class FramePacker {
  readonly #layers: LocalLayers
  readonly #alignments = new BoundedMap<string, Alignment>(ALIGNMENTS_REMEMBERED)

  constructor(layers: LocalLayers) {
    this.#layers = layers
  }

  /** @throws STORAGE_CORRUPT when the chunks are damaged here */
  async frame(source: ChunkSource, run: ChunkRun, { isThin, bases }: Receiver): Promise<Frame> {
    const bytes = await source.read(run.first, run.count)
    if (!matchesIndex(source.index, run, bytes)) {
      throw new SwarmError('STORAGE_CORRUPT', 'layer: is damaged on the node that has it')
    }
    const found = await this.#dictionary(source, bases, run)
    return found === undefined
      ? { header: run, packed: await pack(bytes, isThin ? 'much' : 'little') }
      : {
          header: { ...run, dictionary: found.place },
          packed: await pack(bytes, 'dictionary', found.bytes),
        }
  }

  async #dictionary(
    source: ChunkSource,
    bases: readonly Digest[],
    run: ChunkRun,
  ): Promise<Dictionary | undefined> {
    const known = new Set(this.#layers.wholeLayers())
    const base = bases.findIndex((diffId) => known.has(diffId))
    const diffId = bases[base]
    if (diffId === undefined) return undefined
    const layer = await this.#layers.open(diffId)
    const place = this.#alignment(layer, source).dictionaryFor(run)
    if (place === undefined) return undefined
    const bytes = await layer.read(place.first, place.count)
    return { place: { ...place, base: base + 1 }, bytes }
  }

  #alignment(base: ChunkSource, target: ChunkSource): Alignment {
    const name = `${base.indexDigest} ${target.indexDigest}`
    const known = this.#alignments.get(name) ?? new Alignment(base.index, target.index)
    this.#alignments.set(name, known)
    return known
  }
}
