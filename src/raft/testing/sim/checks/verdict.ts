/** The result of a run: the first invariant violated, if any, and a hash of all events. */

/** An invariant violation. */
export interface Failure {
  /** The violated invariant. Its name is stable and is used to compare runs. */
  readonly invariant: Invariant
  readonly detail: string
  readonly atMs: number
}

/** The invariants that a run checks. Each comment describes a violation. */
export type Invariant =
  /** Two leaders in one term. */
  | 'election-safety'
  /** The term on disk decreased, or a vote was lost or changed within a term. */
  | 'vote-durability'
  /** Two entries with the same index and term differ, or their predecessors do. */
  | 'log-matching'
  /** A leader changed or dropped entries of its own log. */
  | 'leader-append-only'
  /** A leader lacks an entry that was committed in an earlier term. */
  | 'leader-completeness'
  /** An entry counts as committed although no quorum holds it on disk. */
  | 'commit-durability'
  /** A committed entry was removed from a disk. */
  | 'committed-entry-lost'
  /** State machines diverged. */
  | 'state-machine-safety'
  /** A message acknowledged a write that is not on disk. */
  | 'ack-before-sync'
  /** `applied <= commit <= last` does not hold. */
  | 'index-order'
  /** A member campaigned in a configuration that it knows to be outdated. */
  | 'configuration'
  /** Leadership was transferred to a member that cannot take over. */
  | 'leadership-transfer'
  /** A returning member disrupted a leader that all others could reach. */
  | 'stability'
  /** A staged server became a voter too early, twice, or after its removal. */
  | 'staging'
  /** Something grew beyond its limit. */
  | 'bounds'
  /** A caller violated the contract of the storage interface. */
  | 'storage-contract'
  /** A client received a wrong result. */
  | 'client-result'
  /** A read or write contradicts real-time order. */
  | 'linearizability'
  /** A bounded read returned data older than its bound. */
  | 'staleness'
  /** A call never returned. */
  | 'lost-call'
  /** The group made no progress after all faults ended. */
  | 'liveness'
  /** A node failed to start or stopped unexpectedly, or an assertion failed. */
  | 'crash'

const PRIME = 0x01000193
const SECOND_PRIME = 0x85ebca6b

function hex(word: number): string {
  return (word >>> 0).toString(16).padStart(8, '0')
}

/** Collects the outcome of one run. */
export class Verdict {
  readonly #nowMs: () => number
  #failure: Failure | undefined
  #low = 0x811c9dc5
  #high = 0x9e3779b9

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  get failure(): Failure | undefined {
    return this.#failure
  }

  /** Records a failure. Only the first one is kept. */
  fail(invariant: Invariant, detail: string): void {
    this.#failure ??= { invariant, detail, atMs: this.#nowMs() }
  }

  /** Fails unless `condition` holds. */
  check(condition: boolean, invariant: Invariant, detail: () => string): void {
    if (!condition) this.fail(invariant, detail())
  }

  /** Mixes `value` into the hash of the run. */
  mix(value: number): void {
    this.#low = Math.imul(this.#low ^ value, PRIME)
    this.#high = Math.imul(this.#high ^ (value + (this.#low >>> 7)), SECOND_PRIME)
  }

  get hash(): string {
    return hex(this.#high) + hex(this.#low)
  }
}
