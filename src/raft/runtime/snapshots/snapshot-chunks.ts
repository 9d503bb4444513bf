/**
 * Splits a snapshot's content into checksummed chunks, in the same format for every transport. A
 * transport only moves the bytes and does not need to know the chunk boundaries.
 *
 *   offset in the content (8) · length (4) · CRC-32 of both and the data (4) · data
 *
 * An invalid chunk (wrong offset, length or checksum) ends the transfer before any of its bytes are
 * stored. The next attempt fetches it again.
 */
import { crc32 } from 'node:zlib'
import { RaftError } from '../../base/errors.ts'

/** Maximum content bytes per chunk. An interrupted transfer loses at most this much progress. */
export const SNAPSHOT_CHUNK_BYTES_MAX = 256 * 1024

const LENGTH_OFFSET = 8
const CRC_OFFSET = 12
const HEADER_BYTES = 16

/**
 * Encodes `source`, which starts at `offset` in the content.
 * @yields one complete chunk at a time
 */
export async function* encodeChunks(
  source: AsyncIterable<Uint8Array>,
  offset: number,
): AsyncGenerator<Uint8Array> {
  let position = offset
  for await (const bytes of source) {
    for (let start = 0; start < bytes.length; start += SNAPSHOT_CHUNK_BYTES_MAX) {
      const data = bytes.subarray(start, start + SNAPSHOT_CHUNK_BYTES_MAX)
      yield encodeChunk(position, data)
      position += data.length
    }
  }
}

/** Returns the number of content bytes in a chunk from `encodeChunks`. */
export function contentBytes(chunk: Uint8Array): number {
  return chunk.length - HEADER_BYTES
}

/**
 * Decodes chunks that arrive in pieces of any size.
 * @yields the data of each chunk, sharing memory with the pieces
 * @throws UNAVAILABLE if a chunk is invalid or the last one is truncated
 */
export async function* decodeChunks(
  pieces: AsyncIterable<Uint8Array>,
  range: { readonly offset: number; readonly end: number },
): AsyncGenerator<Uint8Array> {
  const buffered: Uint8Array[] = []
  let bufferedBytes = 0
  let position = range.offset
  let neededBytes = HEADER_BYTES
  for await (const piece of pieces) {
    buffered.push(piece)
    bufferedBytes += piece.length
    if (bufferedBytes < neededBytes) continue
    let unparsed = buffered.length === 1 ? piece : Buffer.concat(buffered, bufferedBytes)
    for (;;) {
      neededBytes = chunkBytes(unparsed, { position, end: range.end })
      if (unparsed.length < neededBytes) break
      const data = verifyChunk(unparsed.subarray(0, neededBytes))
      unparsed = unparsed.subarray(neededBytes)
      position += data.length
      yield data
    }
    buffered.length = 0
    if (unparsed.length > 0) buffered.push(unparsed)
    bufferedBytes = unparsed.length
  }
  if (bufferedBytes > 0) throw streamError('ends in the middle of a chunk')
}

function encodeChunk(position: number, data: Uint8Array): Uint8Array {
  const chunk = Buffer.allocUnsafe(HEADER_BYTES + data.length)
  chunk.writeBigUInt64BE(BigInt(position))
  chunk.writeUInt32BE(data.length, LENGTH_OFFSET)
  chunk.writeUInt32BE(checksum(chunk, data), CRC_OFFSET)
  chunk.set(data, HEADER_BYTES)
  return chunk
}

/**
 * Returns the size of the first chunk in `bytes`, or the header size if the header is incomplete.
 */
function chunkBytes(
  bytes: Uint8Array,
  { position, end }: { readonly position: number; readonly end: number },
): number {
  if (bytes.length < HEADER_BYTES) return HEADER_BYTES
  const view = new DataView(bytes.buffer, bytes.byteOffset, HEADER_BYTES)
  const length = view.getUint32(LENGTH_OFFSET)
  const isAtOffset = view.getBigUint64(0) === BigInt(position)
  if (!isAtOffset || length > SNAPSHOT_CHUNK_BYTES_MAX || position + length > end) {
    throw streamError(`has an unexpected chunk at ${position}`)
  }
  return HEADER_BYTES + length
}

function verifyChunk(chunk: Uint8Array): Uint8Array {
  const data = chunk.subarray(HEADER_BYTES)
  const view = new DataView(chunk.buffer, chunk.byteOffset, HEADER_BYTES)
  if (view.getUint32(CRC_OFFSET) === checksum(chunk, data)) return data
  throw streamError(`has a damaged chunk at ${view.getBigUint64(0)}`)
}

function checksum(header: Uint8Array, data: Uint8Array): number {
  return crc32(data, crc32(header.subarray(0, CRC_OFFSET)))
}

function streamError(problem: string): RaftError {
  return new RaftError('UNAVAILABLE', `the snapshot stream ${problem}`)
}
