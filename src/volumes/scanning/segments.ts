/**
 * Describes the content of a file. It is cut into segments at fixed offsets, and each segment into
 * the content-defined chunks that images use. Segments are independent, so a change to a large file
 * requires hashing only the segments that it touched. Segments of zeros are left out.
 */
import { hash } from 'node:crypto'
import type { FileHandle } from 'node:fs/promises'
import { StepSlices } from '../../base/time-slices.ts'
import { Chunker } from '../../image/chunks/chunker.ts'
import { CHUNK_DIGEST_BYTES } from '../../image/chunks/layer-index.ts'

/** Part of the protocol. Content that shifts costs about two chunks for each segment. */
export const SEGMENT_BYTES = 4 << 20

/** A chunk's key is its digest followed by its size minus one, in base64. */
export const KEY_BYTES = CHUNK_DIGEST_BYTES + 2
export const KEY_LENGTH = (KEY_BYTES / 3) * 4

const BASE64_DIGITS = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/'

/** Bytes that are hashed before yielding to the event loop. */
export const HASHED_BYTES_PER_SLICE = 512 << 10

export interface Segment {
  /** The offset in the file, divided by {@link SEGMENT_BYTES}. */
  readonly index: number
  /** The concatenated keys of its chunks. */
  readonly keys: string
}

/** A buffer, or bytes that are produced on demand. */
export interface ByteSource {
  readonly length: number
  subarray(start: number, end: number): Uint8Array
}

export interface Chunk {
  readonly key: string
  /** Relative to the start of the segment. */
  readonly offset: number
  readonly sizeBytes: number
}

export function keyOf(chunk: Uint8Array): string {
  // Strings are much cheaper to allocate than buffers.
  const digest = hash('sha256', chunk, 'binary').slice(0, CHUNK_DIGEST_BYTES)
  const size = chunk.length - 1
  return btoa(digest + String.fromCodePoint(size >> 8, size & 0xff))
}

export function sizeOfKey(key: string): number {
  // Decoding only the last four digits is much faster than creating a buffer.
  let bits = 0
  for (let digit = KEY_LENGTH - 4; digit < KEY_LENGTH; digit++)
    bits = (bits << 6) | BASE64_DIGITS.indexOf(key.charAt(digit))
  return (bits & 0xffff) + 1
}

export function chunksOf({ keys }: Pick<Segment, 'keys'>): Chunk[] {
  const chunks: Chunk[] = []
  for (let start = 0, offset = 0; start < keys.length; start += KEY_LENGTH) {
    const key = keys.slice(start, start + KEY_LENGTH)
    const sizeBytes = sizeOfKey(key)
    chunks.push({ key, offset, sizeBytes })
    offset += sizeBytes
  }
  return chunks
}

/** Splits bytes into chunks, and returns their concatenated keys. */
export async function splitIntoChunks(source: ByteSource): Promise<string> {
  const slices = new StepSlices(HASHED_BYTES_PER_SLICE)
  const keys: string[] = []
  for (let offset = 0; offset < source.length;) {
    const bytes = source.subarray(offset, offset + HASHED_BYTES_PER_SLICE)
    const lastEnd = offset + bytes.length === source.length ? bytes.length : 0
    const chunker = new Chunker()
    // A chunk that continues beyond these bytes is the first one of the next round.
    for (let start = 0, end = 0; start < bytes.length; start = end) {
      end = chunker.next(bytes, start) || lastEnd
      if (end === 0) break
      keys.push(keyOf(bytes.subarray(start, end)))
      offset += end - start
    }
    await slices.maybeYield(bytes.length)
  }
  return keys.join('')
}

/** Returns the length of a segment in a file of `fileBytes`. Only the last one is short. */
export function segmentLength(index: number, fileBytes: number): number {
  return Math.min(SEGMENT_BYTES, fileBytes - index * SEGMENT_BYTES)
}

export function byIndex<T extends Segment>(segments: readonly T[] = []): Map<number, T> {
  return new Map(segments.map((segment) => [segment.index, segment]))
}

/** Fills `buffer` from a file. Anything beyond the end of the file reads as zeros. */
export async function readAt(file: FileHandle, buffer: Buffer, position: number): Promise<Buffer> {
  for (let done = 0; done < buffer.length;) {
    const { bytesRead } = await file.read(buffer, done, buffer.length - done, position + done)
    if (bytesRead === 0) return buffer.fill(0, done)
    done += bytesRead
  }
  return buffer
}
