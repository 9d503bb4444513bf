/** A bitmap of a layer's chunks, in the form that nodes exchange. */

/** A set of chunk numbers from 0 up to, but excluding, the layer's chunk count. */
export class ChunkSet {
  /** The wire format. The first chunk is the lowest bit of the first byte. */
  readonly bytes: Uint8Array
  #size = 0

  /** Creates an empty set, or copies a peer's bitmap, truncated or padded to `count` chunks. */
  constructor(count: number, bitmap?: Uint8Array) {
    this.bytes = new Uint8Array(Math.ceil(count / 8))
    if (bitmap === undefined) return
    for (let chunk = 0; chunk < count; chunk++) if (hasBit(bitmap, chunk)) this.add(chunk)
  }

  get size(): number {
    return this.#size
  }

  has(chunk: number): boolean {
    return hasBit(this.bytes, chunk)
  }

  add(chunk: number): void {
    if (this.has(chunk)) return
    this.bytes[chunk >> 3] = (this.bytes[chunk >> 3] ?? 0) | (1 << (chunk & 7))
    this.#size++
  }

  delete(chunk: number): void {
    if (!this.has(chunk)) return
    this.bytes[chunk >> 3] = (this.bytes[chunk >> 3] ?? 0) & ~(1 << (chunk & 7))
    this.#size--
  }
}

function hasBit(bytes: Uint8Array, chunk: number): boolean {
  return (((bytes[chunk >> 3] ?? 0) >> (chunk & 7)) & 1) === 1
}
