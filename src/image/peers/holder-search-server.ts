/**
 * Searches for an image on behalf of a node that has links to only a few peers
 * (`holder-search.ts`).
 *
 * Invariants:
 * - A hub queries only its linked peers, and they do not forward the query.
 * - Searches for one target are at least `SEARCH_INTERVAL_MS` apart, however many nodes ask.
 * - A request is answered by a search that starts after it arrives. An older result could miss a
 *   pull that has just finished, and the image would be pulled again. The exception is a digest
 *   that the swarm is known to have: its holders are remembered for `RESULT_TTL_MS`.
 */
import { BoundedMap } from '../../base/bounded-map.ts'
import { delay } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { SwarmError } from '../../base/errors.ts'
import { forEachConcurrently } from '../for-each-concurrently.ts'
import type { Digest } from '../oci/digest.ts'
import { LOCATED_NODES_MAX, SEARCH_METHODS, linkedPeers } from './holder-search.ts'
import type { LocateResponse, SearchComponents, SearchTarget } from './holder-search.ts'
import { METHODS, takesPrecedence, type PeerResolution } from './peer-protocol.ts'
import type { MeshMethod } from '../../base/mesh-method.ts'

const SEARCH_INTERVAL_MS = 500
/** Timeout for a whole search. */
const SEARCH_TIMEOUT_MS = 3_000
const RESULT_TTL_MS = 10_000
const MAX_CONCURRENT_QUERIES = 64
/** Maximum number of targets being searched for. Further ones fail with RESOURCE_EXHAUSTED. */
const TARGETS_MAX = 1_024

type Search = PromiseWithResolvers<LocateResponse>

interface RecentResult {
  readonly response: LocateResponse
  readonly expiresAtMs: number
}

/** Registers the handlers of the search protocol. `has` tells whether content is stored locally. */
export function serveSearches(
  components: SearchComponents,
  has: (digest: Digest) => boolean,
): void {
  const { peers } = components
  const server = new SearchServer(components, has)
  peers.handle(SEARCH_METHODS.has, ({ digest }) => has(digest))
  peers.handle(SEARCH_METHODS.locate, (target) => server.locate(target))
}

class SearchServer {
  readonly #components: SearchComponents
  readonly #has: (digest: Digest) => boolean
  /** The targets that are being searched for, each with its next search if one was requested. */
  readonly #targets = new Map<string, { next?: Search }>()
  readonly #results = new BoundedMap<Digest, RecentResult>(TARGETS_MAX)

  constructor(components: SearchComponents, has: (digest: Digest) => boolean) {
    this.#components = components
    this.#has = has
  }

  async locate(target: SearchTarget): Promise<LocateResponse> {
    const key = JSON.stringify(target)
    const active = this.#targets.get(key)
    if (active !== undefined) return await (active.next ??= Promise.withResolvers()).promise
    if (this.#targets.size >= TARGETS_MAX)
      throw new SwarmError('RESOURCE_EXHAUSTED', 'image: too many searches are in progress')
    const first: Search = Promise.withResolvers()
    // `#runSearches` is safe to leave unawaited: it passes every error to the requests.
    void this.#runSearches(key, target, first)
    return await first.promise
  }

  /** Repeats a search for as long as new requests for it arrive. */
  async #runSearches(key: string, target: SearchTarget, first: Search): Promise<void> {
    let search: Search | undefined = first
    while (search !== undefined) {
      const state: { next?: Search } = {}
      this.#targets.set(key, state)
      const result = 'digest' in target ? this.#findDigest(target) : this.#findName(target)
      await Promise.all([
        result.then(search.resolve, search.reject),
        delay(this.#components.clock, SEARCH_INTERVAL_MS),
      ])
      search = state.next
    }
    this.#targets.delete(key)
  }

  async #findDigest(request: { readonly digest: Digest }): Promise<LocateResponse> {
    const { clock, peers } = this.#components
    const recent = this.#results.get(request.digest)
    if (recent !== undefined && recent.expiresAtMs > clock.monotonicMs()) {
      const reachable = new Set(peers.peers())
      if (recent.response.nodeIds.every((nodeId) => reachable.has(nodeId))) return recent.response
    }
    const nodeIds: string[] = []
    const isIncomplete = await this.#queryPeers(SEARCH_METHODS.has, request, (nodeId, has) => {
      if (has) nodeIds.push(nodeId)
      return nodeIds.length >= LOCATED_NODES_MAX
    })
    const response = { nodeIds: nodeIds.slice(0, LOCATED_NODES_MAX), isIncomplete }
    if (nodeIds.length > 0 || this.#has(request.digest)) {
      const expiresAtMs = clock.monotonicMs() + RESULT_TTL_MS
      this.#results.set(request.digest, { response, expiresAtMs })
    }
    return response
  }

  /** Finds the node whose image for a name takes precedence. */
  async #findName(request: { readonly reference: string }): Promise<LocateResponse> {
    let best: PeerResolution | undefined
    const isIncomplete = await this.#queryPeers(METHODS.resolve, request, (from, found) => {
      if (found !== null && takesPrecedence(found, best)) best = { ...found, from }
      return best?.isLearned === false
    })
    return { nodeIds: best === undefined ? [] : [best.from], isIncomplete }
  }

  /**
   * Sends a request to each linked peer, until `onResponse` returns true. Returns whether any of
   * the requests failed.
   */
  async #queryPeers<Request, Response>(
    method: MeshMethod<Request, Response>,
    request: NoInfer<Request>,
    onResponse: (nodeId: string, response: Response) => boolean,
  ): Promise<boolean> {
    const { clock, log, peers } = this.#components
    let isEnough = false
    let hasFailed = false
    using limit = deadline(clock, SEARCH_TIMEOUT_MS, 'image search')
    const query = async (nodeId: string): Promise<void> => {
      if (isEnough) return
      try {
        const body = await peers.request(nodeId, method, request, { signal: limit.signal })
        if (onResponse(nodeId, body)) isEnough = true
      } catch (error) {
        hasFailed = true
        log.debug({ peer: nodeId, err: error }, 'image request failed')
      }
    }
    await forEachConcurrently(linkedPeers(this.#components), MAX_CONCURRENT_QUERIES, query)
    return hasFailed
  }
}
