/**
 * The protocol between the benchmark's client and server. A frame consists of a length (u32), a
 * request ID (u32), an operation or outcome (one byte) and the content. The content of a put is the
 * Raft command itself: the key length (u16), the key and the value.
 */

export const OPERATION = { put: 1, get: 2, status: 3, transfer: 4 } as const
export const OUTCOME = { ok: 0, notLeader: 1, failed: 2 } as const

const HEADER_BYTES = 9
const KEY_LENGTH_BYTES = 2

/** Encodes a frame. */
export function encodeFrame(
  id: number,
  code: number,
  content: Uint8Array = new Uint8Array(),
): Buffer {
  const bytes = Buffer.allocUnsafe(HEADER_BYTES + content.length)
  bytes.writeUInt32BE(HEADER_BYTES - 4 + content.length)
  bytes.writeUInt32BE(id, 4)
  bytes[8] = code
  bytes.set(content, HEADER_BYTES)
  return bytes
}

/** Encodes the command that sets `key` to `value`. */
export function encodePut(key: Uint8Array, value: Uint8Array): Buffer {
  const bytes = Buffer.allocUnsafe(KEY_LENGTH_BYTES + key.length + value.length)
  bytes.writeUInt16BE(key.length)
  bytes.set(key, KEY_LENGTH_BYTES)
  bytes.set(value, KEY_LENGTH_BYTES + key.length)
  return bytes
}

export function putFrameBytes(key: string, value: string): number {
  return HEADER_BYTES + KEY_LENGTH_BYTES + key.length + value.length
}

/** Writes a put of Latin-1 strings as a frame with the ID 0, without allocating any buffers. */
export function writePutFrame(target: Buffer, offset: number, key: string, value: string): void {
  const keyStart = offset + HEADER_BYTES + KEY_LENGTH_BYTES
  target.writeUInt32BE(putFrameBytes(key, value) - 4, offset)
  target.writeUInt32BE(0, offset + 4)
  target[offset + 8] = OPERATION.put
  target.writeUInt16BE(key.length, offset + HEADER_BYTES)
  target.write(key, keyStart, 'latin1')
  target.write(value, keyStart + key.length, 'latin1')
}

/** Decodes a command into its key and value, as Latin-1 strings. */
export function parsePut(command: Uint8Array): readonly [string, string] {
  const bytes = Buffer.from(command.buffer, command.byteOffset, command.length)
  const end = KEY_LENGTH_BYTES + bytes.readUInt16BE(0)
  return [bytes.toString('latin1', KEY_LENGTH_BYTES, end), bytes.toString('latin1', end)]
}

/** Returns a stream parser that calls `onFrame` for each frame. `content` is a view, not a copy. */
export function createFrameParser(
  onFrame: (id: number, code: number, content: Buffer) => void,
): (chunk: Buffer) => void {
  let unparsed: Buffer = Buffer.alloc(0)
  return (chunk) => {
    const bytes = unparsed.length === 0 ? chunk : Buffer.concat([unparsed, chunk])
    let offset = 0
    while (bytes.length - offset >= HEADER_BYTES) {
      const end = offset + 4 + bytes.readUInt32BE(offset)
      if (end > bytes.length) break
      const content = bytes.subarray(offset + HEADER_BYTES, end)
      onFrame(bytes.readUInt32BE(offset + 4), bytes[offset + 8] ?? 0, content)
      offset = end
    }
    unparsed = bytes.subarray(offset)
  }
}
