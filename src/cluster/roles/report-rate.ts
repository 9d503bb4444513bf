/**
 * How much a worker may report: a store of bytes for each node, which fills again with time. A
 * worker that has used it up is refused, and tells the newest state later. So one that was captured
 * cannot fill the log, which is on every node's disk.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'

/** At once: more than the largest transaction; 150 tasks that all start or die take a seventh. */
export const REPORT_BURST_BYTES = 2 * 1024 * 1024

/** A second: enough for 150 tasks that crash every five seconds. */
export const REPORT_BYTES_PER_SECOND = 64 * 1024

/** What the smallest proposal counts for: it costs an entry of the log. */
const PROPOSAL_BYTES_MIN = 1024

/** Accounts from which on those are forgotten that are full again. */
const ACCOUNTS_MAX = 1_000

interface Account {
  readonly bytes: number
  readonly atMs: number
}

/** The accounts of all workers, at the leader. */
export class ReportRate {
  readonly #clock: Clock
  readonly #accounts = new Map<string, Account>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Takes a proposal from the node's store. @throws RESOURCE_EXHAUSTED when too little is left */
  charge(nodeId: string, bytes: number): void {
    const atMs = this.#clock.monotonicMs()
    const left = this.#leftAt(nodeId, atMs) - Math.max(bytes, PROPOSAL_BYTES_MIN)
    if (left < 0) {
      const seconds = Math.ceil(-left / REPORT_BYTES_PER_SECOND)
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        `node ${nodeId}: reports more than the leader takes from a worker; ` +
          `it takes this in ${seconds} s`,
      )
    }
    if (this.#accounts.size >= ACCOUNTS_MAX) this.#forgetFull(atMs)
    this.#accounts.set(nodeId, { bytes: left, atMs })
  }

  #forgetFull(atMs: number): void {
    for (const nodeId of this.#accounts.keys()) {
      if (this.#leftAt(nodeId, atMs) === REPORT_BURST_BYTES) this.#accounts.delete(nodeId)
    }
  }

  #leftAt(nodeId: string, atMs: number): number {
    const before = this.#accounts.get(nodeId)
    if (before === undefined) return REPORT_BURST_BYTES
    const gained = ((atMs - before.atMs) * REPORT_BYTES_PER_SECOND) / 1000
    return Math.min(REPORT_BURST_BYTES, before.bytes + gained)
  }
}
