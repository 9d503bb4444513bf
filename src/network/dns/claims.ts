/**
 * A multimap in which several owners can claim the same key. Each owner's claims are replaced as a
 * whole.
 *
 * Invariant: a key's claims are sorted by owner ID, regardless of insertion order.
 */

import { isDeepStrictEqual } from 'node:util'

/** One owner's value for a key. */
interface Claim<T> {
  readonly owner: string
  readonly value: T
}

export class Claims<T> {
  readonly #claims = new Map<string, readonly Claim<T>[]>()
  readonly #onChange: ((key: string) => void) | undefined
  /** The claims of each owner. */
  readonly #byOwner = new Map<string, ReadonlyMap<string, T>>()

  /** @param onChange called after the claims for a key have changed */
  constructor(onChange?: (key: string) => void) {
    this.#onChange = onChange
  }

  /** Number of keys that have at least one claim. */
  get size(): number {
    return this.#claims.size
  }

  /** Returns the IDs of the owners that have at least one claim. */
  owners(): IterableIterator<string> {
    return this.#byOwner.keys()
  }

  /** Returns the values claimed for a key, sorted by owner ID. */
  get(key: string): readonly T[] {
    return (this.#claims.get(key) ?? []).map(({ value }) => value)
  }

  /** Replaces all of an owner's claims. */
  replace(owner: string, values: ReadonlyMap<string, T>): void {
    const before = this.#byOwner.get(owner)
    for (const key of before?.keys() ?? []) {
      if (!values.has(key)) this.#put(key, this.#claimsByOthers(key, owner))
    }
    for (const [key, value] of values) {
      if (before?.has(key) === true && isDeepStrictEqual(before.get(key), value)) continue
      const claims = [...this.#claimsByOthers(key, owner), { owner, value }]
      if (claims.length > 1) claims.sort((a, b) => (a.owner < b.owner ? -1 : 1))
      this.#put(key, claims)
    }
    if (values.size === 0) this.#byOwner.delete(owner)
    else this.#byOwner.set(owner, values)
  }

  #claimsByOthers(key: string, owner: string): readonly Claim<T>[] {
    return (this.#claims.get(key) ?? []).filter((claim) => claim.owner !== owner)
  }

  #put(key: string, claims: readonly Claim<T>[]): void {
    if (claims.length === 0) this.#claims.delete(key)
    else this.#claims.set(key, claims)
    this.#onChange?.(key)
  }
}
