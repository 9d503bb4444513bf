/**
 * Tracks the reads that a follower forwards to its leader, and assigns each an ID. IDs start at a
 * random offset, so that a response to a read from before a restart cannot match a new read. They
 * are never reused (see the bug family `reused-read-id`).
 */
import type { Random } from '../../base/random.ts'

/** Maximum reads in flight. On overflow the oldest is dropped, and its requester retries. */
const MAX_FORWARDED_READS = 16_384

/** Number of possible starting offsets. */
const EPOCHS = 2 ** 30
/** IDs per starting offset, chosen so that every ID is a safe integer. */
const READS_PER_EPOCH = 2 ** 23

/** Maps this member's read IDs to its callers' contexts. */
export class ForwardedReads {
  readonly #random: Random
  readonly #contexts = new Map<number, number>()
  #next = 0

  constructor(random: Random) {
    this.#random = random
  }

  /** Allocates an ID for a read with `context`. */
  register(context: number): number {
    if (this.#next % READS_PER_EPOCH === 0)
      this.#next = this.#random.integer(EPOCHS) * READS_PER_EPOCH + 1
    const readId = this.#next
    this.#next += 1
    this.#contexts.set(readId, context)
    const oldest = this.#contexts.keys().next()
    if (this.#contexts.size > MAX_FORWARDED_READS && oldest.done !== true)
      this.#contexts.delete(oldest.value)
    return readId
  }

  /** Removes a read and returns its context, or `undefined` if it is not pending. */
  take(readId: number): number | undefined {
    const context = this.#contexts.get(readId)
    this.#contexts.delete(readId)
    return context
  }
}
