/** A binary heap whose items can be reordered or removed in logarithmic time. */
import { at } from './assert.ts'

/** An item belongs to at most one heap, which keeps its position up to date. */
export interface HeapItem {
  /** Index in the heap, or {@link NOT_IN_HEAP}. */
  position: number
}

export const NOT_IN_HEAP = -1

/** Invariant: no item comes before its parent. */
export class Heap<T extends HeapItem> {
  readonly #items: T[] = []
  readonly #isBefore: (a: T, b: T) => boolean

  constructor(isBefore: (a: T, b: T) => boolean) {
    this.#isBefore = isBefore
  }

  get first(): T | undefined {
    return this.#items[0]
  }

  /** Adds the item, or moves it to its new place if its key has changed. */
  put(item: T): void {
    if (item.position === NOT_IN_HEAP) item.position = this.#items.push(item) - 1
    this.#moveTo(item, this.#sink(item, this.#rise(item, item.position)))
  }

  /** Does nothing if the item is not in the heap. */
  remove(item: T): void {
    const { position } = item
    if (position === NOT_IN_HEAP) return
    item.position = NOT_IN_HEAP
    const last = this.#items.pop()
    if (last === undefined || last === item) return
    this.#moveTo(last, position)
    this.put(last)
  }

  /** Moves down the ancestors that come after `item`, and returns the position that this frees. */
  #rise(item: T, start: number): number {
    let position = start
    while (position > 0) {
      const parentPosition = (position - 1) >> 1
      const parent = at(this.#items, parentPosition)
      if (!this.#isBefore(item, parent)) break
      this.#moveTo(parent, position)
      position = parentPosition
    }
    return position
  }

  /** Moves up the descendants that come before `item`, and returns the position that this frees. */
  #sink(item: T, start: number): number {
    const items = this.#items
    let position = start
    for (let left = 2 * position + 1; left < items.length; left = 2 * position + 1) {
      const isRight =
        left + 1 < items.length && this.#isBefore(at(items, left + 1), at(items, left))
      const child = at(items, isRight ? left + 1 : left)
      if (!this.#isBefore(child, item)) break
      const freed = child.position
      this.#moveTo(child, position)
      position = freed
    }
    return position
  }

  #moveTo(item: T, position: number): void {
    this.#items[position] = item
    item.position = position
  }
}
