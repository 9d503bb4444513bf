/**
 * One table of the store: frozen objects by ID, with secondary indexes. Lists are sorted by ID on
 * every replica, regardless of write order.
 */
import { defined } from '../base/assert.ts'
import { SecondaryIndex } from './secondary-index.ts'
import type { KeyOf, StoredObject } from './table-definition.ts'

/**
 * The sorted list is patched if at most this fraction of it has changed. Patching costs a copy
 * instead of a full sort, so reading a large table after each write stays fast.
 */
const PATCHED_FRACTION_MAX = 1 / 32

export class Table<T extends StoredObject> {
  readonly #objects = new Map<string, T>()
  readonly #indexes: ReadonlyMap<string, SecondaryIndex<T>>
  /** `#objects` sorted by ID, apart from those in `#stale`. Undefined if it must be rebuilt. */
  #sorted: readonly T[] | undefined
  /**
   * IDs that changed since `#sorted` was built, up to {@link PATCHED_FRACTION_MAX} of its length.
   */
  readonly #stale = new Set<string>()

  constructor(keys: Readonly<Record<string, KeyOf<T>>>) {
    this.#indexes = new Map(
      Object.entries(keys).map(([name, keyOf]) => [name, new SecondaryIndex(keyOf)]),
    )
  }

  get(id: string): T | undefined {
    return this.#objects.get(id)
  }

  /** Returns all objects sorted by ID. The list is shared and must not be modified. */
  all(): readonly T[] {
    this.#sorted ??= [...this.#objects.values()].toSorted(byId)
    if (this.#stale.size > 0) this.#sorted = this.#patchSortedList(this.#sorted)
    this.#stale.clear()
    return this.#sorted
  }

  /** Returns the objects that have `key` in `index`, sorted by ID. */
  find(index: string, key: string): T[] {
    const ids = this.#indexes.get(index)?.find(key) ?? []
    return ids.map((id) => defined(this.#objects.get(id), 'indexed object'))
  }

  put(object: T): void {
    const { id } = object
    const before = this.#objects.get(id)
    this.#objects.set(id, object)
    for (const index of this.#indexes.values()) index.update(id, before, object)
    this.#markStale(id)
  }

  remove(id: string): void {
    const before = this.#objects.get(id)
    if (before === undefined) return
    this.#objects.delete(id)
    for (const index of this.#indexes.values()) index.update(id, before, undefined)
    this.#markStale(id)
  }

  #markStale(id: string): void {
    if (this.#sorted === undefined) return
    this.#stale.add(id)
    if (this.#stale.size <= this.#sorted.length * PATCHED_FRACTION_MAX) return
    this.#sorted = undefined
    this.#stale.clear()
  }

  /**
   * Applies the changes in `#stale` to a copy of the list, because readers may still hold the old
   * one.
   */
  #patchSortedList(sorted: readonly T[]): readonly T[] {
    const list = [...sorted]
    for (const id of this.#stale) {
      const position = findPosition(list, id)
      const exists = list[position]?.id === id
      const object = this.#objects.get(id)
      list.splice(position, exists ? 1 : 0, ...(object === undefined ? [] : [object]))
    }
    return list
  }
}

/** Returns the position of `id` in a sorted list, or where it would be inserted. */
function findPosition(list: readonly StoredObject[], id: string): number {
  let [low, high] = [0, list.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if ((list[middle]?.id ?? '') < id) low = middle + 1
    else high = middle
  }
  return low
}

/** Compares IDs by code unit, which is the same on every machine because it ignores the locale. */
function byId(a: { readonly id: string }, b: { readonly id: string }): number {
  if (a.id === b.id) return 0
  return a.id < b.id ? -1 : 1
}
