/** A binary heap of events, earliest first. Invariant: no event is earlier than its parent. */
import { at } from '../../../base/assert.ts'
import type { SimEvent } from '../event.ts'

/** A priority queue ordered by (time, order). */
export class EventHeap {
  readonly #events: SimEvent[] = []

  peek(): SimEvent | undefined {
    return this.#events[0]
  }

  push(event: SimEvent): void {
    const events = this.#events
    let position = events.length
    events.push(event)
    while (position > 0) {
      const parent = (position - 1) >> 1
      const other = at(events, parent)
      if (!isBefore(event, other)) break
      events[position] = other
      position = parent
    }
    events[position] = event
  }

  pop(): SimEvent | undefined {
    const events = this.#events
    const first = events[0]
    const last = events.pop()
    if (last === undefined || events.length === 0) return first
    this.#siftDown(last)
    return first
  }

  #siftDown(event: SimEvent): void {
    const events = this.#events
    let position = 0
    for (;;) {
      let child = 2 * position + 1
      if (child >= events.length) break
      const right = events[child + 1]
      if (right !== undefined && isBefore(right, at(events, child))) child += 1
      const other = at(events, child)
      if (!isBefore(other, event)) break
      events[position] = other
      position = child
    }
    events[position] = event
  }
}

function isBefore(a: SimEvent, b: SimEvent): boolean {
  return a.timeMs < b.timeMs || (a.timeMs === b.timeMs && a.order < b.order)
}
