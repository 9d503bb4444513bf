/**
 * Detects leaks by comparing the last rounds with the first. Each round starts and ends with the
 * same nodes, services and networks.
 *
 * The minimum of the last rounds is compared with the maximum of the first. Transient resources
 * come and go, whereas a leak is present after every round.
 */

/** Maps a metric name to its value. */
export type Measurements = Readonly<Record<string, number>>

/** Maps a scope (a node, the store or the machine) to its measurements after a round. */
export type Snapshot = Readonly<Record<string, Measurements>>

/** A metric that keeps growing. */
export interface Growth {
  readonly scope: string
  readonly metric: string
  readonly from: number
  readonly to: number
  /** The largest increase that would have passed. */
  readonly allowed: number
}

/** Initial rounds that are ignored, because code is still loading and caches are filling. */
const WARM_UP_ROUNDS = 2
/** Number of rounds in each window: one follows the warm-up and one ends the run. */
const WINDOW_ROUNDS = 3
/** The fewest rounds that reveal a leak of one object per round. */
export const ROUNDS_MIN = WARM_UP_ROUNDS + 2 * WINDOW_ROUNDS + 1

/**
 * Allowed increase for counts, because a file or connection may not be opened until late in the
 * run.
 */
const COUNT_TOLERANCE = 1
/** Metrics in bytes fluctuate, so they have larger tolerances. */
const BYTE_TOLERANCES: Measurements = {
  // Allows for the IDs of the last 10,000 requests and for V8's type feedback on hot functions.
  'bytes of objects': 2 ** 20,
  'bytes of buffers': 2 ** 18,
  // The memory allocator keeps its peak allocation, and V8 generates optimised code late in the
  // run.
  'bytes of resident memory': 16 * 2 ** 20,
  'bytes in the data directory': 2 ** 14,
}

/** Returns every metric that grew by more than its tolerance. */
export function findGrowth(rounds: readonly Snapshot[]): Growth[] {
  const first = rounds.slice(WARM_UP_ROUNDS, WARM_UP_ROUNDS + WINDOW_ROUNDS)
  const last = rounds.slice(-WINDOW_ROUNDS)
  return Object.entries(rounds.at(-1) ?? {}).flatMap(([scope, measurements]) => {
    return Object.keys(measurements).flatMap((metric) => {
      const from = Math.max(...first.map((round) => round[scope]?.[metric] ?? 0))
      const to = Math.min(...last.map((round) => round[scope]?.[metric] ?? 0))
      const allowed = BYTE_TOLERANCES[metric] ?? COUNT_TOLERANCE
      return to - from > allowed ? [{ scope, metric, from, to, allowed }] : []
    })
  })
}
