/**
 * Asks other nodes how far their kernels have caught up with the store. Each node has one request
 * in flight at a time, for the highest index that any local waiter needs, so the number of requests
 * does not grow with the number of waiters. The remote node responds only once it has reached that
 * index (`drain-request.ts`).
 *
 * Invariants:
 * - A lane exists while its node has waiters.
 * - A node is waited for only while it has a link. Losing the link settles all of its waiters.
 * - A node that cannot respond, because it is older or broken, is assumed to be ready after the
 *   fixed delay `FALLBACK_DELAY_MS`.
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { ANSWER_MS_MAX, decodeProgrammed } from './drain-request.ts'

/** Limit on in-flight requests across all nodes. A request to a dead node ends with its link. */
export const CONCURRENT_REQUESTS_MAX = 256

/** Delay after which a node that cannot report its progress is assumed to have caught up. */
export const FALLBACK_DELAY_MS = 250

/** Delay before retrying a node that was busy or whose link changed. */
export const REQUEST_RETRY_MS = 100

/** The part of the mesh that is needed to query peers. */
export interface DrainPeers {
  /** Returns the nodes that have a live link. */
  linked(): readonly string[]
  /** Calls `PROGRAMMED_METHOD`. @throws UNAVAILABLE, TIMED_OUT or UNIMPLEMENTED, among others */
  ask(
    nodeId: string,
    body: unknown,
    options: { readonly signal: AbortSignal; readonly timeoutMs: number },
  ): Promise<unknown>
}

/** Waits for a node to reach an index. */
export interface LaneWaiter {
  readonly index: number
  /** Called once, when the node has reached the index or can no longer be waited for. */
  settle(): void
}

interface Lane {
  readonly nodeId: string
  readonly waiters: Set<LaneWaiter>
}

/** A request's result: waiters up to `settledIndex` are released. Undefined means retry. */
type Outcome = { readonly settledIndex: number | undefined; readonly pauseMs: number }

/** Tracks the nodes that have waiters. */
export class PeerLanes {
  readonly #components: { readonly clock: Clock; readonly peers: DrainPeers }
  readonly #closing = new AbortController()
  readonly #lanes = new Map<string, Lane>()
  /** Lanes that are waiting for a free request slot. */
  readonly #queue: Lane[] = []
  #inFlight = 0

  constructor(components: { readonly clock: Clock; readonly peers: DrainPeers }) {
    this.#components = components
  }

  /** Number of nodes being waited for. */
  get size(): number {
    return this.#lanes.size
  }

  /** Adds a waiter and queries the node if needed. The waiter is never settled synchronously. */
  add(nodeId: string, waiter: LaneWaiter): void {
    const known = this.#lanes.get(nodeId)
    if (known !== undefined) {
      known.waiters.add(waiter)
      return
    }
    const lane = { nodeId, waiters: new Set([waiter]) }
    this.#lanes.set(nodeId, lane)
    this.#queue.push(lane)
    this.#pump()
  }

  /** Removes a waiter without settling it. A request in flight is left to finish. */
  remove(nodeId: string, waiter: LaneWaiter): void {
    this.#lanes.get(nodeId)?.waiters.delete(waiter)
  }

  /** Settles all waiters and aborts the requests in flight. */
  close(): void {
    this.#closing.abort(new Error('drain: this node is stopping'))
    for (const lane of this.#lanes.values()) settle(lane, Infinity)
  }

  #pump(): void {
    while (this.#inFlight < CONCURRENT_REQUESTS_MAX) {
      const lane = this.#queue.shift()
      if (lane === undefined) return
      this.#inFlight += 1
      // Safe to leave unawaited: it never rejects, and `close` aborts it.
      void this.#serve(lane)
    }
  }

  async #serve(lane: Lane): Promise<void> {
    const { settledIndex, pauseMs } = await this.#outcome(lane)
    this.#inFlight -= 1
    this.#pump()
    if (pauseMs > 0) await this.#pause(pauseMs)
    if (settledIndex !== undefined) settle(lane, settledIndex)
    if (lane.waiters.size === 0) {
      this.#lanes.delete(lane.nodeId)
      return
    }
    this.#queue.push(lane)
    this.#pump()
  }

  async #outcome({ nodeId, waiters }: Lane): Promise<Outcome> {
    if (waiters.size === 0 || this.#closing.signal.aborted) return LOST
    const index = Math.max(...[...waiters].map((waiter) => waiter.index))
    const { peers } = this.#components
    const options = { signal: this.#closing.signal, timeoutMs: ANSWER_MS_MAX }
    try {
      const answer = decodeProgrammed(await peers.ask(nodeId, { index }, options))
      // A node that responds with a lower index has not understood the request.
      if (answer.index >= index) return { settledIndex: answer.index, pauseMs: 0 }
    } catch (error) {
      if (!isSwarmError(error)) throw error
      if (!peers.linked().includes(nodeId) || error.code === 'SHUTTING_DOWN') return LOST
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

/** The link is down or the node is stopping, so its kernel will not change or report again. */
const LOST: Outcome = { settledIndex: Infinity, pauseMs: 0 }

/** Error codes that are worth retrying. */
const TRANSIENT_CODES: ReadonlySet<string> = new Set([
  'UNAVAILABLE',
  'TIMED_OUT',
  'ABORTED',
  'RESOURCE_EXHAUSTED',
])

function settle(lane: Lane, index: number): void {
  for (const waiter of lane.waiters) {
    if (waiter.index > index) continue
    lane.waiters.delete(waiter)
    waiter.settle()
  }
}
