/**
 * Limits the rate of worker reports with a token bucket of bytes for each node. A report is
 * rejected if the worker's bucket is empty, and the worker sends its latest state later. A
 * compromised worker therefore cannot fill the log, which is on every node's disk.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { TokenBuckets } from '../../base/token-buckets.ts'
import { REPORT_RATE } from '../../store/audit/violation-report.ts'

/**
 * Bucket size. It exceeds the largest transaction. Starting or stopping 150 tasks uses about a
 * seventh of it.
 */
export const REPORT_BURST_BYTES = 2 * 1024 * 1024

/** Refill rate. It is enough for 150 tasks that crash every five seconds. */
export const REPORT_BYTES_PER_SECOND = 64 * 1024

/** Minimum charge for a proposal, because even the smallest one costs a log entry. */
const PROPOSAL_BYTES_MIN = 1024

/** Reports of policy violations have their own limit, which is twice what a node allows itself. */
export const VIOLATION_REPORTS = {
  burst: 2 * REPORT_RATE.burst,
  perSecond: 2 * REPORT_RATE.perSecond,
}

/** The buckets of all workers, kept on the leader. */
export class ReportRate {
  readonly #buckets: TokenBuckets
  readonly #violations: TokenBuckets

  constructor(clock: Clock) {
    const limit = { burst: REPORT_BURST_BYTES, perSecond: REPORT_BYTES_PER_SECOND }
    this.#buckets = new TokenBuckets(clock, limit)
    this.#violations = new TokenBuckets(clock, VIOLATION_REPORTS)
  }

  /** Charges a proposal to the node's bucket. @throws RESOURCE_EXHAUSTED if too little is left */
  charge(nodeId: string, bytes: number): void {
    const seconds = this.#buckets.take(nodeId, Math.max(bytes, PROPOSAL_BYTES_MIN))
    if (seconds === 0) return
    throw new SwarmError(
      'RESOURCE_EXHAUSTED',
      `node ${nodeId}: exceeded the rate limit for worker reports; try again in ${seconds} s`,
    )
  }

  /** Charges a report of a policy violation. @throws RESOURCE_EXHAUSTED */
  chargeViolation(nodeId: string): void {
    const seconds = this.#violations.take(nodeId, 1)
    if (seconds === 0) return
    const problem = `reports too many policy violations; try again in ${seconds} s`
    throw new SwarmError('RESOURCE_EXHAUSTED', `node ${nodeId}: ${problem}`)
  }
}
