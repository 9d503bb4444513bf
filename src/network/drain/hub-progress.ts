/**
 * The `network.peersProgrammed` method, with which a hub confirms the progress of nodes that the
 * caller has no link to. The request is `{ index, nodeIds }`, and the response lists the nodes that
 * the hub could not confirm. The caller asks about those again, through whichever hub then has a
 * link to them.
 *
 * Invariants:
 * - A hub queries only its own linked peers, and only with `network.programmed`, so requests cannot
 *   loop between hubs.
 * - A hub never confirms a node because it has lost its link to that node. Only the caller decides
 *   that a node is unreachable.
 */
import * as z from 'zod'
import { delay, type Clock } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { RESPONSE_TIMEOUT_MS } from './drain-request.ts'
import { FALLBACK_DELAY_MS, TRANSIENT_CODES } from './peer-progress.ts'
import type { DrainPeers, PeerProgressTracker, ProgressQuery } from './peer-progress.ts'
import { meshMethod, type RequestOf } from '../../base/mesh-method.ts'

export const PEERS_PROGRAMMED_METHOD = meshMethod({
  name: 'network.peersProgrammed',
  callers: 'members',
  request: () => z.object({ index: z.int().nonnegative(), nodeIds: z.array(z.string()) }),
  response: () => z.object({ nodeIds: z.array(z.string()) }),
})

/**
 * How long a hub waits before it reports the remaining nodes as unconfirmed. This is shorter than
 * the caller's timeout, so that the caller can log which nodes were slow.
 */
export const HUB_WAIT_MS = 1_000

/** Maximum number of waiting requests. Further requests fail with RESOURCE_EXHAUSTED. */
const PENDING_REQUESTS_MAX = 1_024

/** Asks a hub to confirm nodes, and returns the ones that it did not confirm. */
export async function confirmThroughHub(
  { clock, peers }: { readonly clock: Clock; readonly peers: DrainPeers },
  hub: string,
  { index, nodeIds, signal }: ProgressQuery,
): Promise<readonly string[]> {
  const options = { signal, timeoutMs: RESPONSE_TIMEOUT_MS }
  try {
    const response = await peers.requestHub(hub, { index, nodeIds }, options)
    const unconfirmed = new Set(response.nodeIds)
    return nodeIds.filter((nodeId) => unconfirmed.has(nodeId))
  } catch (error) {
    if (!isSwarmError(error)) throw error
    if (TRANSIENT_CODES.has(error.code) || error.code === 'SHUTTING_DOWN') return nodeIds
  }
  // The hub does not understand the request, so its nodes get the same delay as an older node.
  await delay(clock, FALLBACK_DELAY_MS)
  return []
}

/** Serves `network.peersProgrammed`. */
export class HubProgressServer {
  readonly #clock: Clock
  readonly #tracker: PeerProgressTracker
  #pendingRequests = 0

  constructor(clock: Clock, tracker: PeerProgressTracker) {
    this.#clock = clock
    this.#tracker = tracker
  }

  /** @throws RESOURCE_EXHAUSTED */
  async handle(
    query: RequestOf<typeof PEERS_PROGRAMMED_METHOD>,
  ): Promise<{ readonly nodeIds: readonly string[] }> {
    if (this.#pendingRequests >= PENDING_REQUESTS_MAX) {
      throw new SwarmError(
        'RESOURCE_EXHAUSTED',
        `network: too many pending requests for other nodes’ progress (${this.#pendingRequests})`,
      )
    }
    this.#pendingRequests += 1
    using limit = deadline(this.#clock, HUB_WAIT_MS, 'other nodes')
    try {
      return { nodeIds: await this.#tracker.confirm({ ...query, signal: limit.signal }) }
    } finally {
      this.#pendingRequests -= 1
    }
  }
}
