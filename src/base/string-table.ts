/**
 * A hash table of Latin-1 strings that is stored in buffers, outside V8's heap. Entries cannot be
 * deleted, and the space of a value that is replaced with one of another length is not reused.
 */
import { randomInt } from 'node:crypto'
import { assert, at } from './assert.ts'

/** An address is a page number and an offset, of 16 bits each. A larger record has its own page. */
const PAGE_BITS = 16
const PAGE_BYTES = 1 << PAGE_BITS
/** A record is the length of its key, the length of its value, the key and the value. */
const HEADER_BYTES = 8
const SLOTS_MIN = 64
const LOAD_MAX = 0.75

export class StringTable implements Iterable<readonly [string, string]> {
  /**
   * Keeps a peer from choosing keys that collide. Tables must not share it, because keys that are
   * added in the order of their hashes form long runs.
   */
  readonly #seed = randomInt(2 ** 30)
  readonly #pages: Buffer[] = []
  /** The bytes that are used in the last page. */
  #pageEnd = PAGE_BYTES
  /** The hash of the key in each slot, or 0 if it is free. Collisions go to the next slot. */
  #hashes = new Uint32Array(SLOTS_MIN)
  #addresses = new Uint32Array(SLOTS_MIN)
  #size = 0

  get size(): number {
    return this.#size
  }

  get(key: string): string | undefined {
    if (this.#size === 0) return undefined
    const slot = this.#find(key, hashOf(key, this.#seed))
    return this.#hashes[slot] === 0 ? undefined : this.#valueIn(slot)
  }

  set(key: string, value: string): void {
    const hash = hashOf(key, this.#seed)
    const slot = this.#find(key, hash)
    const isNew = this.#hashes[slot] === 0
    if (!isNew && this.#maybeOverwrite(slot, value)) return
    this.#hashes[slot] = hash
    this.#addresses[slot] = this.#append(key, value)
    if (isNew && ++this.#size > this.#hashes.length * LOAD_MAX) this.#grow()
  }

  /** @yields the entries in no particular order. The caller may replace their values. */
  *[Symbol.iterator](): Generator<readonly [string, string]> {
    for (let slot = 0; slot < this.#hashes.length; slot++)
      if (this.#hashes[slot] !== 0) yield [this.#keyIn(slot), this.#valueIn(slot)]
  }

  /** Returns the key's slot, or the free slot that it would take. */
  #find(key: string, hash: number): number {
    const mask = this.#hashes.length - 1
    for (let slot = hash & mask; ; slot = (slot + 1) & mask) {
      const found = this.#hashes[slot]
      if (found === 0 || (found === hash && this.#keyIn(slot) === key)) return slot
    }
  }

  #pageOf(slot: number): Buffer {
    return at(this.#pages, (this.#addresses[slot] ?? 0) >>> PAGE_BITS)
  }

  #offsetOf(slot: number): number {
    return (this.#addresses[slot] ?? 0) & (PAGE_BYTES - 1)
  }

  #keyIn(slot: number): string {
    const page = this.#pageOf(slot)
    const offset = this.#offsetOf(slot)
    const start = offset + HEADER_BYTES
    return page.toString('latin1', start, start + page.readUInt32LE(offset))
  }

  #valueIn(slot: number): string {
    const page = this.#pageOf(slot)
    const offset = this.#offsetOf(slot)
    const start = offset + HEADER_BYTES + page.readUInt32LE(offset)
    return page.toString('latin1', start, start + page.readUInt32LE(offset + 4))
  }

  #maybeOverwrite(slot: number, value: string): boolean {
    const page = this.#pageOf(slot)
    const offset = this.#offsetOf(slot)
    if (page.readUInt32LE(offset + 4) !== value.length) return false
    page.write(value, offset + HEADER_BYTES + page.readUInt32LE(offset), 'latin1')
    return true
  }

  /** Returns the new record's address. */
  #append(key: string, value: string): number {
    const sizeBytes = HEADER_BYTES + key.length + value.length
    if (this.#pageEnd + sizeBytes > PAGE_BYTES) {
      assert(this.#pages.length < 2 ** (32 - PAGE_BITS), 'a string table holds at most 4 GiB')
      this.#pages.push(Buffer.allocUnsafeSlow(Math.max(PAGE_BYTES, sizeBytes)))
      this.#pageEnd = 0
    }
    const number = this.#pages.length - 1
    const page = at(this.#pages, number)
    const offset = this.#pageEnd
    page.writeUInt32LE(key.length, offset)
    page.writeUInt32LE(value.length, offset + 4)
    page.write(key + value, offset + HEADER_BYTES, 'latin1')
    this.#pageEnd += sizeBytes
    return number * PAGE_BYTES + offset
  }

  #grow(): void {
    const hashes = new Uint32Array(2 * this.#hashes.length)
    const addresses = new Uint32Array(hashes.length)
    const mask = hashes.length - 1
    for (let old = 0; old < this.#hashes.length; old++) {
      const hash = this.#hashes[old] ?? 0
      if (hash === 0) continue
      let slot = hash & mask
      while (hashes[slot] !== 0) slot = (slot + 1) & mask
      hashes[slot] = hash
      addresses[slot] = this.#addresses[old] ?? 0
    }
    this.#hashes = hashes
    this.#addresses = addresses
  }
}

/** Returns a number from 1 to 2^30 − 1, which V8 does not have to allocate. */
function hashOf(key: string, seed: number): number {
  let hash = seed
  for (let index = 0; index < key.length; index++) {
    hash = Math.imul(hash ^ (key.codePointAt(index) ?? 0), 0x9e_37_79_b1)
    hash ^= hash >>> 15
  }
  return hash >>> 2 || 1
}
