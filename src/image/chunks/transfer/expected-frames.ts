/** Validates each frame header against the request before any of its fields are used. */
import { SwarmError } from '../../../base/errors.ts'
import { runBytes } from '../chunk-file.ts'
import type { ChunksRequest } from './chunk-protocol.ts'
import { ChunkSet } from '../chunk-set.ts'
import { DICTIONARY_BYTES_MAX, FRAME_BYTES_MAX, type ChunkRun, type FrameHeader } from './frame.ts'
import type { LayerIndex } from '../layer-index.ts'

/** Tracks the frames of one response, which may contain each requested chunk at most once. */
export class ExpectedFrames {
  readonly #index: LayerIndex
  readonly #pending: ChunkSet
  readonly #baseCount: number

  constructor(index: LayerIndex, { wanted, bases }: Pick<ChunksRequest, 'wanted' | 'bases'>) {
    this.#index = index
    this.#pending = new ChunkSet(index.sizes.length, wanted)
    this.#baseCount = bases.length
  }

  /** @throws INVALID_ARGUMENT */
  accept(header: FrameHeader): void {
    const { first, count, dictionary } = header
    if (!isValidRun(this.#index, header, FRAME_BYTES_MAX))
      throw invalidChunks('do not belong to the layer')
    if (dictionary !== undefined && dictionary.base > this.#baseCount) {
      throw invalidChunks('use a base layer that was not offered')
    }
    for (let chunk = first; chunk < first + count; chunk++) {
      if (!this.#pending.has(chunk)) throw invalidChunks('were not requested, or were sent twice')
      this.#pending.delete(chunk)
    }
  }
}

/** @throws INVALID_ARGUMENT unless `run` is a valid dictionary in the layer `base` */
export function assertDictionary(base: LayerIndex, run: ChunkRun): void {
  if (!isValidRun(base, run, DICTIONARY_BYTES_MAX))
    throw invalidChunks('reference an invalid dictionary')
}

/** A valid run is non-empty and lies entirely in the metadata stream or the content stream. */
function isValidRun(index: LayerIndex, run: ChunkRun, maxBytes: number): boolean {
  const end = run.first < index.metadataCount ? index.metadataCount : index.sizes.length
  return run.count > 0 && run.first + run.count <= end && runBytes(index, run) <= maxBytes
}

function invalidChunks(problem: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `the chunks ${problem}`)
}
