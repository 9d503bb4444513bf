/** Where the files of a channel come from. */
import { isSwarmError } from '../../../base/errors.ts'
import { INDEX_BYTES_MAX, parseIndex, type ChannelIndex } from './channel-index.ts'
import { Setback } from './setback.ts'

export interface Piece {
  /** The position in the file. A source may start at 0 although it was asked for more. */
  readonly offset: number
  readonly data: Uint8Array
}

/** Both methods throw a {@link Setback}. */
export interface Source {
  index(signal: AbortSignal): Promise<ChannelIndex>
  /** Call {@link index} first. */
  read(name: string, offset: number, signal: AbortSignal): AsyncIterable<Piece>
}

/** An invalid index counts as unreachable, because it is often the login page of a network. */
export async function collectIndex(pieces: AsyncIterable<Piece>): Promise<ChannelIndex> {
  const chunks: Uint8Array[] = []
  for await (const { offset, data } of pieces) {
    chunks.push(data)
    if (offset + data.length > INDEX_BYTES_MAX) break
  }
  try {
    return parseIndex(Buffer.concat(chunks))
  } catch (error) {
    throw isSwarmError(error) ? new Setback('unreachable', error.message) : error
  }
}
