/**
 * Distributes the slots of a server's map among its backends. This module is pure.
 *
 * A new connection picks a slot at random, so the precision of a share depends on the number of
 * slots. If the sum of the weights, divided by their greatest common divisor, is small, it is used
 * as the number of slots and every share is exact. Ten equal backends thus get ten slots, instead
 * of 16 with six backends holding two each. For larger sums, the smallest of a few fixed sizes with
 * an error below 10 % is used. Slots are then assigned by the largest remainder method, with at
 * least one per backend.
 *
 * With affinity, the slot is a hash of the client's address and the table is a Maglev table. All
 * non-zero weights are then treated as equal, because weights depend on each node's own links and
 * would make different nodes choose different backends.
 */
import { assert, at } from '../../base/assert.ts'
import type { Backend } from '../interfaces.ts'
import { affinityTable } from '../servers/affinity.ts'

/** The largest sum of weights that is used directly as the number of slots. */
export const EXACT_SLOTS_MAX = 128
/** Table sizes for larger sums. The last is the maximum for a server. */
export const LARGE_TABLE_SIZES = [256, 1024, 4096] as const
/** Maximum relative error of a backend's share, for all sizes except the last. */
const SHARE_ERROR_MAX = 0.1

/** An assignment of slots to backends. */
interface SlotAssignment {
  readonly method: 'spread' | 'hash'
  /** The backend index for each slot. */
  readonly slots: readonly number[]
}

/**
 * Assigns slots to backends, whose weights must be positive. If there are more backends than the
 * largest table has slots, the extra backends get no slot.
 */
export function distributeSlots(
  backends: readonly Backend[],
  hasAffinity: boolean,
): SlotAssignment {
  if (hasAffinity) {
    return { method: 'hash', slots: affinityTable(backends.map(({ taskId }) => taskId)) }
  }
  const counts = slotCounts(backends.slice(0, LARGE_TABLE_SIZES[2]).map(({ weight }) => weight))
  const slots = counts.flatMap((count, index) => Array.from({ length: count }, () => index))
  return { method: 'spread', slots }
}

/** Returns the number of slots for each weight. Weights must be positive. */
export function slotCounts(weights: readonly number[]): readonly number[] {
  assert(
    weights.every((weight) => weight > 0),
    'every weight must be positive',
  )
  const divisor = weights.reduce(greatestCommonDivisor)
  const sum = weights.reduce((total, weight) => total + weight / divisor, 0)
  if (sum <= EXACT_SLOTS_MAX) return weights.map((weight) => weight / divisor)
  assert(weights.length <= LARGE_TABLE_SIZES[2], `too few slots for ${weights.length} backends`)
  const candidates = LARGE_TABLE_SIZES.filter((size) => size >= weights.length).map((size) =>
    largestRemainder(weights, size),
  )
  return (
    candidates.find((counts) => isFair(weights, counts)) ?? at(candidates, candidates.length - 1)
  )
}

function greatestCommonDivisor(a: number, b: number): number {
  return b === 0 ? a : greatestCommonDivisor(b, a % b)
}

/** Divides `size` slots in proportion to the weights, with at least one for each. */
function largestRemainder(weights: readonly number[], size: number): number[] {
  const sum = weights.reduce((total, weight) => total + weight, 0)
  const ideal = weights.map((weight) => (weight / sum) * size)
  const counts = ideal.map((share) => Math.max(1, Math.floor(share)))
  const excess = (index: number): number => at(counts, index) - at(ideal, index)
  const indexes = weights.map((_, index) => index)
  let remaining = size - counts.reduce((total, count) => total + count, 0)
  for (const index of indexes
    .toSorted((a, b) => excess(a) - excess(b))
    .slice(0, Math.max(0, remaining)))
    counts[index] = at(counts, index) + 1
  // Rounding small shares up to one slot may exceed `size`. Take the excess from the largest
  // shares.
  for (; remaining < 0; remaining += 1) {
    const largest = indexes.reduce((a, b) => (at(counts, b) > at(counts, a) ? b : a))
    counts[largest] = at(counts, largest) - 1
  }
  return counts
}

function isFair(weights: readonly number[], counts: readonly number[]): boolean {
  const sum = weights.reduce((total, weight) => total + weight, 0)
  const size = counts.reduce((total, count) => total + count, 0)
  return weights.every((weight, index) => {
    const ideal = (weight / sum) * size
    return Math.abs(at(counts, index) - ideal) <= SHARE_ERROR_MAX * ideal
  })
}
