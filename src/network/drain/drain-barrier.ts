/**
 * Holds back a task's stop signal until no balancer routes new connections to the task. That is the
 * case once this node's balancers have applied the current store index, and every node with a live
 * link has confirmed the same (`peer-progress.ts`). A fixed delay would be either too long for a
 * healthy cluster or too short for an overloaded host.
 *
 * All linked nodes are queried, because every node balances published ports and any node may start
 * balancing a virtual address. A *round* queries each of these nodes once, on behalf of all tasks
 * that stop within `BATCH_WINDOW_MS`. It costs one request and one response of about forty bytes
 * per node, measured at 70 µs of CPU time at each end. At most `CONCURRENT_ROUNDS_MAX` rounds are
 * in progress, so a node with a thousand peers holds at most 16,000 small records.
 *
 * A rolling update on 1,000 nodes sends 999 requests per replica, which takes 70 ms on the
 * replica's node and 70 µs on each of the others. Updating all thousand replicas at once sends a
 * million requests, or 150 ms per node. Removing a service sends none, because its ports refuse
 * connections anyway (`agent/quiesce.ts`).
 *
 * Invariants:
 * - A task waits at most `ACK_TIMEOUT_MS` from the start of its round. That is twice the time
 *   needed to detect a dead link, so a crashed node never causes a timeout, but an overloaded node
 *   can.
 * - Nodes without a link are not waited for. A lone or partitioned node waits only for its own
 *   balancers.
 * - A connection that was already in flight gets `GRACE_MS_MIN` to reach the task.
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { StoreView } from '../../store/view.ts'
import { PeerProgressTracker } from './peer-progress.ts'
import type { DrainPeers, IndexWaiter } from './peer-progress.ts'
import type { AppliedProgress } from './progress.ts'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'

/** Maximum time to wait for other nodes or for this node's own balancers. */
export const ACK_TIMEOUT_MS = 3_000

/** Tasks that stop within this window share one round of requests. */
export const BATCH_WINDOW_MS = 5

/**
 * Maximum number of concurrent rounds. Further rounds are merged into one, which waits its turn.
 */
export const CONCURRENT_ROUNDS_MAX = 16

/**
 * Bounds of the grace period before the stop signal. It gives in-flight connections time to be
 * accepted and, if they are short, served, even if the process exits as soon as it gets the signal.
 * Slow acknowledgements indicate a slow cluster, so the period is a multiple of the time that they
 * took.
 */
export const GRACE_MS_MIN = 150
export const GRACE_MS_MAX = 500
const GRACE_FACTOR = 4

/** Maximum number of nodes listed in a log line. */
const LOGGED_NODES_MAX = 8

interface DrainComponents {
  readonly store: Pick<StoreView, 'index'>
  readonly clock: Clock
  readonly log: Logger
  readonly peers: DrainPeers
  /** Returns the progress of this node's balancers, or undefined if they are not running. */
  readonly own: () => AppliedProgress | undefined
}

interface DrainOptions {
  /** `node` if only this node routes connections to the task. */
  readonly reach: 'node' | 'swarm'
  readonly signal: AbortSignal
}

interface Round {
  index: number
  readonly ended: PromiseWithResolvers<void>
}

/** Delays stopping tasks until they have been drained. */
export class DrainBarrier {
  readonly #components: DrainComponents
  readonly #tracker: PeerProgressTracker
  /** The round that is still collecting tasks. */
  #pendingRound: Round | undefined
  #activeRounds = 0
  #closed = false

  constructor(components: DrainComponents) {
    this.#components = components
    this.#tracker = new PeerProgressTracker(components)
  }

  /** Whether this node has a link to any other node. */
  hasPeers(): boolean {
    return this.#components.peers.connectedPeers().length > 0
  }

  /**
   * Resolves once no node routes new connections to tasks that were told to stop at or before store
   * entry `index`, or once waiting is no longer possible.
   * @throws the signal's reason
   */
  async waitUntilDrained(index: number, { reach, signal }: DrainOptions): Promise<void> {
    const { clock } = this.#components
    const startMs = clock.monotonicMs()
    const others = reach === 'swarm' && this.hasPeers() ? this.#joinRound(index) : undefined
    await rejectOnAbort(signal, Promise.all([this.#waitForLocal(signal), others]))
    const scaledMs = GRACE_FACTOR * (clock.monotonicMs() - startMs)
    await delay(clock, Math.min(Math.max(GRACE_MS_MIN, scaledMs), GRACE_MS_MAX), signal)
  }

  /** Stops waiting for other nodes. */
  close(): void {
    this.#closed = true
    this.#tracker.close()
  }

  /** Waits for the local balancers. This also covers task changes that are not in the store yet. */
  async #waitForLocal(signal: AbortSignal): Promise<void> {
    const { clock, log, own, store } = this.#components
    using limit = deadline(clock, ACK_TIMEOUT_MS, 'local balancers', signal)
    try {
      await own()?.waitForIndex(store.index, limit)
    } catch (error) {
      signal.throwIfAborted()
      if (isSwarmError(error, 'TIMED_OUT'))
        log.warn({}, 'timed out waiting for this node’s balancers to drain stopping tasks')
      else if (!isSwarmError(error, 'SHUTTING_DOWN')) throw error
    }
  }

  #joinRound(index: number): Promise<void> {
    if (this.#closed) return Promise.resolve()
    const { clock } = this.#components
    const joined = this.#pendingRound
    if (joined !== undefined) {
      joined.index = Math.max(joined.index, index)
      return joined.ended.promise
    }
    const round = { index, ended: Promise.withResolvers<void>() }
    this.#pendingRound = round
    clock.after(BATCH_WINDOW_MS, () => this.#maybeStart())
    return round.ended.promise
  }

  /** Starts the pending round, if there is one and the concurrency limit allows it. */
  #maybeStart(): void {
    const round = this.#pendingRound
    if (round === undefined || this.#activeRounds >= CONCURRENT_ROUNDS_MAX) return
    this.#pendingRound = undefined
    this.#activeRounds += 1
    this.#runRound(round)
  }

  #runRound({ index, ended }: Round): void {
    const { clock, log, peers } = this.#components
    const startMs = clock.monotonicMs()
    const waiting = new Map<string, IndexWaiter>()
    const nodes = this.#closed ? [] : peers.connectedPeers()
    const end = (): void => {
      timer.cancel()
      for (const [nodeId, waiter] of waiting) this.#tracker.remove(nodeId, waiter)
      const waitedMs = clock.monotonicMs() - startMs
      log.debug({ index, nodes: nodes.length, waitedMs }, 'other nodes have drained stopping tasks')
      this.#activeRounds -= 1
      ended.resolve()
      this.#maybeStart()
    }
    const timer = clock.after(ACK_TIMEOUT_MS, () => {
      const unresponsive = [...waiting.keys()]
      log.warn(
        { count: unresponsive.length, nodes: unresponsive.slice(0, LOGGED_NODES_MAX), index },
        TIMEOUT_MESSAGE,
      )
      end()
    })
    for (const nodeId of nodes) {
      const settle = (): void => {
        waiting.delete(nodeId)
        if (waiting.size === 0) end()
      }
      waiting.set(nodeId, { index, settle })
    }
    for (const [nodeId, waiter] of waiting) this.#tracker.add(nodeId, waiter)
    if (waiting.size === 0) end()
  }
}

const TIMEOUT_MESSAGE = 'timed out waiting for other nodes to drain stopping tasks'
