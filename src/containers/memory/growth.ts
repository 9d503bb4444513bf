/**
 * Attributes the latest growth in a node's memory to those who caused it. Old growth is displaced
 * by newer growth and not by time, so this finds a leak that takes months as well as one that takes
 * seconds, and it forgets a database that was filled before the leak began.
 */

/** The growth after which earlier growth counts half, as a fraction of the node's memory. */
const HALF_LIFE = 0.05
/** Smaller steps add up until they reach this size. */
const STEP_BYTES = 2 ** 20

export class Growth {
  /** The part of the latest growth that this consumer has caused, from 0 to 1. */
  share = 0
  /** The monotonic time at which it last grew. */
  grewAtMs = -Infinity
  /** Only new peaks count, so that small fluctuations do not add up to a leak. */
  #peakBytes: number | undefined

  /** Without a starting size, the first measurement is not growth. */
  constructor(startBytes?: number) {
    this.#peakBytes = startBytes
  }

  /** Takes the current size of every consumer on a node with `capacityBytes`. */
  static record(sizes: ReadonlyMap<Growth, number>, capacityBytes: number, nowMs: number): void {
    const halfLifeBytes = capacityBytes * HALF_LIFE
    const steps = [...sizes].map(([growth, bytes]) => ({
      growth,
      bytes: growth.#step(bytes, halfLifeBytes),
    }))
    const totalBytes = steps.reduce((sum, { bytes }) => sum + bytes, 0)
    if (totalBytes === 0) return
    const kept = 2 ** (-totalBytes / halfLifeBytes)
    for (const { growth, bytes } of steps) {
      growth.share = growth.share * kept + (bytes / totalBytes) * (1 - kept)
      if (bytes > 0) growth.grewAtMs = nowMs
    }
  }

  #step(bytes: number, fluctuationBytes: number): number {
    const peakBytes = Math.min(this.#peakBytes ?? bytes, bytes + fluctuationBytes)
    const hasGrown = bytes - peakBytes >= STEP_BYTES
    this.#peakBytes = hasGrown ? bytes : peakBytes
    return hasGrown ? bytes - peakBytes : 0
  }
}
