/**
 * Chunks on the wire: a run of chunks that stand side by side in a layer, compressed together.
 * Where both nodes have a former version of the layer, the part of it that stands in the run's
 * place is the compressor's dictionary: then a changed program costs little more than its changes.
 *
 * ```
 *  first chunk │ chunks │ dictionary: layer, first chunk, chunks │ packed bytes │ packed …
 *  ─────────────────── each a number of four bytes ─────────────────────────────┘
 * ```
 */
import { promisify } from 'node:util'
import { constants, zstdCompress, zstdDecompress } from 'node:zlib'
import { SwarmError } from '../../../base/errors.ts'

const compress = promisify(zstdCompress)
const decompress = promisify(zstdDecompress)

/** Largest content of a frame: larger ones pack better, and more is lost with a broken link. */
export const FRAME_BYTES_MAX = 4 << 20
/** Largest dictionary. */
export const DICTIONARY_BYTES_MAX = 8 << 20
/** Largest index of a layer. */
const UNPACKED_BYTES_MAX = 256 << 20
/** log2 of what the compressor looks back over: dictionary and content. */
const WINDOW_LOG = 24

const HEADER_NUMBERS = 6
const HEADER_BYTES = HEADER_NUMBERS * 4

/** Chunks in a row. */
export interface ChunkRun {
  readonly first: number
  readonly count: number
}

/** A frame without its content. */
export interface FrameHeader extends ChunkRun {
  /** A run of another layer: `base` counts from 1 in what the asking node has offered. */
  readonly dictionary?: ChunkRun & { readonly base: number }
}

/** A frame as it came. */
export interface Frame {
  readonly header: FrameHeader
  readonly packed: Uint8Array
  /** The connection broke: only the beginning is there. */
  readonly isCut?: boolean
}

/** How much work the compressor does. */
type Effort = 'little' | 'much' | 'dictionary'

/** zstd's levels; with a dictionary there is little to compress. */
const LEVELS: Readonly<Record<Effort, number>> = { little: 3, much: 5, dictionary: 9 }

/** Compresses the content of chunks. */
export function pack(
  bytes: Uint8Array,
  effort: Effort,
  dictionary?: Uint8Array,
): Promise<Uint8Array> {
  const params = {
    [constants.ZSTD_c_compressionLevel]: LEVELS[effort],
    ...(dictionary && { [constants.ZSTD_c_windowLog]: WINDOW_LOG }),
  }
  return compress(bytes, { params, ...(dictionary && { dictionary: Buffer.from(dictionary) }) })
}

/** What was packed, of any size up to {@link UNPACKED_BYTES_MAX}. @throws INVALID_ARGUMENT */
export async function unpackAll(packed: Uint8Array): Promise<Uint8Array> {
  return await decompress(packed, { maxOutputLength: UNPACKED_BYTES_MAX }).catch(damaged)
}

/**
 * The content of chunks; of a frame that was cut, its beginning.
 * @throws INVALID_ARGUMENT when it is damaged, or of another size than `sizeBytes`
 */
export async function unpack(
  { packed, isCut = false }: Pick<Frame, 'packed' | 'isCut'>,
  sizeBytes: number,
  dictionary?: Uint8Array,
): Promise<Uint8Array> {
  const params = { [constants.ZSTD_d_windowLogMax]: WINDOW_LOG + 1 }
  const options = { params, maxOutputLength: sizeBytes + 1, finishFlush: constants.ZSTD_e_continue }
  const given = dictionary && { dictionary: Buffer.from(dictionary) }
  const bytes = await decompress(packed, { ...options, ...given }).catch(damaged)
  if (bytes.length === sizeBytes || isCut) return bytes
  throw new SwarmError('INVALID_ARGUMENT', 'chunks: have another size than their index says')
}

function damaged(cause: unknown): never {
  throw new SwarmError('INVALID_ARGUMENT', 'chunks: are damaged', { cause })
}

