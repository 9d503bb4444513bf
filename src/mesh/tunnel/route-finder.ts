/**
 * Finds a path to a member that has no direct link to this node. It prefers the nearest neighbour
 * that has announced a link to the member. If there is no such neighbour, it asks the
 * neighbours that reach further than itself for a two-relay path. A path that failed is avoided for
 * a while, so that the next path gets tried.
 */
import { BoundedMap } from '../../base/bounded-map.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { LinkStates, Neighbour } from './link-states.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Maximum number of neighbours to query for relays, nearest first. */
const QUERIED_NEIGHBOURS_MAX = 16
/** Timeout for querying a neighbour for relays. */
export const QUERY_TIMEOUT_MS = 1_000
/** Maximum number of relays in a neighbour's response. */
export const RELAYS_PER_RESPONSE_MAX = 8
/** How long a failed path is avoided. */
export const AVOID_MS = 5_000
/** Maximum number of failed paths remembered. The oldest is evicted first. */
const AVOIDED_MAX = 1_024

interface RouteFinderComponents extends ClockAndLog {
  readonly links: Pick<LinkStates, 'claims'>
  neighbours(): readonly Neighbour[]
  /** Returns all members except this node. */
  members(): readonly string[]
  /**
   * Asks a neighbour for the relays that it knows to `target`.
   * @throws operational errors
   */
  queryRelays(neighbour: string, target: string): Promise<readonly string[]>
}

/** Finds paths from this node to other members. */
export class RouteFinder {
  readonly #self: string
  readonly #components: RouteFinderComponents
  /** Failed paths and the time until which each is avoided, oldest first. */
  readonly #avoided = new BoundedMap<string, number>(AVOIDED_MAX)

  constructor(self: string, components: RouteFinderComponents) {
    this.#self = self
    this.#components = components
  }

  /** Returns the neighbours that have announced a link to `target`, nearest first. */
  relaysTo(target: string): readonly string[] {
    const { links } = this.#components
    return this.#nearest()
      .filter(({ nodeId }) => links.claims(nodeId, target))
      .map(({ nodeId }) => nodeId)
  }

  /** Returns the best path that has not failed recently: this node, the relays, then `target`. */
  async find(target: string): Promise<readonly string[] | undefined> {
    const oneRelayPaths = this.relaysTo(target).map((relay) => [this.#self, relay, target])
    const best = oneRelayPaths.find((path) => !this.#isAvoided(path))
    return best ?? (await this.#queryNeighbours(target))
  }

  /** Records that `path` failed. */
  avoid(path: readonly string[]): void {
    const key = path.join(' ')
    this.#avoided.set(key, this.#components.clock.monotonicMs() + AVOID_MS)
  }

  async #queryNeighbours(target: string): Promise<readonly string[] | undefined> {
    const { links } = this.#components
    const nearest = this.#nearest()
    const known = new Set([target, ...nearest.map(({ nodeId }) => nodeId)])
    const others = this.#components.members().filter((nodeId) => !known.has(nodeId))
    // A second relay is of use only if it is not a neighbour itself.
    const queried = nearest
      .filter(
        ({ nodeId }) => nodeId !== target && others.some((other) => links.claims(nodeId, other)),
      )
      .slice(0, QUERIED_NEIGHBOURS_MAX)
    const responses = await Promise.all(queried.map(({ nodeId }) => this.#query(nodeId, target)))
    const paths = queried.flatMap(({ nodeId }, index) =>
      (responses[index] ?? []).map((second) => [this.#self, nodeId, second, target]),
    )
    return paths.find((path) => new Set(path).size === path.length && !this.#isAvoided(path))
  }

  async #query(neighbour: string, target: string): Promise<readonly string[]> {
    try {
      return await this.#components.queryRelays(neighbour, target)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#components.log.debug(
        { peer: neighbour, err: error },
        'could not query a neighbour for relays',
      )
      return []
    }
  }

  #nearest(): Neighbour[] {
    const unknownRtt = Number.POSITIVE_INFINITY
    return this.#components
      .neighbours()
      .toSorted((a, b) => (a.rttMs ?? unknownRtt) - (b.rttMs ?? unknownRtt) || 0)
  }

  #isAvoided(path: readonly string[]): boolean {
    const untilMs = this.#avoided.get(path.join(' '))
    return untilMs !== undefined && untilMs > this.#components.clock.monotonicMs()
  }
}
