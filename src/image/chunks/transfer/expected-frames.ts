/** Checks the header of each frame against the request, before its numbers are used. */
import { SwarmError } from '../../../base/errors.ts'
import { bytesOf } from '../chunk-file.ts'
import type { ChunksQuestion } from './chunk-protocol.ts'
import { ChunkSet } from '../chunk-set.ts'
import { DICTIONARY_BYTES_MAX, FRAME_BYTES_MAX } from './frame.ts'
import type { ChunkRun, FrameHeader } from './frame.ts'
import type { LayerIndex } from '../layer-index.ts'

/** The frames that may answer one request: each requested chunk at most once. */
export class ExpectedFrames {
  readonly #index: LayerIndex
  readonly #pending: ChunkSet
  readonly #baseCount: number

  constructor(index: LayerIndex, { wanted, bases }: Pick<ChunksQuestion, 'wanted' | 'bases'>) {
    this.#index = index
    this.#pending = new ChunkSet(index.sizes.length, wanted)
    this.#baseCount = bases.length
  }

  /** @throws INVALID_ARGUMENT */
  accept(header: FrameHeader): void {
    const { first, count, dictionary } = header
    if (!isRunOf(this.#index, header, FRAME_BYTES_MAX)) throw invalid('are not those of the layer')
    if (dictionary !== undefined && dictionary.base > this.#baseCount) {
      throw invalid('are packed with a layer that was not offered')
    }
    for (let chunk = first; chunk < first + count; chunk++) {
      if (!this.#pending.has(chunk)) throw invalid('were not requested, or were sent twice')
      this.#pending.delete(chunk)
    }
  }
}

/** @throws INVALID_ARGUMENT unless `run` can be a dictionary from the layer with this index */
export function assertDictionary(base: LayerIndex, run: ChunkRun): void {
  if (!isRunOf(base, run, DICTIONARY_BYTES_MAX)) throw invalid('name an impossible dictionary')
}

/** A run is not empty, and lies entirely in the rest or entirely in the content. */
function isRunOf(index: LayerIndex, run: ChunkRun, bytesMax: number): boolean {
  const end = run.first < index.restCount ? index.restCount : index.sizes.length
  return run.count > 0 && run.first + run.count <= end && bytesOf(index, run) <= bytesMax
}

function invalid(problem: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `chunks: ${problem}`)
}
