/** The framing of gRPC messages in an HTTP/2 stream. Source: gRPC `doc/PROTOCOL-HTTP2.md`. */

/** Each message follows a compression flag and its length. */
const PREFIX_BYTES = 5

export function frameMessage(message: Uint8Array): Buffer {
  const prefix = Buffer.alloc(PREFIX_BYTES)
  prefix.writeUInt32BE(message.length, 1)
  return Buffer.concat([prefix, message])
}

/** Returns the first message in `received`, or undefined if it is still incomplete. */
export function firstMessage(received: Buffer): Buffer | undefined {
  if (received.length < PREFIX_BYTES) return undefined
  const end = PREFIX_BYTES + received.readUInt32BE(1)
  return received.length < end ? undefined : received.subarray(PREFIX_BYTES, end)
}

export function isCompressed(received: Buffer): boolean {
  return received.length > 0 && received[0] !== 0
}
