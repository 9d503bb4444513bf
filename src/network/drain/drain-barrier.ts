/**
 * Holds back a task's stop signal until no balancer routes new connections to the task. That is the
 * case once this node's balancers have applied the current store index, and every reachable node
 * has confirmed the same (`peer-progress.ts`). A fixed delay would be either too long for a
 * healthy cluster or too short for an overloaded host.
 *
 * All of them are queried, because every node balances published ports and any node may start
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
 * A worker in a large swarm has links to only a few nodes. It queries those itself, and sends the
 * IDs of the others to a hub, which queries them on its behalf (`hub-progress.ts`).
 *
 * Invariants:
 * - A task waits at most `ACK_TIMEOUT_MS` from the start of its round. That is twice the time
 *   needed to detect a dead link, so a crashed node never causes a timeout, but an overloaded node
 *   can.
 * - Unreachable nodes are not waited for. A lone or partitioned node waits only for its own
 *   balancers.
 * - A connection that was already in flight gets `GRACE_MS_MIN` to reach the task.
 */
import { delay } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { StoreView } from '../../store/view.ts'
import { HubProgressServer, confirmThroughHub } from './hub-progress.ts'
import { PeerProgressTracker, REQUEST_RETRY_MS } from './peer-progress.ts'
import type { DrainPeers, ProgressQuery } from './peer-progress.ts'
import type { AppliedProgress } from './progress.ts'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import type { ClockAndLog } from '../../base/components.ts'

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

export interface DrainComponents extends ClockAndLog {
  readonly store: Pick<StoreView, 'index'>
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
  /** Serves other nodes' rounds, which share their queries with this node's own rounds. */
  readonly hubServer: HubProgressServer
  readonly #components: DrainComponents
  readonly #tracker: PeerProgressTracker
  /** The round that is still collecting tasks. */
  #pendingRound: Round | undefined
  #activeRounds = 0
  readonly #closing = new AbortController()

  constructor(components: DrainComponents) {
    this.#components = components
    this.#tracker = new PeerProgressTracker(components)
    this.hubServer = new HubProgressServer(components.clock, this.#tracker)
  }

  /** Whether this node can reach any other node. */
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
    this.#closing.abort()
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
    if (this.#closing.signal.aborted) return Promise.resolve()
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
    const { ended } = round
    this.#runRound(round.index)
      .finally(() => {
        this.#activeRounds -= 1
        this.#maybeStart()
      })
      .then(ended.resolve, ended.reject)
  }

  async #runRound(index: number): Promise<void> {
    const { clock, log, peers } = this.#components
    const startMs = clock.monotonicMs()
    const nodeIds = peers.connectedPeers()
    using limit = deadline(clock, ACK_TIMEOUT_MS, 'other nodes', this.#closing.signal)
    const unresponsive = await this.#confirm({ index, nodeIds, signal: limit.signal })
    if (unresponsive.length > 0 && !this.#closing.signal.aborted) {
      log.warn(
        { count: unresponsive.length, nodes: unresponsive.slice(0, LOGGED_NODES_MAX), index },
        TIMEOUT_MESSAGE,
      )
    }
    const waitedMs = clock.monotonicMs() - startMs
    log.debug({ index, nodes: nodeIds.length, waitedMs }, 'other nodes have drained stopping tasks')
  }

  /**
   * Waits until each node has reached the index or is unreachable. Returns the nodes that had done
   * neither when the signal aborted.
   */
  async #confirm(query: ProgressQuery): Promise<readonly string[]> {
    if (query.signal.aborted) return query.nodeIds
    const { clock, peers } = this.#components
    const byHub = Map.groupBy(query.nodeIds, (nodeId) => peers.hubOf(nodeId))
    const groups = [...byHub].map(async ([hub, nodeIds]) => {
      const unconfirmed = await (hub === undefined
        ? this.#tracker.confirm({ ...query, nodeIds })
        : confirmThroughHub(this.#components, hub, { ...query, nodeIds }))
      const remaining = this.#reachable(unconfirmed)
      if (remaining.length === 0 || query.signal.aborted) return remaining
      // A link or a hub has failed, or a node is slow. The next attempt may take another route.
      await delay(clock, REQUEST_RETRY_MS)
      return await this.#confirm({ ...query, nodeIds: this.#reachable(remaining) })
    })
    return (await Promise.all(groups)).flat()
  }

  #reachable(nodeIds: readonly string[]): readonly string[] {
    const connected = new Set(this.#components.peers.connectedPeers())
    return nodeIds.filter((nodeId) => connected.has(nodeId))
  }
}

const TIMEOUT_MESSAGE = 'timed out waiting for other nodes to drain stopping tasks'
