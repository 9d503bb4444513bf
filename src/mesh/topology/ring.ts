/**
 * Arranges the workers in a ring, from which each of them derives its neighbours and the order of
 * substitute hubs without talking to the others. The ring is sorted by site and then by address, so
 * the workers that a broken uplink cuts off usually remain connected to each other.
 */
import type { Member } from '../interfaces.ts'

/** Wide enough for the numbers in an IP address. */
const NUMBER_WIDTH = 4

export class Ring {
  /** Node IDs of all workers, in ring order. */
  readonly #workers: readonly string[]
  readonly #position: number
  /** All workers including this node, best hub first. Metered workers come last. */
  readonly ranking: readonly string[]

  /** `members` must include the worker `self`. */
  constructor(members: readonly Member[], self: string) {
    const workers = members
      .filter(({ role }) => role === 'worker')
      .map((member) => ({ member, key: sortKey(member) }))
      .toSorted((a, b) => (a.key < b.key ? -1 : 1))
      .map(({ member }) => member)
    this.#workers = workers.map(({ nodeId }) => nodeId)
    this.#position = this.#workers.indexOf(self)
    this.ranking = workers
      .toSorted((a, b) => Number(a.isMetered ?? false) - Number(b.isMetered ?? false))
      .map(({ nodeId }) => nodeId)
  }

  /** Returns the other workers that are at most `distance` places away, nearest first. */
  nearest(distance = Number.POSITIVE_INFINITY): readonly string[] {
    const count = this.#workers.length
    const found = new Set<string>()
    for (let step = 1; step <= Math.min(distance, count / 2); step += 1) {
      for (const index of [this.#position + step, this.#position - step]) {
        const nodeId = this.#workers.at(index % count)
        if (nodeId !== undefined) found.add(nodeId)
      }
    }
    return [...found]
  }
}

/** Pads the numbers, so that addresses sort numerically without loading a collator. */
function sortKey({ locality = '', nodeId }: Member): string {
  return `${locality.replaceAll(/\d+/g, (digits) => digits.padStart(NUMBER_WIDTH, '0'))} ${nodeId}`
}
