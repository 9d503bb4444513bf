/**
 * Acquires and renews the leases of this node's tasks. Leases that are due together share a
 * request. Retries do not wait for the previous request, because one that went to a dead leader
 * would use up the time that is left.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { LeaseAnswer, Leases } from '../../store/leases.ts'
import type { TaskContract } from '../../store/specs/partition-contract.ts'
import { heldForMs, renewAfterMs, retryAfterMs } from './lease-times.ts'

const REQUEST_TIMEOUT_MS = 10_000

/** A request may go out this much of its interval early, to be batched with another. */
const BATCH_WINDOW = 0.25

export const NO_LEADER = 'this node cannot reach a leader that has a quorum'

/** A task that runs under a lease, or is preparing to. */
export interface LeaseUser {
  /** Whether to ask for the lease if the node does not hold it. */
  wantsLease(): boolean
  /** Called after every request, whatever the answer. */
  onAnswer(): void
}

/** The state of a lease, which a task shares with its successors on this node. */
export interface LeaseState {
  /** When the last granted request was sent, on the boot clock. -Infinity if there was none. */
  readonly grantedMs: number
  /** Why the last request was not granted. */
  readonly rejection: string | undefined
}

interface Lease extends LeaseState {
  readonly contract: TaskContract
  readonly users: Set<LeaseUser>
  grantedMs: number
  rejection: string | undefined
  /** When to send the next request. */
  dueMs: number
}

interface RenewerComponents {
  readonly leases: Leases
  /** The boot clock. */
  readonly clock: Clock
  readonly log: Logger
  /** Aborts when the agent stops. */
  readonly signal: AbortSignal
}

export class LeaseRenewer {
  readonly #components: RenewerComponents
  readonly #leases = new Map<string, Lease>()
  #timer: Timer | undefined

  constructor(components: RenewerComponents) {
    this.#components = components
    components.signal.addEventListener('abort', () => this.#timer?.cancel(), { once: true })
  }

  /**
   * Renews a lease until `leave` is called. `grantedMs` restores a grant that an earlier daemon
   * received.
   */
  join(contract: TaskContract, user: LeaseUser, grantedMs = -Infinity): LeaseState {
    const lease = this.#leases.get(contract.leaseId) ?? {
      contract,
      users: new Set(),
      grantedMs,
      rejection: undefined,
      dueMs: 0,
    }
    lease.grantedMs = Math.max(lease.grantedMs, grantedMs)
    lease.dueMs = Math.max(0, Math.min(lease.dueMs, lease.grantedMs + renewAfterMs(contract)))
    lease.users.add(user)
    this.#leases.set(contract.leaseId, lease)
    this.#schedule()
    return lease
  }

  /** The node keeps the lease until it runs out, so that a successor can use it. */
  leave(leaseId: string, user: LeaseUser): void {
    this.#leases.get(leaseId)?.users.delete(user)
  }

  /** Sends a request now rather than when it is due. */
  hurry(leaseId: string): void {
    const lease = this.#leases.get(leaseId)
    if (lease !== undefined) lease.dueMs = 0
    this.#schedule()
  }

  /** Gives up a lease that has no users. Answers that are still in flight have no effect. */
  release(leaseId: string): void {
    this.#leases.delete(leaseId)
  }

  #schedule(): void {
    const { clock, signal } = this.#components
    this.#timer?.cancel()
    if (signal.aborted || this.#leases.size === 0) return
    const dueMs = Math.min(...[...this.#leases.values()].map((lease) => lease.dueMs))
    this.#timer = clock.after(dueMs - clock.monotonicMs(), () => this.#onDue())
  }

  #onDue(): void {
    const nowMs = this.#components.clock.monotonicMs()
    const due: Lease[] = []
    for (const lease of this.#leases.values()) {
      const { contract, users } = lease
      const isRetry = nowMs >= lease.grantedMs + renewAfterMs(contract)
      const intervalMs = isRetry ? retryAfterMs(contract) : renewAfterMs(contract)
      if (lease.dueMs > nowMs + intervalMs * BATCH_WINDOW) continue
      if (users.size > 0) {
        lease.dueMs = nowMs + retryAfterMs(contract)
        if (isHeld(lease, nowMs) || [...users].some((user) => user.wantsLease())) due.push(lease)
      } else if (isHeld(lease, nowMs)) lease.dueMs = lease.grantedMs + heldForMs(contract)
      else this.#leases.delete(contract.leaseId)
    }
    this.#schedule()
    if (due.length > 0) void this.#request(due, nowMs)
  }

  /** Never rejects. */
  async #request(batch: readonly Lease[], sentMs: number): Promise<void> {
    const answers = await this.#ask(batch, sentMs)
    if (this.#components.signal.aborted) return
    for (const [index, lease] of batch.entries()) {
      // A later request has already been granted.
      if (lease.grantedMs > sentMs) continue
      const answer = answers[index] ?? { type: 'refused', reason: NO_LEADER }
      lease.rejection = answer.type === 'refused' ? answer.reason : undefined
      if (answer.type === 'granted') {
        lease.grantedMs = sentMs
        lease.dueMs = sentMs + renewAfterMs(lease.contract)
      }
      for (const user of lease.users) user.onAnswer()
    }
    this.#schedule()
  }

  /** Returns no answers if the request fails. */
  async #ask(batch: readonly Lease[], sentMs: number): Promise<readonly LeaseAnswer[]> {
    const { leases, clock, log, signal } = this.#components
    const requests = batch.map((lease) => ({
      leaseId: lease.contract.leaseId,
      isHeld: isHeld(lease, sentMs),
    }))
    using timeout = deadline(clock, REQUEST_TIMEOUT_MS, 'lease request', signal)
    try {
      return await leases.renew(requests, { signal: timeout.signal })
    } catch (error) {
      const isFirstFailure =
        !signal.aborted && batch.some(({ rejection }) => rejection === undefined)
      if (!isSwarmError(error)) log.error({ err: error }, 'a lease request failed')
      else if (isFirstFailure) log.warn({ err: error }, 'cannot renew leases; retrying')
      return []
    }
  }
}

function isHeld({ grantedMs, contract }: Lease, nowMs: number): boolean {
  return nowMs < grantedMs + heldForMs(contract)
}
