/** A secondary index of a table: the IDs of its objects by key. */
import type { KeyOf, StoredObject } from './table-definition.ts'

export class SecondaryIndex<T extends StoredObject> {
  readonly #keyOf: KeyOf<T>
  /** Many keys, such as names and slots, only ever have one ID, which is stored without a set. */
  readonly #ids = new Map<string, string | Set<string>>()

  constructor(keyOf: KeyOf<T>) {
    this.#keyOf = keyOf
  }

  get isEmpty(): boolean {
    return this.#ids.size === 0
  }

  /** Returns the IDs of the objects that have `key`, sorted. */
  find(key: string): string[] {
    // Even an empty map would hash the key, and every new task's address is looked up in one.
    const ids = this.isEmpty ? undefined : this.#ids.get(key)
    if (ids === undefined) return []
    return typeof ids === 'string' ? [ids] : [...ids].toSorted()
  }

  /** Records that the object `id` was created, replaced or removed. */
  update(id: string, before: T | undefined, after: T | undefined): void {
    const oldKeys = before && this.#keyOf(before)
    const newKeys = after && this.#keyOf(after)
    if (oldKeys === newKeys) return
    if (isList(oldKeys)) for (const key of oldKeys) this.#delete(key, id)
    else if (oldKeys !== undefined) this.#delete(oldKeys, id)
    if (isList(newKeys)) for (const key of newKeys) this.#add(key, id)
    else if (newKeys !== undefined) this.#add(newKeys, id)
  }

  #add(key: string, id: string): void {
    const ids = this.#ids.get(key)
    if (ids === undefined) this.#ids.set(key, id)
    else if (typeof ids === 'string') this.#ids.set(key, new Set([ids, id]))
    else ids.add(id)
  }

  #delete(key: string, id: string): void {
    const ids = this.#ids.get(key)
    if (typeof ids === 'object') ids.delete(id)
    const isEmpty = typeof ids === 'object' ? ids.size === 0 : ids === id
    if (isEmpty) this.#ids.delete(key)
  }
}

/** A key that is not a list need not be a string, because shapes do not check every field. */
function isList(keys: unknown): keys is readonly string[] {
  return Array.isArray(keys)
}
