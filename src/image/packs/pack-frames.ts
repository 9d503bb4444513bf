/**
 * The frames of a pack are those of the chunk exchange. They are grouped by entry, and each group
 * ends with a frame of no chunks.
 */
import { encodeHeader, type Frame } from '../chunks/transfer/frame.ts'
import { invalidPack } from './catalogue.ts'

export const END_OF_ENTRY = encodeHeader({
  header: { first: 0, count: 0 },
  packed: new Uint8Array(),
})

/**
 * Reads the next group from `frames`.
 * @yields the frames of one entry
 * @throws INVALID_ARGUMENT
 */
export async function* framesOfEntry(frames: AsyncIterator<Frame>): AsyncGenerator<Frame, void> {
  for (;;) {
    const next = await frames.next()
    if (next.done === true) throw invalidPack('its chunks are truncated')
    if (next.value.header.count === 0) return
    yield next.value
  }
}

/** Reads to the end, which is where a source checks its digest. @throws INVALID_ARGUMENT */
export async function assertEnd(frames: AsyncIterator<Frame>): Promise<void> {
  if ((await frames.next()).done !== true) throw invalidPack('it has chunks that it does not list')
}
