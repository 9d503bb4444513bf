/** A multiset that a plan can change without copying it. */

export class Counts<K> {
  /** Number of keys whose count is not zero. */
  size: number
  readonly #base: Counts<K> | undefined
  /**
   * The counts that replace those of `#base`. A plan creates thousands of these objects and changes
   * at most one key in most of them, so that key is kept without a map.
   */
  #firstKey: K | undefined
  #firstCount = 0
  #own: Map<K, number> | undefined

  /** Starts with the counts of `base`, which must not change while this object is in use. */
  constructor(base?: Counts<K>) {
    this.#base = base
    this.size = base?.size ?? 0
  }

  get(key: K): number {
    if (this.size === 0) return 0
    if (key === this.#firstKey) return this.#firstCount
    return this.#own?.get(key) ?? this.#base?.get(key) ?? 0
  }

  has(key: K): boolean {
    return this.get(key) !== 0
  }

  add(key: K, amount: number): void {
    const before = this.get(key)
    const after = before + amount
    this.size += Number(after !== 0) - Number(before !== 0)
    if (this.#base !== undefined) this.#firstKey ??= key
    if (key === this.#firstKey) {
      this.#firstCount = after
      return
    }
    this.#own ??= new Map()
    if (after === 0 && this.#base === undefined) this.#own.delete(key)
    else this.#own.set(key, after)
  }

  /** Returns the keys whose count is not zero, with their counts. */
  entries(): [K, number][] {
    const merged = new Map([...(this.#base?.entries() ?? []), ...(this.#own ?? [])])
    if (this.#firstKey !== undefined) merged.set(this.#firstKey, this.#firstCount)
    return [...merged].filter(([, count]) => count !== 0)
  }
}
