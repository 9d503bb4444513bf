/**
 * A map for hundreds of thousands of small entries. A `Map` of objects is faster, but takes several
 * times the memory, which the garbage collector doubles again. Only the first entries are therefore
 * kept in one, and the rest are encoded. Keys and encoded values must be Latin-1.
 */
import { StringTable } from './string-table.ts'

const OBJECTS_MAX = 25_000

export interface Codec<Value> {
  encode(value: Value): string
  decode(text: string): Value
}

export class PackedMap<Value extends object | string | number | boolean> {
  readonly #objects = new Map<string, Value>()
  readonly #encoded = new StringTable()
  readonly #codec: Codec<Value>
  readonly #objectsMax: number

  constructor(
    codec: Codec<Value> = { encode: JSON.stringify, decode: JSON.parse },
    objectsMax = OBJECTS_MAX,
  ) {
    this.#codec = codec
    this.#objectsMax = objectsMax
  }

  get size(): number {
    return this.#objects.size + this.#encoded.size
  }

  has(key: string): boolean {
    return this.#objects.has(key) || this.#encoded.get(key) !== undefined
  }

  /** The result may be a copy of the value that was set. */
  get(key: string): Value | undefined {
    const value = this.#objects.get(key)
    if (value !== undefined) return value
    const text = this.#encoded.get(key)
    return text === undefined ? undefined : this.#codec.decode(text)
  }

  set(key: string, value: Value): void {
    if (this.#objects.size < this.#objectsMax || this.#objects.has(key))
      this.#objects.set(key, value)
    else this.#encoded.set(key, this.#codec.encode(value))
  }

  /** @yields the entries in no particular order. The caller may replace their values. */
  *[Symbol.iterator](): Generator<readonly [string, Value]> {
    yield* this.#objects
    for (const [key, text] of this.#encoded) yield [key, this.#codec.decode(text)]
  }
}
