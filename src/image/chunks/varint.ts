/** Unsigned varints: seven bits per byte, least significant first. */
import { SwarmError } from '../../base/errors.ts'

/** Payload bits per byte. The eighth bit indicates that another byte follows. */
const BITS = 7
const CONTINUATION_BIT = 1 << BITS

/** Encodes `numbers` as consecutive varints. */
export function encodeVarints(numbers: Iterable<number>): Uint8Array {
  const bytes: number[] = []
  for (const number of numbers) {
    let remaining = number
    for (; remaining >= CONTINUATION_BIT; remaining = Math.floor(remaining / CONTINUATION_BIT))
      bytes.push((remaining % CONTINUATION_BIT) | CONTINUATION_BIT)
    bytes.push(remaining)
  }
  return Uint8Array.from(bytes)
}

/** Reads varints, and raw bytes between them. */
export class VarintReader {
  readonly #bytes: Uint8Array
  #position = 0

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
  }

  get isAtEnd(): boolean {
    return this.#position === this.#bytes.length
  }

  /** @throws INVALID_ARGUMENT if the varint is truncated or is not a safe integer */
  next(): number {
    let number = 0
    for (let factor = 1; ; factor *= CONTINUATION_BIT) {
      const byte = this.#bytes[this.#position++]
      if (byte === undefined) throw malformed()
      number += (byte % CONTINUATION_BIT) * factor
      if (!Number.isSafeInteger(number)) throw malformed()
      if (byte < CONTINUATION_BIT) return number
    }
  }

  /** @throws INVALID_ARGUMENT if fewer than `length` bytes remain */
  readBytes(length: number): Uint8Array {
    const slice = this.#bytes.subarray(this.#position, this.#position + length)
    if (slice.length < length) throw malformed()
    this.#position += length
    return slice
  }

  /** Returns all remaining bytes. */
  readRemaining(): Uint8Array {
    return this.readBytes(this.#bytes.length - this.#position)
  }
}

function malformed(): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', 'varint: truncated or too large')
}
