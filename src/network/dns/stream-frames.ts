/** Framing for DNS over TCP: each message has a two-byte length prefix (RFC 1035 §4.2.2). */

const LENGTH_BYTES = 2

/** Adds the length prefix to a message. */
export function encodeFrame(message: Buffer): Buffer {
  const frame = Buffer.alloc(LENGTH_BYTES + message.length)
  frame.writeUInt16BE(message.length)
  message.copy(frame, LENGTH_BYTES)
  return frame
}

/**
 * Returns a chunk handler that calls `onMessage` for each complete message. It buffers at most one
 * incomplete message.
 */
export function createFrameReader(onMessage: (message: Buffer) => void): (chunk: Buffer) => void {
  let buffered: Buffer = Buffer.alloc(0)
  return (chunk) => {
    buffered = buffered.length === 0 ? chunk : Buffer.concat([buffered, chunk])
    while (buffered.length >= LENGTH_BYTES) {
      const end = LENGTH_BYTES + buffered.readUInt16BE()
      if (buffered.length < end) return
      const message = buffered.subarray(LENGTH_BYTES, end)
      buffered = buffered.subarray(end)
      onMessage(message)
    }
  }
}
