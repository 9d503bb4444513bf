/**
 * The wire format for chunks. A frame is a run of consecutive chunks, compressed together. If both
 * nodes have a previous version of the layer, the corresponding part of that version serves as the
 * compression dictionary, so sending a modified binary takes little more than sending its changes.
 *
 * ```
 *   first chunk │ chunks │ dictionary: layer, first chunk, chunks │ data length  │ data …
 *   ──────────────────── each a four-byte integer ───────────────────────────────┘
 * ```
 */
import { promisify } from 'node:util'
import { constants, zstdCompress, zstdDecompress } from 'node:zlib'
import { SwarmError } from '../../../base/errors.ts'

const compress = promisify(zstdCompress)
const decompress = promisify(zstdDecompress)

/**
 * Maximum uncompressed size of a frame. Larger frames compress better, but more data is lost when a
 * link breaks.
 */
export const FRAME_BYTES_MAX = 4 << 20
export const DICTIONARY_BYTES_MAX = 8 << 20
/** Maximum decompressed size of a layer index. */
const DECOMPRESSED_BYTES_MAX = 256 << 20
/** log2 of the compression window, which must cover the dictionary and the content. */
const WINDOW_LOG = 24
const OUTPUT_BUFFER_BYTES_MAX = 512 << 10

const HEADER_FIELDS = 6
const HEADER_BYTES = HEADER_FIELDS * 4

/** A range of consecutive chunks. */
export interface ChunkRun {
  readonly first: number
  readonly count: number
}

/** A frame without its content. */
export interface FrameHeader extends ChunkRun {
  /**
   * The run of another layer that was used as the compression dictionary. `base` is a 1-based index
   * into the layers that the requester offered.
   */
  readonly dictionary?: ChunkRun & { readonly base: number }
}

export interface Frame {
  readonly header: FrameHeader
  readonly packed: Uint8Array
  /** True if the connection broke and only the start of the frame arrived. */
  readonly isTruncated?: boolean
}

type CompressionPreset = 'fast' | 'high' | 'dictionary'

/**
 * zstd compression levels. With a dictionary there is little new data to compress, so a higher
 * level is affordable.
 */
const LEVELS: Readonly<Record<CompressionPreset, number>> = { fast: 3, high: 5, dictionary: 9 }

/** Compresses the content of chunks. */
export function compressChunks(
  bytes: Uint8Array,
  preset: CompressionPreset,
  dictionary?: Uint8Array,
): Promise<Uint8Array> {
  const params = {
    [constants.ZSTD_c_compressionLevel]: LEVELS[preset],
    ...(dictionary && { [constants.ZSTD_c_windowLog]: WINDOW_LOG }),
  }
  const chunkSize = outputBufferBytes(bytes.length)
  return compress(bytes, {
    params,
    chunkSize,
    ...(dictionary && { dictionary: Buffer.from(dictionary) }),
  })
}

/**
 * Decompresses data of unknown size, up to {@link DECOMPRESSED_BYTES_MAX}.
 * @throws INVALID_ARGUMENT
 */
export async function decompressAll(packed: Uint8Array): Promise<Uint8Array> {
  return await decompress(packed, { maxOutputLength: DECOMPRESSED_BYTES_MAX }).catch(throwDamaged)
}

/**
 * Decompresses a frame. For a truncated frame it returns as much content as arrived.
 * @throws INVALID_ARGUMENT if the data is damaged or its size differs from `sizeBytes`
 */
export async function decompressChunks(
  { packed, isTruncated = false }: Pick<Frame, 'packed' | 'isTruncated'>,
  sizeBytes: number,
  dictionary?: Uint8Array,
): Promise<Uint8Array> {
  const params = { [constants.ZSTD_d_windowLogMax]: WINDOW_LOG + 1 }
  const options = {
    params,
    maxOutputLength: sizeBytes + 1,
    finishFlush: constants.ZSTD_e_continue,
    chunkSize: outputBufferBytes(sizeBytes),
  }
  const dictionaryOption = dictionary && { dictionary: Buffer.from(dictionary) }
  const bytes = await decompress(packed, { ...options, ...dictionaryOption }).catch(throwDamaged)
  if (bytes.length === sizeBytes || isTruncated) return bytes
  throw new SwarmError('INVALID_ARGUMENT', 'chunks: size does not match the index')
}

