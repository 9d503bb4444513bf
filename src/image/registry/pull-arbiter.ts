/**
 * Lets nodes that have no link to each other take part in one election for a pull
 * (`service-images.ts`). Such a node queries only its linked peers, which include the hubs. Each of
 * those remembers the *candidate*, the node with the best ticket so far, and forwards queries to
 * it. A node that beats the candidate replaces it.
 *
 * Only the candidate decides whether it has priority. It therefore learns when it has lost, and a
 * candidate that has given up or died blocks no other node.
 */
import { BoundedMap } from '../../base/bounded-map.ts'
import { deadline } from '../../base/deadline.ts'
import type { Digest } from '../oci/digest.ts'
import type { SearchComponents } from '../peers/holder-search.ts'
import { METHODS, TICKET_RANGE, type PullingRequest } from '../peers/peer-protocol.ts'

/** Maximum number of images with a candidate. The oldest are forgotten. */
const CANDIDATES_MAX = 256
/** A candidate that does not respond within this time is replaced. */
const CANDIDATE_TIMEOUT_MS = 3_000

type Components = Pick<SearchComponents, 'clock' | 'log' | 'peers'>

export class PullArbiter {
  readonly #components: Components
  /** Each entry is a new object, so that a node's new ticket differs from its previous one. */
  readonly #candidates = new BoundedMap<Digest, { readonly nodeId: string }>(CANDIDATES_MAX)

  constructor(components: Components) {
    this.#components = components
  }

  /** Whether `nodeId` must leave the pull to another node that has queried this one. */
  async isOutranked(nodeId: string, { digest, ticket }: PullingRequest): Promise<boolean> {
    for (;;) {
      const candidate = this.#candidates.get(digest)
      if (candidate === undefined || candidate.nodeId === nodeId) break
      if (await this.#hasPriority(candidate.nodeId, { digest, ticket })) return true
      // If another node has replaced the candidate in the meantime, it must be asked too.
      if (this.#candidates.get(digest) === candidate) break
    }
    if (ticket < TICKET_RANGE) this.#candidates.set(digest, { nodeId })
    return false
  }

  async #hasPriority(nodeId: string, request: PullingRequest): Promise<boolean> {
    const { clock, log, peers } = this.#components
    using limit = deadline(clock, CANDIDATE_TIMEOUT_MS, `node ${nodeId}`)
    try {
      return await peers.request(nodeId, METHODS.pulling, request, { signal: limit.signal })
    } catch (error) {
      log.debug({ peer: nodeId, err: error }, 'image request failed')
      return false
    }
  }
}