/** What precedes the packed content of a frame. */
export function encodeHeader({ header, packed }: Frame): Uint8Array {
  const { first, count, dictionary } = header
  const { base = 0, first: from = 0, count: length = 0 } = dictionary ?? {}
  const head = Buffer.alloc(HEADER_BYTES)
  for (const [place, number] of [first, count, base, from, length, packed.length].entries()) {
    head.writeUInt32BE(number, place * 4)
  }
  return head
}

/**
 * Frames from bytes as they come. `onHeader` hears of each before its content is there, and
 * refuses it by throwing.
 * @yields each as soon as it is there, and what there is of the last one when the connection breaks
 * @throws INVALID_ARGUMENT for what is no frame; UNAVAILABLE, or what `source` throws, when one is
 * cut
 */
export async function* readFrames(
  source: AsyncIterable<Uint8Array>,
  onHeader: (header: FrameHeader) => void = () => undefined,
): AsyncGenerator<Frame, void> {
  const reader = new FrameReader(onHeader)
  let failure: unknown
  try {
    for await (const piece of source) {
      reader.bytes.push(piece)
      for (let frame = reader.next(); frame !== undefined; frame = reader.next()) yield frame
    }
    if (reader.isBetween) return
    failure = new SwarmError('UNAVAILABLE', 'chunks: the connection was lost')
  } catch (error) {
    failure = error
  }
  const rest = reader.rest()
  if (rest !== undefined) yield rest
  throw failure
}

class FrameReader {
  readonly bytes = new ByteQueue()
  readonly #onHeader: (header: FrameHeader) => void
  #header: FrameHeader | undefined
  #packedBytes = 0

  constructor(onHeader: (header: FrameHeader) => void) {
    this.#onHeader = onHeader
  }

  /** Whether one frame has ended and none has begun. */
  get isBetween(): boolean {
    return this.#header === undefined && this.bytes.length === 0
  }

  /** A frame that is there. @throws INVALID_ARGUMENT */
  next(): Frame | undefined {
    if (this.#header === undefined && !this.#readHeader()) return undefined
    if (this.#header === undefined || this.bytes.length < this.#packedBytes) return undefined
    const frame = { header: this.#header, packed: this.bytes.take(this.#packedBytes) }
    this.#header = undefined
    return frame
  }

  /** What there is of a frame. */
  rest(): Frame | undefined {
    if (this.#header === undefined || this.bytes.length === 0) return undefined
    return { header: this.#header, packed: this.bytes.take(this.bytes.length), isCut: true }
  }

  #readHeader(): boolean {
    if (this.bytes.length < HEADER_BYTES) return false
    const head = this.bytes.take(HEADER_BYTES)
    this.#packedBytes = head.readUInt32BE(HEADER_BYTES - 4)
    if (this.#packedBytes > 2 * FRAME_BYTES_MAX) {
      throw new SwarmError('INVALID_ARGUMENT', 'chunks: a frame is too large')
    }
    const header = decodeHeader(head)
    this.#onHeader(header)
    this.#header = header
    return true
  }
}

/** Bytes that come in pieces and go in others. */
class ByteQueue {
  #pieces: Uint8Array[] = []
  #length = 0

  get length(): number {
    return this.#length
  }

  push(piece: Uint8Array): void {
    this.#pieces.push(piece)
    this.#length += piece.length
  }

  take(length: number): Buffer {
    const all = Buffer.concat(this.#pieces)
    this.#length -= length
    this.#pieces = this.#length === 0 ? [] : [all.subarray(length)]
    return all.subarray(0, length)
  }
}

function decodeHeader(bytes: Buffer): FrameHeader {
  const numbers = Array.from({ length: HEADER_NUMBERS }, (_, place) =>
    bytes.readUInt32BE(place * 4),
  )
  const [first = 0, count = 0, base = 0, from = 0, length = 0] = numbers
  const run = { first, count }
  return base === 0 ? run : { ...run, dictionary: { base, first: from, count: length } }
}
