/** Reassembles a layer's tar from its chunks. */
import { prefixSums, lastAtMost } from './offsets.ts'
import type { LayerIndex } from './layer-index.ts'

/** Either the next bytes of the tar, or a request for the chunk that contains them. */
type TarStep =
  | { readonly type: 'bytes'; readonly bytes: Uint8Array }
  | { readonly type: 'chunk'; readonly chunk: number }

/** Reads the content of a chunk. */
type ReadChunk = (chunk: number) => Promise<Uint8Array>

/**
 * Small pieces are batched up to this size, to reduce the number of calls that the consumer makes.
 */
const PIECE_BYTES = 128 << 10

const EMPTY: Uint8Array = new Uint8Array(0)

/** A cursor into the metadata stream or the content stream. */
interface StreamCursor {
  /** Offsets of the stream's chunks. */
  readonly starts: Float64Array
  readonly firstChunk: number
  position: number
  /** The remainder of the chunk at `position`, if that chunk has been read. */
  bytes: Uint8Array
}

/**
 * Walks the tar, starting at `offset`.
 * @yields steps; after a `chunk` step, pass that chunk's content to the next call
 */
export function* tarSteps(
  { sizes, metadataCount, runs }: LayerIndex,
  offset = 0,
): Generator<TarStep, void, Uint8Array | undefined> {
  const streams = [sizes.subarray(0, metadataCount), sizes.subarray(metadataCount)].map(
    (streamSizes, streamIndex): StreamCursor => ({
      starts: prefixSums(streamSizes),
      firstChunk: streamIndex * metadataCount,
      position: 0,
      bytes: EMPTY,
    }),
  )
  let toSkip = offset
  for (const [run, length] of runs.entries()) {
    const stream = streams[run % 2]
    if (stream === undefined) return
    const skipped = Math.min(toSkip, length)
    stream.position += skipped
    toSkip -= skipped
    for (let remaining = length - skipped; remaining > 0;) {
      if (stream.bytes.length === 0) {
        const chunk = lastAtMost(stream.starts, stream.position)
        const content = (yield { type: 'chunk', chunk: stream.firstChunk + chunk }) ?? EMPTY
        stream.bytes = content.subarray(stream.position - (stream.starts[chunk] ?? 0))
      }
      const bytes = stream.bytes.subarray(0, remaining)
      stream.bytes = stream.bytes.subarray(bytes.length)
      stream.position += bytes.length
      remaining -= bytes.length
      yield { type: 'bytes', bytes }
    }
  }
}

/**
 * Streams the tar of a layer, starting at `offset`.
 * @yields the bytes of the tar
 * @throws any error from `read`
 */
export async function* assembleTar(
  index: LayerIndex,
  read: ReadChunk,
  offset = 0,
): AsyncGenerator<Uint8Array> {
  let pieces: Uint8Array[] = []
  let length = 0
  let chunkBytes: Uint8Array | undefined
  const steps = tarSteps(index, offset)
  for (let next = steps.next(); next.done !== true; next = steps.next(chunkBytes)) {
    chunkBytes = undefined
    const step = next.value
    if (step.type === 'chunk') {
      chunkBytes = await read(step.chunk)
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
