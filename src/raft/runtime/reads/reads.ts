/**
 * Linearizable reads. The leader picks an index and confirms its leadership with a round of
 * heartbeats; a read at or after that index sees every write acknowledged before the request.
 * Requests and responses can be lost, so requests are retried, each time with a new ID. Reusing an
 * ID would let responses to an old round confirm a new request (etcd 20418; the `reused-read-id`
 * bug family). IDs start at a random offset, so that IDs from before a restart are not reused.
 */
import type { Clock } from '../../base/clock.ts'
import type { Random } from '../../base/random.ts'
import type { Index } from '../../core/log/entry.ts'
import type { ReadState } from '../../core/ready.ts'
import { Freshness } from './freshness.ts'
import type { CallOptions, PendingCall, PendingCalls } from '../log/pending-calls.ts'

/**
 * On each start, request IDs begin at one of `EPOCHS` random offsets, which are `IDS_PER_EPOCH`
 * apart. 2^32 * 2^20 is below 2^53.
 */
const IDS_PER_EPOCH = 0x10_0000
const EPOCHS = 0x1_0000_0000

interface ReadRequest {
  readonly calls: readonly PendingCall<Index>[]
  readonly requestedAtMs: number
  /**
   * Whether this request's calls were also added to a later request. A late response to this
   * request is still valid.
   */
  isRetried: boolean
}

/** The pending read index requests of this node. */
export class Reads {
  readonly #calls: PendingCalls
  readonly #clock: Clock
  readonly #retryMs: number
  /** Calls that are not part of a request yet. */
  #queued: PendingCall<Index>[] = []
  readonly #requests = new Map<number, ReadRequest>()
  #lastRequestId: number
  /** Whether to send a request even if no call is waiting. */
  #isRenewing = false
  /** The upper bound on the age of the local state, derived from the responses. */
  readonly freshness: Freshness

  constructor(
    components: { readonly calls: PendingCalls; readonly clock: Clock; readonly random: Random },
    retryMs: number,
  ) {
    this.#calls = components.calls
    this.#clock = components.clock
    this.#retryMs = retryMs
    this.freshness = new Freshness(components.clock)
    this.#lastRequestId = components.random.integer(EPOCHS) * IDS_PER_EPOCH
  }

  /** Whether no request is pending or expected soon. */
  get isIdle(): boolean {
    return this.#requests.size === 0 && !this.#isRenewing && !this.freshness.hasRecentReads
  }

  add(options: CallOptions): Promise<Index> {
    const message = 'raft read: no leader confirmed the read in time'
    const call = this.#calls.start<Index>(options, message)
    this.#queued.push(call)
    return call.promise
  }

  /** Schedules a request to refresh `freshness`, unless one is already in flight. */
  renew(): void {
    const sinceMs = this.#clock.monotonicMs() - this.#retryMs
    const isInFlight = [...this.#requests.values()].some(
      ({ requestedAtMs }) => requestedAtMs > sinceMs,
    )
    if (!isInFlight) this.#isRenewing = true
  }

  /** Sends one request for all queued calls. */
  flush(send: (context: number) => void): void {
    const calls = this.#queued.filter((call) => !call.settled)
    this.#queued = []
    if (calls.length === 0 && !this.#isRenewing) return
    this.#isRenewing = false
    this.#lastRequestId += 1
    this.#requests.set(this.#lastRequestId, {
      calls,
      requestedAtMs: this.#clock.monotonicMs(),
      isRetried: false,
    })
    send(this.#lastRequestId)
  }

  onReadStates(states: readonly ReadState[]): void {
    for (const { context, index } of states) {
      const request = this.#requests.get(context)
      this.#requests.delete(context)
      if (request !== undefined) this.freshness.record(request.requestedAtMs, index)
      for (const call of request?.calls ?? []) call.resolve(index)
    }
  }

  /** Requeues unanswered requests and returns whether any calls are queued. Call on every tick. */
  retry(): boolean {
    const overdueMs = this.#clock.monotonicMs() - this.#retryMs
    for (const [requestId, request] of this.#requests) {
      if (request.requestedAtMs > overdueMs) continue
      if (request.calls.every((call) => call.settled)) this.#requests.delete(requestId)
      else if (!request.isRetried) {
        request.isRetried = true
        this.#queued.push(...request.calls)
      }
    }
    return this.#queued.length > 0
  }
}
