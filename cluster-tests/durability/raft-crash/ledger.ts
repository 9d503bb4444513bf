/**
 * The crash test's state machine keeps every value ever written, in order, so that a later write
 * cannot hide a lost, duplicated or moved one.
 */
import { crc32 } from 'node:zlib'
import type { CommittedEntry, StateMachine } from '../../../src/raft/index.ts'
import { KEYS } from './protocol.ts'

const VALUE_BYTES = 4
/** Number of values per snapshot chunk. */
const CHUNK_VALUES = 8192

/** Encodes a write command: the value followed by padding derived from it. */
export function encodeWrite(value: number, sizeBytes: number): Uint8Array {
  const bytes = Buffer.alloc(Math.max(VALUE_BYTES, sizeBytes), value & 0xff)
  bytes.writeUInt32BE(value)
  return bytes
}

/** @throws Error if any byte differs from what `encodeWrite` produces */
function decodeWrite(data: Uint8Array): number {
  const bytes = Buffer.from(data.buffer, data.byteOffset, data.length)
  const value = bytes.readUInt32BE(0)
  if (!bytes.equals(encodeWrite(value, bytes.length))) {
    throw new Error(`the command for value ${value} is corrupt`)
  }
  return value
}

/** Extends a ledger's checksum with one value. */
export function extendDigest(digest: number, value: number): number {
  const bytes = Buffer.allocUnsafe(VALUE_BYTES)
  bytes.writeUInt32BE(value)
  return crc32(bytes, digest)
}

/** An ordered list of values. The response to a command is its position. */
export class Ledger implements StateMachine<number> {
  #values: number[] = []
  #lastByKey = new Map<number, number>()
  digest = 0

  get length(): number {
    return this.#values.length
  }

  /** Returns the latest value of `key`, or 0 if there is none. */
  lastOf(key: number): number {
    return this.#lastByKey.get(key) ?? 0
  }

  valuesFrom(position: number): readonly number[] {
    return this.#values.slice(position)
  }

  apply(entries: readonly CommittedEntry[]): readonly number[] {
    return entries.map(({ data }) => this.#add(decodeWrite(data)))
  }

  async *snapshot(): AsyncGenerator<Uint8Array> {
    const values = [...this.#values]
    for (let start = 0; start < values.length; start += CHUNK_VALUES) {
      const part = values.slice(start, start + CHUNK_VALUES)
      const bytes = Buffer.alloc(part.length * VALUE_BYTES)
      part.forEach((value, position) => bytes.writeUInt32BE(value, position * VALUE_BYTES))
      yield await Promise.resolve(bytes)
    }
  }

  async restore(source: AsyncIterable<Uint8Array>): Promise<void> {
    const parts: Uint8Array[] = []
    for await (const part of source) parts.push(part)
    const bytes = Buffer.concat(parts)
    this.#values = []
    this.#lastByKey = new Map()
    this.digest = 0
    for (let offset = 0; offset < bytes.length; offset += VALUE_BYTES) {
      this.#add(bytes.readUInt32BE(offset))
    }
  }

  #add(value: number): number {
    this.#lastByKey.set(value % KEYS, value)
    this.digest = extendDigest(this.digest, value)
    return this.#values.push(value) - 1
  }
}
