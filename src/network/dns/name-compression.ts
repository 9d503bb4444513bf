/**
 * DNS name compression. If a record's name already appears in the question or an earlier record, it
 * is written as a pointer, so that 20 addresses of a service fit in a 512-byte datagram. Source:
 * RFC 1035, 4.1.4.
 */

const HEADER_BYTES = 12
const QUESTION_COUNT_OFFSET = 4
/** Size of a question's type and class. */
const QUESTION_FIELDS_BYTES = 4
/** Size of a record's type, class, TTL and data length. */
const RECORD_FIELDS_BYTES = 10
const LENGTH_OFFSET = 8
const POINTER = 0xc000
/** A pointer can only refer to offsets below this. */
const POINTER_OFFSET_LIMIT = 0x4000
/** Size of a pointer. Only the root name is shorter. */
const POINTER_BYTES = 2

/**
 * Compresses a message. `original` must not contain pointers; the output of dns-packet's `encode`
 * never does.
 */
export function compressNames(original: Buffer): Buffer {
  const message = Buffer.from(original)
  const offsets = new Map<string, number>()
  let from = HEADER_BYTES
  for (
    let remaining = original.readUInt16BE(QUESTION_COUNT_OFFSET);
    remaining > 0;
    remaining -= 1
  ) {
    const end = endOfName(original, from)
    offsets.set(nameAt(original, from, end), from)
    from = end + QUESTION_FIELDS_BYTES
  }
  let to = from
  while (from < original.length) {
    const end = endOfName(original, from)
    const name = nameAt(original, from, end)
    const offset = offsets.get(name)
    if (offset !== undefined && end - from > POINTER_BYTES) {
      to = message.writeUInt16BE(POINTER | offset, to)
    } else {
      if (to < POINTER_OFFSET_LIMIT) offsets.set(name, to)
      to += original.copy(message, to, from, end)
    }
    const next = end + RECORD_FIELDS_BYTES + original.readUInt16BE(end + LENGTH_OFFSET)
    to += original.copy(message, to, end, next)
    from = next
  }
  return message.subarray(0, to)
}

/** Returns the offset just past the name's terminating empty label. */
function endOfName(message: Buffer, start: number): number {
  let at = start
  for (let length = message.readUInt8(at); length > 0; length = message.readUInt8(at)) {
    at += length + 1
  }
  return at + 1
}

function nameAt(message: Buffer, from: number, end: number): string {
  return message.toString('latin1', from, end)
}
