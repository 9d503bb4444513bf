/**
 * Limits the rate of worker reports with a token bucket of bytes for each node. A report is
 * rejected if the worker's bucket is empty, and the worker sends its latest state later. A
 * compromised worker therefore cannot fill the log, which is on every node's disk.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'

/**
 * Bucket size. It exceeds the largest transaction. Starting or stopping 150 tasks uses about a
 * seventh of it.
 */
export const REPORT_BURST_BYTES = 2 * 1024 * 1024

/** Refill rate. It is enough for 150 tasks that crash every five seconds. */
export const REPORT_BYTES_PER_SECOND = 64 * 1024

/** Minimum charge for a proposal, because even the smallest one costs a log entry. */
const PROPOSAL_BYTES_MIN = 1024

/** At this number of buckets, those that have refilled completely are dropped. */
const BUCKETS_MAX = 1_000

interface Bucket {
  readonly bytes: number
  readonly atMs: number
}

/** The buckets of all workers, kept on the leader. */
export class ReportRate {
  readonly #clock: Clock
  readonly #buckets = new Map<string, Bucket>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Charges a proposal to the node's bucket. @throws RESOURCE_EXHAUSTED if too little is left */
  charge(nodeId: string, bytes: number): void {
    const atMs = this.#clock.monotonicMs()
    const remaining = this.#remainingAt(nodeId, atMs) - Math.max(bytes, PROPOSAL_BYTES_MIN)
    if (remaining < 0) {
      const seconds = Math.ceil(-remaining / REPORT_BYTES_PER_SECOND)
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        `node ${nodeId}: exceeded the rate limit for worker reports; ` +
          `try again in ${seconds} s`,
      )
    }
    if (this.#buckets.size >= BUCKETS_MAX) this.#dropFullBuckets(atMs)
    this.#buckets.set(nodeId, { bytes: remaining, atMs })
  }

  #dropFullBuckets(atMs: number): void {
    for (const nodeId of this.#buckets.keys()) {
      if (this.#remainingAt(nodeId, atMs) === REPORT_BURST_BYTES) this.#buckets.delete(nodeId)
    }
  }

  #remainingAt(nodeId: string, atMs: number): number {
    const before = this.#buckets.get(nodeId)
    if (before === undefined) return REPORT_BURST_BYTES
    const refilled = ((atMs - before.atMs) * REPORT_BYTES_PER_SECOND) / 1000
    return Math.min(REPORT_BURST_BYTES, before.bytes + refilled)
  }
}
