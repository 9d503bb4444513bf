/**
 * Chooses the workers that serve as hubs when a worker is connected to too few managers.
 *
 * If only the managers have failed, all workers should dial the same two substitutes and nobody
 * else. A worker that loses its last manager therefore starts with its *favourites*, the
 * best-ranked workers that were alive until then, and gives them time if they answer but are busy.
 * If they do not answer, the worker is in a smaller partition. It then takes the best workers that
 * it knows of, and each of those tells it of better ones.
 */
import type { Clock } from '../../base/clock.ts'
import type { Peer } from './peer.ts'

/** With two hubs, the loss of one leaves no gap in what a worker knows. */
export const HUBS_MIN = 2
/** Managers get this long to connect before any substitute is chosen. */
const MANAGER_WAIT_MS = 2_000
/** After a start they get longer in a large swarm, where a substitute has more handshakes to do. */
const START_WAIT_PER_WORKER_MS = 20
/** A favourite is given up if its address has not answered within this time. */
export const ANSWER_WAIT_MS = 500
/** A node that answers gets this long for its handshakes, of which it may have hundreds to do. */
const BUSY_WAIT_MS = 15_000
/**
 * It gets longer in a large swarm, because a small board that is also a hub accepts only three or
 * four links a second. Workers that gave up on it would overload one substitute after another.
 */
const BUSY_WAIT_PER_MEMBER_MS = 500
const BUSY_WAIT_MAX_MS = 150_000
/** A manager that answers gets this long after a worker's start, because it may be starting too. */
const START_WAIT_MS = 60_000

/** The state of one worker's links. */
export interface Surroundings {
  readonly peers: ReadonlyMap<string, Peer>
  /** All workers including this node, best hub first. */
  readonly ranking: readonly string[]
  readonly linkedManagers: number
}

export class Substitutes {
  readonly #clock: Clock
  readonly #self: string
  /** Undefined until the first update. */
  #startMs: number | undefined
  #hasHadManager = false
  #hasChosen = false
  #linkedManagers = 0
  /** When substitutes may be chosen. Undefined while enough managers are connected. */
  #dueMs: number | undefined
  /** Undefined while a manager is connected. */
  #favourites: { readonly nodeIds: readonly string[]; readonly sinceMs: number } | undefined
  #reachableCount = 0
  /** Until then, the favourites count as still connecting to the other workers. */
  #progressEndMs = 0

  constructor(clock: Clock, self: string) {
    this.#clock = clock
    this.#self = self
  }

  /** The time until substitutes may be chosen, or infinity if none are needed. */
  get waitMs(): number {
    return Math.max(0, (this.#dueMs ?? Infinity) - this.#clock.monotonicMs())
  }

  /** Call before the lost managers' announcements are dropped. */
  update({ peers, ranking, linkedManagers }: Surroundings): void {
    const nowMs = this.#clock.monotonicMs()
    const hasLostLast = linkedManagers === 0 && this.#linkedManagers > 0
    this.#linkedManagers = linkedManagers
    this.#hasHadManager ||= linkedManagers > 0
    this.#startMs ??= nowMs
    // After a power cut, managers that answer are merely busy with everyone's handshakes.
    const isStarting = nowMs - this.#startMs < START_WAIT_MS && !this.#hasChosen
    const awaitsManagers = isStarting && peers.values().some(isBusyManager)
    if (linkedManagers >= HUBS_MIN) this.#dueMs = undefined
    else if (hasLostLast) this.#dueMs = nowMs
    else if (this.#dueMs === undefined || awaitsManagers) {
      const startWaitMs = isStarting ? START_WAIT_PER_WORKER_MS * ranking.length : 0
      this.#dueMs = nowMs + Math.max(MANAGER_WAIT_MS, startWaitMs)
    }
    this.#updateFavourites({ peers, ranking, linkedManagers }, nowMs)
  }

  #updateFavourites({ peers, ranking, linkedManagers }: Surroundings, nowMs: number): void {
    if (linkedManagers > 0) this.#favourites = undefined
    else if (this.#favourites === undefined && this.waitMs === 0) {
      const alive = this.#hasHadManager ? ranking.filter((id) => this.#isAlive(id, peers)) : ranking
      this.#favourites = { nodeIds: alive.slice(0, HUBS_MIN), sinceMs: nowMs }
      this.#progressEndMs = nowMs + BUSY_WAIT_MS
    }
    if (nowMs < this.#progressEndMs) this.#trackProgress(peers, nowMs)
  }

  /** Returns the node IDs of the substitutes, which may include this node. */
  choose({ peers, ranking }: Surroundings): readonly string[] {
    if (this.waitMs > 0) return []
    this.#hasChosen = true
    return ranking
      .filter((nodeId) => this.#isAlive(nodeId, peers) || this.#isExpected(nodeId, peers))
      .slice(0, HUBS_MIN - this.#linkedManagers)
  }

  /** Whether a favourite is likely to announce the other workers soon. */
  isSettling(peers: Surroundings['peers']): boolean {
    const isProgressing = this.#clock.monotonicMs() < this.#progressEndMs
    const isBusy = (nodeId: string): boolean =>
      this.#isExpected(nodeId, peers) && (isProgressing || !this.#isAlive(nodeId, peers))
    return this.#favourites?.nodeIds.some(isBusy) === true
  }

  #trackProgress(peers: Surroundings['peers'], nowMs: number): void {
    const count = [...peers.values()].filter(({ isReachable }) => isReachable).length
    if (count > this.#reachableCount) this.#progressEndMs = nowMs + BUSY_WAIT_MS
    this.#reachableCount = count
  }

  #isAlive(nodeId: string, peers: Surroundings['peers']): boolean {
    return nodeId === this.#self || peers.get(nodeId)?.isReachable === true
  }

  #isExpected(nodeId: string, peers: Surroundings['peers']): boolean {
    if (this.#favourites?.nodeIds.includes(nodeId) !== true) return false
    const hasAnswered = this.#isAlive(nodeId, peers) || peers.get(nodeId)?.link?.dialler.hasAnswered
    const waitedMs = this.#clock.monotonicMs() - this.#favourites.sinceMs
    const scaledMs = Math.min(BUSY_WAIT_MAX_MS, BUSY_WAIT_PER_MEMBER_MS * peers.size)
    const busyWaitMs = Math.max(BUSY_WAIT_MS, scaledMs)
    return waitedMs < (hasAnswered === true ? busyWaitMs : ANSWER_WAIT_MS)
  }
}

function isBusyManager({ member, link, isAnswering }: Peer): boolean {
  return member.role === 'manager' && (isAnswering || link?.dialler.isStarting === true)
}
