/**
 * Queries other nodes for the store index that they have applied to their data plane. Each node has
 * one request in flight at a time, for the highest index that any local waiter needs, so the number
 * of requests does not grow with the number of waiters. The remote node responds only once it has
 * reached that index (`drain-request.ts`).
 *
 * Invariants:
 * - A node has a wait queue only while it has waiters.
 * - We wait for a node only while it is connected. A disconnect settles all of its waiters.
 * - A node that cannot respond, because it is older or broken, is assumed to be ready after the
 *   fixed delay `FALLBACK_DELAY_MS`.
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { RESPONSE_TIMEOUT_MS, decodeProgressMessage } from './drain-request.ts'

/**
 * Limit on in-flight requests across all nodes. A request to a dead node fails when the connection
 * closes.
 */
export const CONCURRENT_REQUESTS_MAX = 256

/** Delay after which a node that cannot report its progress is assumed to have caught up. */
export const FALLBACK_DELAY_MS = 250

/** Delay before retrying a node that was busy or whose link changed. */
export const REQUEST_RETRY_MS = 100

/** The part of the mesh that is needed to query peers. */
export interface DrainPeers {
  /** Returns the nodes that have a live link. */
  connectedPeers(): readonly string[]
  /** Calls `PROGRAMMED_METHOD`. @throws UNAVAILABLE, TIMED_OUT or UNIMPLEMENTED, among others */
  request(
    nodeId: string,
    body: unknown,
    options: { readonly signal: AbortSignal; readonly timeoutMs: number },
  ): Promise<unknown>
}

/** Waits for a node to reach an index. */
export interface IndexWaiter {
  readonly index: number
  /** Called once, when the node has reached the index or has become unreachable. */
  settle(): void
}

interface PeerWaitQueue {
  readonly nodeId: string
  readonly waiters: Set<IndexWaiter>
}

/**
 * The result of a request. After `pauseMs`, the waiters up to `settledIndex` are released, or the
 * request is retried if `settledIndex` is undefined.
 */
type Outcome = { readonly settledIndex: number | undefined; readonly pauseMs: number }

/** Tracks the nodes that have waiters. */
export class PeerProgressTracker {
  readonly #components: { readonly clock: Clock; readonly peers: DrainPeers }
  readonly #closing = new AbortController()
  readonly #waitQueues = new Map<string, PeerWaitQueue>()
  /** Nodes that are waiting for a free request slot. */
  readonly #backlog: PeerWaitQueue[] = []
  #inFlight = 0

  constructor(components: { readonly clock: Clock; readonly peers: DrainPeers }) {
    this.#components = components
  }

  /** Number of nodes being waited for. */
  get size(): number {
    return this.#waitQueues.size
  }

  /** Adds a waiter and queries the node if needed. The waiter is never settled synchronously. */
  add(nodeId: string, waiter: IndexWaiter): void {
    const existing = this.#waitQueues.get(nodeId)
    if (existing !== undefined) {
      existing.waiters.add(waiter)
      return
    }
    const peer = { nodeId, waiters: new Set([waiter]) }
    this.#waitQueues.set(nodeId, peer)
    this.#backlog.push(peer)
    this.#startQueuedRequests()
  }

  /** Removes a waiter without settling it. A request in flight is left to finish. */
  remove(nodeId: string, waiter: IndexWaiter): void {
    this.#waitQueues.get(nodeId)?.waiters.delete(waiter)
  }

  /** Settles all waiters and aborts the requests in flight. */
  close(): void {
    this.#closing.abort(new Error('drain: this node is stopping'))
    for (const peer of this.#waitQueues.values()) settle(peer, Infinity)
  }

  #startQueuedRequests(): void {
    while (this.#inFlight < CONCURRENT_REQUESTS_MAX) {
      const peer = this.#backlog.shift()
      if (peer === undefined) return
      this.#inFlight += 1
      // `#poll` is safe to leave unawaited: it never rejects, and `close` aborts it.
      void this.#poll(peer)
    }
  }

  async #poll(peer: PeerWaitQueue): Promise<void> {
    const { settledIndex, pauseMs } = await this.#queryPeer(peer)
    this.#inFlight -= 1
    this.#startQueuedRequests()
    if (pauseMs > 0) await this.#pause(pauseMs)
    if (settledIndex !== undefined) settle(peer, settledIndex)
    if (peer.waiters.size === 0) {
      this.#waitQueues.delete(peer.nodeId)
      return
    }
    this.#backlog.push(peer)
    this.#startQueuedRequests()
  }

  async #queryPeer({ nodeId, waiters }: PeerWaitQueue): Promise<Outcome> {
    if (waiters.size === 0 || this.#closing.signal.aborted) return UNREACHABLE
    const index = Math.max(...[...waiters].map((waiter) => waiter.index))
    const { peers } = this.#components
    const options = { signal: this.#closing.signal, timeoutMs: RESPONSE_TIMEOUT_MS }
    try {
      const response = decodeProgressMessage(await peers.request(nodeId, { index }, options))
      // A node that responds with a lower index has not understood the request.
      if (response.index >= index) return { settledIndex: response.index, pauseMs: 0 }
    } catch (error) {
      if (!isSwarmError(error)) throw error
      if (!peers.connectedPeers().includes(nodeId) || error.code === 'SHUTTING_DOWN')
        return UNREACHABLE
      if (TRANSIENT_CODES.has(error.code))
        return { settledIndex: undefined, pauseMs: REQUEST_RETRY_MS }
    }
    return { settledIndex: index, pauseMs: FALLBACK_DELAY_MS }
  }

  async #pause(pauseMs: number): Promise<void> {
    const { signal } = this.#closing
    try {
      await delay(this.#components.clock, pauseMs, signal)
    } catch (error) {
      if (!signal.aborted) throw error
    }
  }
}

/** The node has disconnected or is stopping, so it will report no further progress. */
const UNREACHABLE: Outcome = { settledIndex: Infinity, pauseMs: 0 }

/** Error codes that are worth retrying. */
const TRANSIENT_CODES: ReadonlySet<string> = new Set([
  'UNAVAILABLE',
  'TIMED_OUT',
  'ABORTED',
  'RESOURCE_EXHAUSTED',
])

function settle(peer: PeerWaitQueue, index: number): void {
  for (const waiter of peer.waiters) {
    if (waiter.index > index) continue
    peer.waiters.delete(waiter)
    waiter.settle()
  }
}
