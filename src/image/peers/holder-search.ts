/**
 * Finds the nodes that have an image without opening a link to each of them. A worker in a large
 * swarm has links to only a few nodes. If those lack the image, it asks a hub, which is linked to
 * all the others (`holder-search-server.ts`).
 *
 * A hub's response is only a hint. The worker still requests the content from those nodes, which
 * check its access as usual.
 */
import * as z from 'zod'
import { deadline } from '../../base/deadline.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Digest } from '../oci/digest.ts'
import type { ImagePeers } from '../interfaces.ts'
import { abortError } from '../single-flight.ts'
import { digestSchema, referenceSchema } from './peer-protocol.ts'
import type { BaseComponents } from '../../base/components.ts'
import { meshMethod, type RequestOf, type ResponseOf } from '../../base/mesh-method.ts'

/** Maximum number of nodes in a hub's response. */
export const LOCATED_NODES_MAX = 8
/** Number of located nodes to query concurrently. Each query opens a link. */
export const MAX_CONCURRENT_DIALS = 2
/** Timeout for a hub's response. It allows for the hub's previous search and for the next one. */
const LOCATE_TIMEOUT_MS = 8_000

export const SEARCH_METHODS = {
  /** Returns whether the peer has a whole document, blob or layer. */
  has: meshMethod({
    name: 'image.has',
    callers: 'members',
    request: () => z.object({ digest: digestSchema }),
    response: () => z.boolean(),
  }),
  /** Returns a few of the hub's linked peers that have a digest or a name. */
  locate: meshMethod({
    name: 'image.locate',
    callers: 'members',
    request: () =>
      z.union([z.object({ digest: digestSchema }), z.object({ reference: referenceSchema })]),
    response: () =>
      z.object({
        nodeIds: z.array(z.string().max(64)).max(LOCATED_NODES_MAX),
        /** Whether some nodes did not respond to the hub. */
        isIncomplete: z.boolean(),
      }),
  }),
} as const

/** The digest or the name to search for. */
export type SearchTarget = RequestOf<typeof SEARCH_METHODS.locate>
export type LocateResponse = ResponseOf<typeof SEARCH_METHODS.locate>

export interface SearchComponents extends BaseComponents {
  readonly peers: ImagePeers
}

interface SearchOptions {
  /** Nodes to skip, including the ones that the caller has already queried. */
  readonly excluded: ReadonlySet<string>
  readonly signal: AbortSignal
  readonly timeoutMs?: number | undefined
}

interface SearchResult {
  readonly nodeIds: readonly string[]
  /** The reasons why other nodes may have the target as well. */
  readonly failures: readonly SwarmError[]
}

/** Returns the peers that can be queried without opening a link, in random order. */
export function linkedPeers(
  { peers, random }: Pick<SearchComponents, 'peers' | 'random'>,
  excluded: ReadonlySet<string> = new Set(),
): string[] {
  return peers
    .peers()
    .filter((nodeId) => !excluded.has(nodeId) && peers.hubOf?.(nodeId) === undefined)
    .map((nodeId) => ({ nodeId, key: random.integer(2 ** 32) }))
    .toSorted((a, b) => a.key - b.key)
    .map(({ nodeId }) => nodeId)
}

/**
 * Returns the remaining nodes that are worth querying, once the caller has tried its linked peers.
 * Sends no request if this node is linked to every reachable node.
 * @throws ABORTED
 */
export async function locateHolders(
  components: SearchComponents,
  target: SearchTarget,
  options: SearchOptions,
): Promise<SearchResult> {
  const { peers } = components
  const remaining = (): string[] => peers.peers().filter((nodeId) => !options.excluded.has(nodeId))
  const asked = new Set<string>()
  const located = new Set<string>()
  const failures: SwarmError[] = []
  // The hubs are looked up again after each request, because another hub replaces a failed one.
  while (located.size === 0) {
    const hub = remaining()
      .map((nodeId) => peers.hubOf?.(nodeId))
      .find((candidate) => candidate !== undefined && !asked.has(candidate))
    if (hub === undefined) break
    asked.add(hub)
    const result = await askHub(components, hub, { ...options, target })
    failures.push(...result.failures)
    const candidates = new Set(remaining())
    for (const nodeId of result.nodeIds) if (candidates.has(nodeId)) located.add(nodeId)
  }
  // Other links may have opened since the caller listed its peers.
  return {
    nodeIds: [...new Set([...linkedPeers(components, options.excluded), ...located])],
    failures,
  }
}

/**
 * Whether a responding node has the whole document, blob or layer.
 * @throws ABORTED
 */
export async function isOnPeer(
  components: SearchComponents,
  digest: Digest,
  signal: AbortSignal,
): Promise<boolean> {
  const { clock, log, peers } = components
  const ask = async (nodeId: string): Promise<boolean> => {
    using limit = deadline(clock, LOCATE_TIMEOUT_MS, `node ${nodeId}`, signal)
    try {
      const options = { signal: limit.signal }
      return await peers.request(nodeId, SEARCH_METHODS.has, { digest }, options)
    } catch (error) {
      if (signal.aborted) throw abortError('image', signal)
      log.debug({ peer: nodeId, err: error }, 'image search failed')
      return false
    }
  }
  const askAll = async (nodeIds: readonly string[]): Promise<boolean> =>
    (await Promise.all(nodeIds.map(ask))).includes(true)
  const linked = linkedPeers(components)
  if (await askAll(linked)) return true
  const options = { excluded: new Set(linked), signal }
  return await askAll((await locateHolders(components, { digest }, options)).nodeIds)
}

async function askHub(
  { clock, log, peers }: SearchComponents,
  hub: string,
  { target, signal, timeoutMs = LOCATE_TIMEOUT_MS }: SearchOptions & { target: SearchTarget },
): Promise<SearchResult> {
  using limit = deadline(clock, timeoutMs, `node ${hub}`, signal)
  try {
    const { nodeIds, isIncomplete } = await peers.request(hub, SEARCH_METHODS.locate, target, {
      signal: limit.signal,
    })
    if (!isIncomplete) return { nodeIds, failures: [] }
    const failure = new SwarmError('UNAVAILABLE', `node ${hub}: some of its peers did not respond`)
    return { nodeIds, failures: [failure] }
  } catch (error) {
    if (signal.aborted) throw abortError('image', signal)
    if (!isSwarmError(error)) throw error
    log.debug({ peer: hub, err: error }, 'image search failed')
    return { nodeIds: [], failures: [error] }
  }
}
