/**
 * An index that subdivides the keys of another index, such as the slots of each service. The part
 * for a parent key is built when it is first queried, so the other parent keys cost nothing.
 */
import { SecondaryIndex } from './secondary-index.ts'
import type { KeyOf, StoredObject, Subdivision } from './table-definition.ts'

export class Subindex<T extends StoredObject> {
  readonly #keyOf: KeyOf<T>
  readonly #subdivision: Subdivision<T>
  readonly #findByParentKey: (parentKey: string) => readonly T[]
  /** The parts that have been built and are not empty, by parent key. */
  readonly #parts = new Map<string, SecondaryIndex<T>>()

  constructor(
    keyOf: KeyOf<T>,
    subdivision: Subdivision<T>,
    findByParentKey: (parentKey: string) => readonly T[],
  ) {
    this.#keyOf = keyOf
    this.#subdivision = subdivision
    this.#findByParentKey = findByParentKey
  }

  /** Returns the IDs of the objects that have `key`, sorted. */
  find(key: string): string[] {
    const parentKey = this.#subdivision.parentOfKey(key)
    const part = this.#parts.get(parentKey) ?? this.#build(parentKey)
    return part.find(key)
  }

  /** Records that the object `id` was created, replaced or removed. */
  update(id: string, before: T | undefined, after: T | undefined): void {
    if (this.#parts.size === 0) return
    const oldParent = before && this.#subdivision.parentOfObject(before)
    const newParent = after && this.#subdivision.parentOfObject(after)
    if (oldParent !== undefined && oldParent !== newParent) {
      const part = this.#parts.get(oldParent)
      part?.update(id, before, undefined)
      if (part?.isEmpty === true) this.#parts.delete(oldParent)
    }
    if (newParent === undefined) return
    this.#parts.get(newParent)?.update(id, oldParent === newParent ? before : undefined, after)
  }

  #build(parentKey: string): SecondaryIndex<T> {
    const part = new SecondaryIndex(this.#keyOf)
    for (const object of this.#findByParentKey(parentKey)) part.update(object.id, undefined, object)
    if (!part.isEmpty) this.#parts.set(parentKey, part)
    return part
  }
}
