/**
 * Reads netlink attributes (type, length and value, padded to 4 bytes) as views into the reply.
 * Numbers are in host byte order unless the method name ends in `be`. Malformed input always raises
 * a `NetlinkError` with errno `EBADMSG`.
 */
import { IS_LITTLE_ENDIAN as IS_LITTLE } from './byte-order.ts'
import { malformed } from './netlink-error.ts'

const NLA_TYPE_MASK = 0x3fff
const ATTRIBUTE_HEADER_BYTES = 4

const TEXT_DECODER = new TextDecoder()

/**
 * The attributes of a message or of a nested attribute, by type. If a type repeats, the last one
 * wins.
 */
export class Attributes {
  readonly #view: DataView
  /** Maps each type to the offset of its value. The length is stored 4 bytes before the value. */
  readonly #starts = new Map<number, number>()

  /** @throws NetlinkError EBADMSG */
  constructor(view: DataView, offset = 0, end: number = view.byteLength) {
    this.#view = view
    forEachAttribute(view, { offset, end }, (type, start) => this.#starts.set(type, start))
  }

  has(type: number): boolean {
    return this.#starts.has(type)
  }

  u8(type: number): number | undefined {
    const start = this.#find(type, 1)
    return start === undefined ? undefined : this.#view.getUint8(start)
  }
  u16(type: number): number | undefined {
    const start = this.#find(type, 2)
    return start === undefined ? undefined : this.#view.getUint16(start, IS_LITTLE)
  }
  u16be(type: number): number | undefined {
    const start = this.#find(type, 2)
    return start === undefined ? undefined : this.#view.getUint16(start)
  }
  u32(type: number): number | undefined {
    const start = this.#find(type, 4)
    return start === undefined ? undefined : this.#view.getUint32(start, IS_LITTLE)
  }
  u32be(type: number): number | undefined {
    const start = this.#find(type, 4)
    return start === undefined ? undefined : this.#view.getUint32(start)
  }
  /** Reads a 64-bit counter. The result is inexact above 2^53. */
  u64(type: number): number | undefined {
    const start = this.#find(type, 8)
    return start === undefined ? undefined : Number(this.#view.getBigUint64(start, IS_LITTLE))
  }
  u64be(type: number): bigint | undefined {
    const start = this.#find(type, 8)
    return start === undefined ? undefined : this.#view.getBigUint64(start)
  }
  bytes(type: number): Uint8Array | undefined {
    const start = this.#find(type, 0)
    if (start === undefined) return undefined
    return new Uint8Array(this.#view.buffer, this.#view.byteOffset + start, this.#length(start))
  }
  /** Reads a NUL-terminated string. */
  text(type: number): string | undefined {
    const bytes = this.bytes(type)
    if (bytes === undefined) return undefined
    const end = bytes.indexOf(0)
    return TEXT_DECODER.decode(end < 0 ? bytes : bytes.subarray(0, end))
  }
  /** Reads a nested attribute, skipping a header of `headerBytes`. */
  nested(type: number, headerBytes = 0): Attributes | undefined {
    const start = this.#find(type, headerBytes)
    if (start === undefined) return undefined
    return new Attributes(this.#view, start + headerBytes, start + this.#length(start))
  }
  /** Reads a list: an attribute whose children are all nested attributes. */
  list(type: number): Attributes[] {
    const start = this.#find(type, 0)
    if (start === undefined) return []
    const members: Attributes[] = []
    const bounds = { offset: start, end: start + this.#length(start) }
    forEachAttribute(this.#view, bounds, (_, from, to) => {
      members.push(new Attributes(this.#view, from, to))
    })
    return members
  }

  #length(start: number): number {
    return this.#view.getUint16(start - 4, IS_LITTLE) - ATTRIBUTE_HEADER_BYTES
  }

  #find(type: number, minBytes: number): number | undefined {
    const start = this.#starts.get(type)
    if (start !== undefined && this.#length(start) < minBytes) {
      throw malformed(`attribute ${type} of ${this.#length(start)} bytes`)
    }
    return start
  }
}

function forEachAttribute(
  view: DataView,
  bounds: { readonly offset: number; readonly end: number },
  visit: (type: number, start: number, end: number) => void,
): void {
  let { offset } = bounds
  if (offset > bounds.end) throw malformed(`payload of ${view.byteLength} bytes`)
  while (offset + ATTRIBUTE_HEADER_BYTES <= bounds.end) {
    const length = view.getUint16(offset, IS_LITTLE)
    if (length < ATTRIBUTE_HEADER_BYTES || length > bounds.end - offset) {
      throw malformed(`attribute of ${length} bytes`)
    }
    const type = view.getUint16(offset + 2, IS_LITTLE) & NLA_TYPE_MASK
    visit(type, offset + ATTRIBUTE_HEADER_BYTES, offset + length)
    offset += (length + 3) & ~3
  }
}

/** Returns `value`, which a well-formed message must contain. @throws NetlinkError EBADMSG */
export function required<T>(value: T | undefined, name: string): T {
  if (value === undefined) throw malformed(`${name} is missing`)
  return value
}
