/** A multiset that a plan can change without copying it. */

export class Counts<K> {
  /** Number of keys whose count is not zero. */
  size: number
  readonly #base: Counts<K> | undefined
  readonly #owner: object | undefined
  /**
   * The counts that replace those of `#base`. There are thousands of these objects, and most have
   * at most one key of their own, so that key is kept without a map.
   */
  #firstKey: K | undefined
  #firstCount = 0
  #others: Map<K, number> | undefined

  /** Starts with the counts of `base`, which must not change while this object is in use. */
  constructor(base?: Counts<K>, owner?: object) {
    this.size = base === undefined ? 0 : base.size
    this.#base = this.size === 0 ? undefined : base
    this.#owner = owner
  }

  /** Copies on write: returns this object if it belongs to `owner`, and otherwise one that does. */
  ownedBy(owner: object): Counts<K> {
    return this.#owner === owner ? this : new Counts(this, owner)
  }

  get(key: K): number {
    if (this.size === 0) return 0
    if (this.#firstKey !== undefined && key === this.#firstKey) return this.#firstCount
    return this.#others?.get(key) ?? this.#base?.get(key) ?? 0
  }

  has(key: K): boolean {
    return this.get(key) !== 0
  }

  add(key: K, amount: number): void {
    const before = this.get(key)
    const after = before + amount
    if (before === 0) this.size += 1
    if (after === 0) this.size -= 1
    this.#firstKey ??= key
    if (key === this.#firstKey) {
      this.#firstCount = after
      return
    }
    this.#others ??= new Map()
    if (after === 0 && this.#base === undefined) this.#others.delete(key)
    else this.#others.set(key, after)
  }

  /** Returns the keys whose count is not zero, with their counts. */
  entries(): [K, number][] {
    if (this.size === 0) return []
    const merged = new Map([...(this.#base?.entries() ?? []), ...(this.#others ?? [])])
    if (this.#firstKey !== undefined) merged.set(this.#firstKey, this.#firstCount)
    return [...merged].filter(([, count]) => count !== 0)
  }
}
