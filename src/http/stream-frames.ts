/**
 * Docker's multiplexed stream format. Each frame starts with an 8-byte header: the stream number,
 * three zero bytes and the payload length. A terminal has only one stream, which is sent unframed.
 * Source: Docker Engine API, "Stream format".
 */
import { SwarmError } from '../base/errors.ts'
import type { ApiRequest } from './request.ts'
import { compareVersions } from './version.ts'

/**
 * The API version that introduced the multiplexed content type. Older clients ignore the content
 * type and infer the framing from the container's config.
 */
const FRAMED_TYPE_SINCE = '1.42'

/** The first byte of a frame. Errors have their own stream, as the HTTP status is already sent. */
export const FRAME_STREAMS = { stdout: 1, stderr: 2, error: 3 } as const

/** Content type of a stream that consists of frames. */
export const FRAMED_TYPE = 'application/vnd.docker.multiplexed-stream'
const RAW_TYPE = 'application/vnd.docker.raw-stream'

/**
 * The response header that tells a relaying manager that a session has frames. The content type
 * shows that only for API versions from {@link FRAMED_TYPE_SINCE} on.
 */
export const FRAMED_HEADER = 'Skein-Framed'

const HEADER_BYTES = 8

/** Largest payload that {@link completeFrames} buffers; a daemon's frames are far smaller. */
const PAYLOAD_BYTES_MAX = 16 * 1024 * 1024

/** Prefixes `payload` with a frame header. */
export function frame(stream: number, payload: Uint8Array): Uint8Array {
  const header = Buffer.alloc(HEADER_BYTES)
  header.writeUInt8(stream, 0)
  header.writeUInt32BE(payload.byteLength, 4)
  return Buffer.concat([header, payload])
}

/** Encodes each text as a frame. All of them are converted to UTF-8 in one call. */
export function textFrames(
  payloads: readonly { readonly stream: keyof typeof FRAME_STREAMS; readonly text: string }[],
): Uint8Array {
  const emptyHeader = '\0'.repeat(HEADER_BYTES)
  let joined = ''
  for (const { text } of payloads) joined += emptyHeader + text
  const bytes = Buffer.from(joined)
  const isAscii = bytes.length === joined.length
  let offset = 0
  for (const { stream, text } of payloads) {
    const length = isAscii ? text.length : Buffer.byteLength(text)
    bytes[offset] = FRAME_STREAMS[stream]
    bytes.writeUInt32BE(length, offset + 4)
    offset += HEADER_BYTES + length
  }
  return bytes
}

/** Returns the content type of a stream for the client's API version. */
export function streamType({ apiVersion }: ApiRequest, hasTerminal: boolean): string {
  const knowsFramedType = compareVersions(apiVersion, FRAMED_TYPE_SINCE) >= 0
  return knowsFramedType && !hasTerminal ? FRAMED_TYPE : RAW_TYPE
}

/**
 * Builds the final output of a failed session: an error frame, or a line of text for a terminal.
 */
export function failureNotice(isFramed: boolean, message: string): Uint8Array {
  return isFramed
    ? frame(FRAME_STREAMS.error, Buffer.from(message))
    : Buffer.from(`\r\nskein: ${message}\r\n`)
}

/**
 * Buffers an incomplete frame, so that an error frame can be appended if `chunks` is interrupted.
 * @yields the same bytes, split only between frames
 * @throws UNAVAILABLE when the last frame is incomplete; INVALID_ARGUMENT when one is too large
 */
export async function* completeFrames(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let buffered: Buffer = Buffer.alloc(0)
  for await (const chunk of chunks) {
    buffered = buffered.length === 0 ? chunk : Buffer.concat([buffered, chunk])
    const length = completeFramesLength(buffered)
    if (length > 0) yield buffered.subarray(0, length)
    buffered = buffered.subarray(length)
  }
  if (buffered.length > 0) throw new SwarmError('UNAVAILABLE', 'the output ends inside a frame')
}

function completeFramesLength(bytes: Buffer): number {
  let length = 0
  while (length + HEADER_BYTES <= bytes.length) {
    const payloadBytes = bytes.readUInt32BE(length + 4)
    if (payloadBytes > PAYLOAD_BYTES_MAX) {
      throw new SwarmError('INVALID_ARGUMENT', `a frame of ${payloadBytes} bytes is too large`)
    }
    if (length + HEADER_BYTES + payloadBytes > bytes.length) break
    length += HEADER_BYTES + payloadBytes
  }
  return length
}
