/**
 * Holds back a task's stop signal until no balancer routes new connections to it. That is the case
 * once this node's balancers have reached the store's index, and every node with a live link has
 * confirmed the same (`peer-lanes.ts`). Any fixed delay would be too long for a healthy cluster and
 * too short for an overloaded host.
 *
 * All linked nodes are queried, because every node balances published ports and any node may start
 * balancing a virtual address. Each *round* costs one request and one response of about forty bytes
 * per node, measured at 70 µs of CPU time at each end. A round covers all tasks that stop within
 * `GATHER_MS`. At most `ROUNDS_AT_ONCE_MAX` rounds are in progress, so a node with a thousand peers
 * holds at most 16,000 small records.
 *
 * A rolling update on 1,000 nodes sends 999 requests per replica, which takes 70 ms on the
 * replica's node and 70 µs on each of the others. Updating all thousand replicas at once sends a
 * million requests, or 150 ms per node. Removing a service sends none, because its ports refuse
 * connections anyway (`agent/quiesce.ts`).
 *
 * Invariants:
 * - A task waits at most `ACKNOWLEDGE_MS_MAX` from the start of its round. That is twice the time
 *   needed to detect a dead link, so a crashed node never uses all of it, while an overloaded one
 *   can.
 * - Nodes without a link are not waited for. A lone or partitioned node waits only for its own
 *   balancers.
 * - A connection that was already in flight gets `ARRIVAL_MS` to reach the task.
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { StoreView } from '../../store/view.ts'
import { PeerLanes } from './peer-lanes.ts'
import type { DrainPeers, LaneWaiter } from './peer-lanes.ts'
import type { Programmed } from './progress.ts'
import { deadline, within } from '../../base/deadline.ts'

/** Maximum time to wait for other nodes or for this node's own balancers. */
export const ACKNOWLEDGE_MS_MAX = 3_000

/** Tasks that stop within this window share one round of requests. */
export const GATHER_MS = 5

/** Maximum number of concurrent rounds. Later ones are merged and wait. */
export const ROUNDS_AT_ONCE_MAX = 16

/**
 * Grace period for in-flight connections to be accepted and, if they are short, served by a process
 * that exits as soon as it gets its stop signal. Slow acknowledgements indicate a slow cluster, so
 * the period is a multiple of the time they took, within these bounds.
 */
export const ARRIVAL_MS = 150
export const ARRIVAL_MS_MAX = 500
const ARRIVAL_FACTOR = 4

/** Maximum number of nodes listed in a log line. */
const NAMED_NODES_MAX = 8

interface DrainComponents {
  readonly store: Pick<StoreView, 'index'>
  readonly clock: Clock
  readonly log: Logger
  readonly peers: DrainPeers
  /** Returns the progress of this node's balancers, or undefined if they are not running. */
  readonly own: () => Programmed | undefined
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

/** The barrier that stopping tasks wait at. */
export class DrainBarrier {
  readonly #components: DrainComponents
  readonly #lanes: PeerLanes
  /** The round that is still collecting tasks. */
  #gathering: Round | undefined
  #rounds = 0
  #closed = false

  constructor(components: DrainComponents) {
    this.#components = components
    this.#lanes = new PeerLanes(components)
  }

  /** Whether this node has a link to any other node. */
  hasPeers(): boolean {
    return this.#components.peers.linked().length > 0
  }

  /**
   * Resolves once no node routes new connections to tasks that were told to stop at or before store
   * entry `index`, or once waiting is no longer possible.
   * @throws the signal's reason
   */
  async passed(index: number, { reach, signal }: DrainOptions): Promise<void> {
    const { clock } = this.#components
    const startMs = clock.monotonicMs()
    const others = reach === 'swarm' && this.hasPeers() ? this.#joinRound(index) : undefined
    await within(signal, Promise.all([this.#waitForLocal(signal), others]))
    const slowMs = ARRIVAL_FACTOR * (clock.monotonicMs() - startMs)
    await delay(clock, Math.min(Math.max(ARRIVAL_MS, slowMs), ARRIVAL_MS_MAX), signal)
  }

  /** Stops waiting for other nodes. */
  close(): void {
    this.#closed = true
    this.#lanes.close()
  }

  /** Waits for the local balancers. This also covers task changes that are not in the store yet. */
  async #waitForLocal(signal: AbortSignal): Promise<void> {
    const { clock, log, own, store } = this.#components
    using limit = deadline(clock, ACKNOWLEDGE_MS_MAX, 'own balancers', signal)
    try {
      await own()?.reached(store.index, limit)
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
    const joined = this.#gathering
    if (joined !== undefined) {
      joined.index = Math.max(joined.index, index)
      return joined.ended.promise
    }
    const round = { index, ended: Promise.withResolvers<void>() }
    this.#gathering = round
    clock.after(GATHER_MS, () => this.#maybeStart())
    return round.ended.promise
  }

  /** Starts the pending round, if there is one and the concurrency limit allows it. */
  #maybeStart(): void {
    const round = this.#gathering
    if (round === undefined || this.#rounds >= ROUNDS_AT_ONCE_MAX) return
    this.#gathering = undefined
    this.#rounds += 1
    this.#runRound(round)
  }

  #runRound({ index, ended }: Round): void {
    const { clock, log, peers } = this.#components
    const startMs = clock.monotonicMs()
    const waiting = new Map<string, LaneWaiter>()
    const nodes = this.#closed ? [] : peers.linked()
    const end = (): void => {
      timer.cancel()
      for (const [nodeId, waiter] of waiting) this.#lanes.remove(nodeId, waiter)
      const waitedMs = clock.monotonicMs() - startMs
      log.debug({ index, nodes: nodes.length, waitedMs }, 'other nodes have drained stopping tasks')
      this.#rounds -= 1
      ended.resolve()
      this.#maybeStart()
    }
    const timer = clock.after(ACKNOWLEDGE_MS_MAX, () => {
      const late = [...waiting.keys()]
      log.warn(
        { count: late.length, nodes: late.slice(0, NAMED_NODES_MAX), index },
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
    for (const [nodeId, waiter] of waiting) this.#lanes.add(nodeId, waiter)
    if (waiting.size === 0) end()
  }
}

const TIMEOUT_MESSAGE = 'timed out waiting for other nodes to drain stopping tasks'
