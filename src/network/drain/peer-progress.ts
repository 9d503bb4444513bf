/**
 * Queries other nodes for the store index that they have applied to their data plane. Each node has
 * one request in flight at a time, for the highest index that any local waiter needs, so the number
 * of requests does not grow with the number of waiters. The remote node responds only once it has
 * reached that index (`drain-request.ts`).
 *
 * Invariants:
 * - A node has a wait queue only while it has waiters.
 * - We query a node only while it is linked. Losing the link settles all of its waiters as
 *   unconfirmed.
 * - A node that cannot respond, because it is older or broken, is assumed to be ready after the
 *   fixed delay `FALLBACK_DELAY_MS`.
 */
import { addAbortListener } from 'node:events'
import { delay, type Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { RESPONSE_TIMEOUT_MS, type ProgressMessage } from './drain-request.ts'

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
  /** Returns the reachable nodes, whether or not this node has a link to them. */
  connectedPeers(): readonly string[]
  /** Returns the hub of a reachable node that this node has no link to. */
  hubOf(nodeId: string): string | undefined
  /** Calls `PROGRAMMED_METHOD`. @throws UNAVAILABLE, TIMED_OUT or UNIMPLEMENTED, among others */
  request(nodeId: string, body: ProgressMessage, options: RequestOptions): Promise<ProgressMessage>
  /** Calls `PEERS_PROGRAMMED_METHOD`, and throws the same errors as `request`. */
  requestHub(
    hub: string,
    body: ProgressMessage & NodeList,
    options: RequestOptions,
  ): Promise<NodeList>
}

interface NodeList {
  readonly nodeIds: readonly string[]
}

interface RequestOptions {
  readonly signal: AbortSignal
  readonly timeoutMs: number
}

/** Asks whether nodes have reached an index. The signal ends the wait without an error. */
export interface ProgressQuery {
  readonly index: number
  readonly nodeIds: readonly string[]
  readonly signal: AbortSignal
}

/** Waits for a node to reach an index. */
interface IndexWaiter {
  readonly index: number
  /** Called once, when the node has reached the index or can no longer be queried. */
  settle(isConfirmed: boolean): void
}

interface PeerWaitQueue {
  readonly nodeId: string
  readonly waiters: Set<IndexWaiter>
}

/**
 * The result of a request. After `pauseMs`, the waiters up to `settledIndex` are released, or the
 * request is retried if `settledIndex` is undefined.
 */
type Outcome =
  | { readonly settledIndex: number | undefined; readonly pauseMs: number }
  /** The node can no longer be queried, so all of its waiters are released as unconfirmed. */
  | 'unlinked'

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

  /**
   * Waits for nodes to reach an index. Returns the nodes that did not, because they have no link or
   * the wait ended early.
   */
  async confirm({ index, nodeIds, signal }: ProgressQuery): Promise<readonly string[]> {
    const { peers } = this.#components
    const connected = new Set(peers.connectedPeers())
    const unconfirmed = new Set(nodeIds)
    const waiting = new Map<string, IndexWaiter>()
    const ended = Promise.withResolvers<void>()
    for (const nodeId of unconfirmed) {
      if (!connected.has(nodeId) || peers.hubOf(nodeId) !== undefined) continue
      const onSettled = (isConfirmed: boolean): void => {
        if (isConfirmed) unconfirmed.delete(nodeId)
        waiting.delete(nodeId)
        if (waiting.size === 0) ended.resolve()
      }
      waiting.set(nodeId, { index, settle: onSettled })
    }
    if (waiting.size === 0 || signal.aborted) return nodeIds
    for (const [nodeId, waiter] of waiting) this.#add(nodeId, waiter)
    using _ = addAbortListener(signal, () => ended.resolve())
    await ended.promise
    // Requests in flight are left to finish.
    for (const [nodeId, waiter] of waiting) this.#waitQueues.get(nodeId)?.waiters.delete(waiter)
    return [...unconfirmed]
  }

  /** Settles all waiters and aborts the requests in flight. */
  close(): void {
    this.#closing.abort(new Error('drain: this node is stopping'))
    for (const peer of this.#waitQueues.values()) settle(peer, Infinity, false)
  }

  /** Adds a waiter and queries the node if needed. The waiter is never settled synchronously. */
  #add(nodeId: string, waiter: IndexWaiter): void {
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
    const outcome = await this.#queryPeer(peer)
    this.#inFlight -= 1
    this.#startQueuedRequests()
    if (outcome === 'unlinked') {
      settle(peer, Infinity, false)
    } else {
      if (outcome.pauseMs > 0) await this.#pause(outcome.pauseMs)
      if (outcome.settledIndex !== undefined) settle(peer, outcome.settledIndex, true)
      // The response may have let a queued round start, which should share the next request.
      if (outcome.pauseMs === 0 && peer.waiters.size > 0) await this.#pause(0)
    }
    if (peer.waiters.size === 0) {
      this.#waitQueues.delete(peer.nodeId)
      return
    }
    this.#backlog.push(peer)
    this.#startQueuedRequests()
  }

  async #queryPeer({ nodeId, waiters }: PeerWaitQueue): Promise<Outcome> {
    const { peers } = this.#components
    if (this.#closing.signal.aborted || peers.hubOf(nodeId) !== undefined) return 'unlinked'
    if (waiters.size === 0) return { settledIndex: undefined, pauseMs: 0 }
    const index = Math.max(...[...waiters].map((waiter) => waiter.index))
    const options = { signal: this.#closing.signal, timeoutMs: RESPONSE_TIMEOUT_MS }
    try {
      const response = await peers.request(nodeId, { index }, options)
      // A node that responds with a lower index has not understood the request.
      if (response.index >= index) return { settledIndex: response.index, pauseMs: 0 }
    } catch (error) {
      if (!isSwarmError(error)) throw error
      if (!peers.connectedPeers().includes(nodeId)) return 'unlinked'
      // A node that is stopping will report no further progress.
      if (error.code === 'SHUTTING_DOWN') return { settledIndex: Infinity, pauseMs: 0 }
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

/** Error codes that are worth retrying. */
export const TRANSIENT_CODES: ReadonlySet<string> = new Set([
  'UNAVAILABLE',
  'TIMED_OUT',
  'ABORTED',
  'RESOURCE_EXHAUSTED',
])

function settle(peer: PeerWaitQueue, index: number, isConfirmed: boolean): void {
  for (const waiter of peer.waiters) {
    if (waiter.index > index) continue
    peer.waiters.delete(waiter)
    waiter.settle(isConfirmed)
  }
}
