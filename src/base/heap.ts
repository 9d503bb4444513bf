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

  /**
   * Moves up the descendants that come before `item`, and returns the position that this frees. An
   * item usually sinks far, so this descends to a leaf and then backs up, in half the comparisons.
   */
  #sink(item: T, start: number): number {
    const items = this.#items
    let end = this.#leafBelow(start)
    while (end > start && !this.#isBefore(items[end] as T, item)) end = (end - 1) >> 1
    let moved = items[end] as T
    for (let position = end; position > start;) {
      position = (position - 1) >> 1
      const displaced = items[position] as T
      items[position] = moved
      moved.position = position
      moved = displaced
    }
    return end
  }

  /** Follows the child that comes first at each level. */
  #leafBelow(start: number): number {
    const items = this.#items
    let position = start
    for (let left = 2 * position + 1; left < items.length; left = 2 * position + 1) {
      const isRight =
        left + 1 < items.length && this.#isBefore(items[left + 1] as T, items[left] as T)
      position = isRight ? left + 1 : left
    }
    return position
  }

  #moveTo(item: T, position: number): void {
    this.#items[position] = item
    item.position = position
  }
}
