/** A secondary index of a table: the IDs of its objects by key. */
import type { KeyOf, StoredObject } from './table-definition.ts'

export class SecondaryIndex<T extends StoredObject> {
  readonly #keyOf: KeyOf<T>
  /** Many keys, such as names and slots, only ever have one ID, which is stored without a set. */
  readonly #ids = new Map<string, string | Set<string>>()

  constructor(keyOf: KeyOf<T>) {
    this.#keyOf = keyOf
  }

  /** Returns the IDs of the objects that have `key`, sorted. */
  find(key: string): string[] {
    const ids = this.#ids.get(key)
    if (ids === undefined) return []
    return typeof ids === 'string' ? [ids] : [...ids].toSorted()
  }

  /** Records that the object `id` was created, replaced or removed. */
  update(id: string, before: T | undefined, after: T | undefined): void {
    const oldKeys = before && this.#keyOf(before)
    const newKeys = after && this.#keyOf(after)
    if (oldKeys === newKeys) return
    if (typeof oldKeys === 'string') this.#delete(oldKeys, id)
    else oldKeys?.forEach((key) => this.#delete(key, id))
    if (typeof newKeys === 'string') this.#add(newKeys, id)
    else newKeys?.forEach((key) => this.#add(key, id))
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
