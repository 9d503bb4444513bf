/** Verifies the chunks of a received frame against the layer's index. */
import { SwarmError } from '../../../base/errors.ts'
import { runBytes } from '../chunk-file.ts'
import { matchesIndex } from '../chunked-stream.ts'
import type { LayerIndex } from '../layer-index.ts'
import { decompressChunks, type ChunkRun, type Frame } from './frame.ts'

/** A run of received chunks that has been verified against the index. */
export interface VerifiedRun {
  readonly run: ChunkRun
  readonly bytes: Uint8Array
  /**
   * The frame as received, if it is self-contained: complete and compressed without a dictionary.
   */
  readonly packed: Uint8Array | undefined
}

/**
 * Returns the complete chunks of a frame.
 * @throws INVALID_ARGUMENT if they do not match the index
 */
export async function verifyRun(
  index: LayerIndex,
  frame: Frame,
  dictionary?: Uint8Array,
): Promise<VerifiedRun> {
  const { header } = frame
  const content = await decompressChunks(frame, runBytes(index, header), dictionary)
  const run = { first: header.first, count: countCompleteChunks(index, header, content.length) }
  const bytes = content.subarray(0, runBytes(index, run))
  if (!matchesIndex(index, run, bytes)) {
    throw new SwarmError('INVALID_ARGUMENT', 'chunks: content does not match the index')
  }
  const isIndependent = dictionary === undefined && run.count === header.count
  return { run, bytes, packed: isIndependent ? frame.packed : undefined }
}

/** Returns how many chunks of a run fit completely in its first `bytes` bytes. */
function countCompleteChunks(
  { sizes }: LayerIndex,
  { first, count }: ChunkRun,
  bytes: number,
): number {
  let complete = 0
  for (let remaining = bytes; complete < count; complete++) {
    remaining -= sizes[first + complete] ?? 0
    if (remaining < 0) break
  }
  return complete
}
