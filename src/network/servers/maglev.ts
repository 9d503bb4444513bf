/**
 * Pure implementation of the Maglev lookup table, which maps a hash of the client's address to a
 * backend.
 *
 * Invariants: the table depends only on the set of backend names and the size, so every node builds
 * the same table without coordination. The number of slots per name differs by at most one. Adding
 * or removing a name reassigns little more than that name's share of the slots. Ties for a slot are
 * resolved in name order. Source: Eisenbud et al., "Maglev: A Fast and Reliable Software Network
 * Load Balancer", §3.4.
 */
import { hash } from 'node:crypto'
import { assert, at } from '../../base/assert.ts'

/** A name's permutation of the slots, which starts at `next` and advances by `step`. */
interface Permutation {
  next: number
  readonly step: number
  /** The name's index in the caller's list. */
  readonly index: number
}

/**
 * Returns a name index for each of `size` slots. `size` must be prime, or a permutation would miss
 * some slots. If there are more names than slots, the extra names get no slot.
 */
export function maglevTable(names: readonly string[], size: number): readonly number[] {
  assert(names.length > 0, 'a Maglev table needs at least one name')
  const permutations = names
    .map((name, index) => ({ name, index }))
    .toSorted((a, b) => (a.name < b.name ? -1 : 1))
    .map(({ name, index }) => buildPermutation(name, index, size))
  const table: number[] = Array.from({ length: size }, () => -1)
  for (let filled = 0; filled < size; filled += 1) {
    const permutation = at(permutations, filled % permutations.length)
    while (table[permutation.next] !== -1)
      permutation.next = (permutation.next + permutation.step) % size
    table[permutation.next] = permutation.index
  }
  return table
}

function buildPermutation(name: string, index: number, size: number): Permutation {
  const digest = hash('sha256', name, 'buffer')
  const step = 1 + (digest.readUInt32BE(4) % (size - 1))
  return { next: digest.readUInt32BE(0) % size, step, index }
}