/** Each buffer of output costs a call to the thread pool, and the default is only 16 KiB. */
function outputBufferBytes(contentBytes: number): number {
  return Math.max(constants.Z_DEFAULT_CHUNK, Math.min(contentBytes, OUTPUT_BUFFER_BYTES_MAX))
}

function throwDamaged(cause: unknown): never {
  throw new SwarmError('INVALID_ARGUMENT', 'chunks: compressed data is damaged', { cause })
}

/** Encodes the header that precedes a frame's compressed content. */
export function encodeHeader({ header, packed }: Frame): Uint8Array {
  const { first, count, dictionary } = header
  const { base = 0, first: from = 0, count: length = 0 } = dictionary ?? {}
  const headerBytes = Buffer.alloc(HEADER_BYTES)
  for (const [field, number] of [first, count, base, from, length, packed.length].entries()) {
    headerBytes.writeUInt32BE(number, field * 4)
  }
  return headerBytes
}

/**
 * Parses frames from a byte stream. `onHeader` receives each header before its content arrives, and
 * can reject the frame by throwing.
 * @yields each frame as soon as it is complete, and the partial last frame if the connection breaks
 * @throws INVALID_ARGUMENT for a malformed frame; UNAVAILABLE, or the error from `source`, for a
 * truncated one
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
    if (reader.isAtBoundary) return
    failure = new SwarmError('UNAVAILABLE', 'chunks: the connection was lost')
  } catch (error) {
    failure = error
  }
  const partial = reader.partialFrame()
  if (partial !== undefined) yield partial
  throw failure
}

class FrameReader {
  readonly bytes = new ByteQueue()
  readonly #onHeader: (header: FrameHeader) => void
  #header: FrameHeader | undefined
  #compressedBytes = 0

  constructor(onHeader: (header: FrameHeader) => void) {
    this.#onHeader = onHeader
  }

  /** Whether the reader is at a frame boundary. */
  get isAtBoundary(): boolean {
    return this.#header === undefined && this.bytes.length === 0
  }

  /**
   * Returns the next frame if it is complete.
   * @throws INVALID_ARGUMENT
   */
  next(): Frame | undefined {
    if (this.#header === undefined && !this.#readHeader()) return undefined
    if (this.#header === undefined || this.bytes.length < this.#compressedBytes) return undefined
    const frame = { header: this.#header, packed: this.bytes.take(this.#compressedBytes) }
    this.#header = undefined
    return frame
  }

  /** Returns the partial frame that has been received, if any. */
  partialFrame(): Frame | undefined {
    if (this.#header === undefined || this.bytes.length === 0) return undefined
    return { header: this.#header, packed: this.bytes.take(this.bytes.length), isTruncated: true }
  }

  #readHeader(): boolean {
    if (this.bytes.length < HEADER_BYTES) return false
    const headerBytes = this.bytes.take(HEADER_BYTES)
    this.#compressedBytes = headerBytes.readUInt32BE(HEADER_BYTES - 4)
    if (this.#compressedBytes > 2 * FRAME_BYTES_MAX) {
      throw new SwarmError('INVALID_ARGUMENT', 'chunks: a frame is too large')
    }
    const header = decodeHeader(headerBytes)
    this.#onHeader(header)
    this.#header = header
    return true
  }
}

/** A byte buffer that is written and read in pieces of different sizes. */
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
  const numbers = Array.from({ length: HEADER_FIELDS }, (_, field) => bytes.readUInt32BE(field * 4))
  const [first = 0, count = 0, base = 0, from = 0, length = 0] = numbers
  const run = { first, count }
  return base === 0 ? run : { ...run, dictionary: { base, first: from, count: length } }
}
