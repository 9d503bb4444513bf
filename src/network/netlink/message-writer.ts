/**
 * Encodes netlink messages and attributes into one growing buffer, without a copy per attribute.
 * Numbers are in host byte order unless the method name ends in `be`.
 */
import { assert } from '../../base/assert.ts'
import { IS_LITTLE_ENDIAN as IS_LITTLE } from './byte-order.ts'
import { HEADER_BYTES, NLM_F_REQUEST } from './message.ts'

const NLA_F_NESTED = 0x8000
const ATTRIBUTE_HEADER_BYTES = 4
/** An attribute's length field has 16 bits. */
const ATTRIBUTE_BYTES_MAX = 0xffff
const INITIAL_BYTES = 4096

const TEXT_ENCODER = new TextEncoder()

/** A message to send. The socket adds the sequence number and, if needed, the ACK flag. */
export interface NetlinkRequest {
  /** Describes the request at the start of error messages, for example `add route 10.0.0.0/8`. */
  readonly operation: string
  readonly type: number
  /** Flags in addition to `NLM_F_REQUEST`, which is always set. */
  readonly flags: number
  /** Writes the family's header and the attributes. */
  readonly body: (writer: MessageWriter) => void
}

/** Writes messages and attributes into one growing buffer. */
export class MessageWriter {
  #bytes = new Uint8Array(INITIAL_BYTES)
  #view = new DataView(this.#bytes.buffer)
  #length = 0

  /** Number of bytes written. */
  get length(): number {
    return this.#length
  }

  /** The bytes written so far. The view is valid until the next write. */
  get bytes(): Uint8Array {
    return this.#bytes.subarray(0, this.#length)
  }

  /** Discards the contents but keeps the buffer. */
  clear(): void {
    this.#length = 0
  }

  /** Writes a complete message. */
  message(request: NetlinkRequest, sequence: number, extraFlags = 0): void {
    const start = this.#reserve(HEADER_BYTES)
    this.#view.setUint16(start + 4, request.type, IS_LITTLE)
    this.#view.setUint16(start + 6, NLM_F_REQUEST | request.flags | extraFlags, IS_LITTLE)
    this.#view.setUint32(start + 8, sequence, IS_LITTLE)
    request.body(this)
    this.#view.setUint32(start, this.#length - start, IS_LITTLE)
    this.#pad()
  }

  /** The `raw` methods write the fields of a family's header, whose layout the caller must know. */
  rawU8(value: number): void {
    const start = this.#reserve(1)
    this.#view.setUint8(start, value)
  }
  rawU16(value: number): void {
    const start = this.#reserve(2)
    this.#view.setUint16(start, value, IS_LITTLE)
  }
  rawU16be(value: number): void {
    const start = this.#reserve(2)
    this.#view.setUint16(start, value)
  }
  rawU32(value: number): void {
    const start = this.#reserve(4)
    this.#view.setUint32(start, value, IS_LITTLE)
  }

  u8(type: number, value: number): void {
    const start = this.#attribute(type, 1)
    this.#view.setUint8(start, value)
  }
  u16(type: number, value: number): void {
    const start = this.#attribute(type, 2)
    this.#view.setUint16(start, value, IS_LITTLE)
  }
  u16be(type: number, value: number): void {
    const start = this.#attribute(type, 2)
    this.#view.setUint16(start, value)
  }
  u32(type: number, value: number): void {
    const start = this.#attribute(type, 4)
    this.#view.setUint32(start, value, IS_LITTLE)
  }
  u32be(type: number, value: number): void {
    const start = this.#attribute(type, 4)
    this.#view.setUint32(start, value)
  }
  u32Pair(type: number, first: number, second: number): void {
    const start = this.#attribute(type, 8)
    this.#view.setUint32(start, first, IS_LITTLE)
    this.#view.setUint32(start + 4, second, IS_LITTLE)
  }
  bytesOf(type: number, value: Uint8Array): void {
    const start = this.#attribute(type, value.length)
    this.#bytes.set(value, start)
  }
  /** Writes a NUL-terminated string. */
  text(type: number, value: string): void {
    const encoded = TEXT_ENCODER.encode(value)
    const start = this.#attribute(type, encoded.length + 1)
    this.#bytes.set(encoded, start)
  }
  /** Writes a nested attribute. `write` adds the children, optionally after a header. */
  nested(type: number, write: () => void): void {
    const start = this.#reserve(ATTRIBUTE_HEADER_BYTES)
    write()
    this.#setAttributeHeader(start, type | NLA_F_NESTED, this.#length - start)
  }

  /** Writes a nested attribute from bytes that are already encoded. */
  nestedBytes(type: number, value: Uint8Array): void {
    this.bytesOf(type | NLA_F_NESTED, value)
  }

  /** Writes an attribute header, reserves space for the value and returns the value's offset. */
  #attribute(type: number, valueBytes: number): number {
    const start = this.#reserve(ATTRIBUTE_HEADER_BYTES + valueBytes)
    this.#setAttributeHeader(start, type, ATTRIBUTE_HEADER_BYTES + valueBytes)
    this.#pad()
    return start + ATTRIBUTE_HEADER_BYTES
  }

  #setAttributeHeader(start: number, type: number, bytes: number): void {
    assert(bytes <= ATTRIBUTE_BYTES_MAX, `netlink attribute ${type} has ${bytes} bytes`)
    this.#view.setUint16(start, bytes, IS_LITTLE)
    this.#view.setUint16(start + 2, type, IS_LITTLE)
  }

  #pad(): void {
    const remainder = this.#length % 4
    if (remainder !== 0) this.#reserve(4 - remainder)
  }

  /**
   * Appends `count` zero bytes and returns their offset. This may replace the buffer, so callers
   * must access `#view` only after the call.
   */
  #reserve(count: number): number {
    const start = this.#length
    const end = start + count
    if (end > this.#bytes.length) {
      const grown = new Uint8Array(Math.max(end, 2 * this.#bytes.length))
      grown.set(this.#bytes.subarray(0, start))
      this.#bytes = grown
      this.#view = new DataView(grown.buffer)
    } else {
      this.#bytes.fill(0, start, end)
    }
    this.#length = end
    return start
  }
}
