/**
 * The interface through which a node asks the leader for the leases of its tasks
 * (`specs/partition-contract.ts`). Leases are never written to the log.
 *
 * A lease lasts for the contract's duration, counted from before the node sent its request. The
 * leader also gives the slot to another task once the store shows that every task under the lease
 * has ended. A node must therefore give up a lease, and ignore answers that are still in transit,
 * before it reports the end of a task without also reporting a successor.
 */

/** A request for a new lease or a renewal. */
export interface LeaseRequest {
  /** The `leaseId` of the task's contract. */
  readonly leaseId: string
  /** Whether the node holds this lease, and it has not run out. */
  readonly isHeld: boolean
}

/** A denied request does not shorten a lease that was granted earlier. */
export type LeaseAnswer =
  | { readonly type: 'granted' }
  | {
      readonly type: 'refused'
      /** Text for the task's status. It stays the same for as long as the cause does. */
      readonly reason: string
    }

export interface Leases {
  /**
   * Asks the current leader once, and returns one answer for each request, in the same order.
   * @throws SwarmError if no leader that has a quorum answers
   */
  renew(
    requests: readonly LeaseRequest[],
    options: { readonly signal: AbortSignal },
  ): Promise<readonly LeaseAnswer[]>
}
