/** Puts the tar of a layer together from its chunks. */
import { prefixSums, lastAtMost } from './offsets.ts'
import type { LayerIndex } from './layer-index.ts'

/** What comes next: bytes of the tar, or the chunk that is needed for them. */
type TarStep =
  | { readonly type: 'bytes'; readonly bytes: Uint8Array }
  | { readonly type: 'chunk'; readonly chunk: number }

/** Reads the content of a chunk. */
type ReadChunk = (chunk: number) => Promise<Uint8Array>

/** Small pieces are collected up to this size: each costs whoever reads them a call. */
const PIECE_BYTES = 128 << 10

const NOTHING: Uint8Array = new Uint8Array(0)

/** A way through the rest or through the content. */
interface Stream {
  /** Of its chunks. */
  readonly starts: Float64Array
  readonly firstChunk: number
  position: number
  /** What is left of the chunk at `position`, if that was read. */
  bytes: Uint8Array
}

/**
 * Walks through the tar from `offset` on.
 * @yields its steps; the content of the chunk in one is to be given to the next call
 */
export function* tarSteps(
  { sizes, restCount, runs }: LayerIndex,
  offset = 0,
): Generator<TarStep, void, Uint8Array | undefined> {
  const streams = [sizes.subarray(0, restCount), sizes.subarray(restCount)].map(
    (own, side): Stream => ({
      starts: prefixSums(own),
      firstChunk: side * restCount,
      position: 0,
      bytes: NOTHING,
    }),
  )
  let skipped = offset
  for (const [run, length] of runs.entries()) {
    const stream = streams[run % 2]
    if (stream === undefined) return
    const passed = Math.min(skipped, length)
    stream.position += passed
    skipped -= passed
    for (let left = length - passed; left > 0;) {
      if (stream.bytes.length === 0) {
        const chunk = lastAtMost(stream.starts, stream.position)
        const content = (yield { type: 'chunk', chunk: stream.firstChunk + chunk }) ?? NOTHING
        stream.bytes = content.subarray(stream.position - (stream.starts[chunk] ?? 0))
      }
      const bytes = stream.bytes.subarray(0, left)
      stream.bytes = stream.bytes.subarray(bytes.length)
      stream.position += bytes.length
      left -= bytes.length
      yield { type: 'bytes', bytes }
    }
  }
}

/**
 * The tar of a layer, from `offset` on.
 * @yields its bytes
 * @throws what `read` throws
 */
export async function* tarOfChunks(
  index: LayerIndex,
  read: ReadChunk,
  offset = 0,
): AsyncGenerator<Uint8Array> {
  let pieces: Uint8Array[] = []
  let length = 0
  let given: Uint8Array | undefined
  const steps = tarSteps(index, offset)
  for (let next = steps.next(); next.done !== true; next = steps.next(given)) {
    given = undefined
    const step = next.value
    if (step.type === 'chunk') {
      given = await read(step.chunk)
      continue
    }
    pieces.push(step.bytes)
    length += step.bytes.length
    if (length < PIECE_BYTES) continue
    yield Buffer.concat(pieces)
    pieces = []
    length = 0
  }
  if (length > 0) yield Buffer.concat(pieces)
}
