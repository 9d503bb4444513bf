/**
 * One table of the store: frozen objects by ID, with secondary indexes. Lists are sorted by ID on
 * every replica, regardless of write order.
 */
import { defined } from '../base/assert.ts'
import { byId, mergeChanges } from './id-order.ts'
import { SecondaryIndex } from './secondary-index.ts'
import { Subindex } from './subindex.ts'
import type { StoredObject, TableDefinition } from './table-definition.ts'

/**
 * The sorted list is patched if at most this fraction of it has changed. Patching costs a copy
 * instead of a full sort, so reading a large table after each write stays fast.
 */
const PATCHED_FRACTION_MAX = 1 / 4

export class Table<T extends StoredObject> {
  readonly #objects = new Map<string, T>()
  readonly #indexes = new Map<string, SecondaryIndex<T> | Subindex<T>>()
  /** The values of `#indexes`, which every write goes through. */
  readonly #indexList: readonly (SecondaryIndex<T> | Subindex<T>)[]
  /** `#objects` sorted by ID, apart from those in `#stale`. Undefined if it must be rebuilt. */
  #sorted: readonly T[] | undefined
  /**
   * IDs that changed since `#sorted` was built, up to {@link PATCHED_FRACTION_MAX} of its length.
   */
  readonly #stale = new Set<string>()

  constructor({ indexes, subdivisions }: Pick<TableDefinition<T>, 'indexes' | 'subdivisions'>) {
    for (const [name, keyOf] of Object.entries(indexes)) {
      const subdivision = subdivisions?.[name]
      const index =
        subdivision === undefined
          ? new SecondaryIndex(keyOf)
          : new Subindex(keyOf, subdivision, (key) => this.find(subdivision.parent, key))
      this.#indexes.set(name, index)
    }
    this.#indexList = [...this.#indexes.values()]
  }

  get(id: string): T | undefined {
    return this.#objects.get(id)
  }

  /** Returns all objects sorted by ID. The list is shared and must not be modified. */
  all(): readonly T[] {
    this.#sorted ??= [...this.#objects.values()].toSorted(byId)
    if (this.#stale.size === 0) return this.#sorted
    this.#sorted = mergeChanges(this.#sorted, this.#stale, this.#objects)
    this.#stale.clear()
    return this.#sorted
  }

  /** Returns all objects in no particular order, which is much faster than {@link all}. */
  unsorted(): readonly T[] {
    return [...this.#objects.values()]
  }

  /** Returns the objects that have `key` in `index`, sorted by ID. */
  find(index: string, key: string): T[] {
    const ids = this.#indexes.get(index)?.find(key) ?? []
    return ids.length === 0 ? [] : this.#objectsOf(ids)
  }

  put(object: T): void {
    const { id } = object
    const before = this.#objects.get(id)
    this.#objects.set(id, object)
    this.#onWrite(id, before, object)
  }

  remove(id: string): void {
    const before = this.#objects.get(id)
    if (before === undefined) return
    this.#objects.delete(id)
    this.#onWrite(id, before, undefined)
  }

  #objectsOf(ids: readonly string[]): T[] {
    return ids.map((id) => defined(this.#objects.get(id), 'indexed object'))
  }

  #onWrite(id: string, before: T | undefined, after: T | undefined): void {
    const indexes = this.#indexList
    for (let position = 0; position < indexes.length; position += 1) {
      indexes[position]?.update(id, before, after)
    }
    if (this.#sorted === undefined) return
    this.#stale.add(id)
    if (this.#stale.size <= this.#sorted.length * PATCHED_FRACTION_MAX) return
    this.#sorted = undefined
    this.#stale.clear()
  }
}
