/** Connects the image store to other nodes, for both fetching and serving content. */
import { LayerExchange } from '../chunks/transfer/layer-exchange.ts'
import type { ExchangeComponents } from '../chunks/transfer/download-peers.ts'
import type { Digest } from '../oci/digest.ts'
import { DiskReserve } from '../storage/disk-reserve.ts'
import { ActiveFetches } from './active-fetches.ts'
import { FetchGuard, type GuardComponents } from './fetch-guard.ts'
import { isOnPeer } from './holder-search.ts'
import { serveSearches } from './holder-search-server.ts'
import { serveProximityQueries, nearestHolder } from './links.ts'
import type { ImageStorage } from '../storage/local-images.ts'
import { PeerFetcher, type FetcherComponents } from './peer-fetcher.ts'
import { serveImages, type ServerComponents } from './peer-server.ts'
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { forEachConcurrently } from '../for-each-concurrently.ts'
import type { ImageCost, ImagePeers } from '../interfaces.ts'
import { askManagers, serveSharedLayers } from '../sites/shared-layers.ts'
import { stallWatchdog } from '../stall-watchdog.ts'

const MAX_CONCURRENT_NODES = 4
/** Timeout for estimating the cost for one node. */
const NODE_TIMEOUT_MS = 30_000

interface CostComponents {
  readonly clock: Clock
  readonly peers: ImagePeers
  readonly exchange: Pick<LayerExchange, 'estimateCost'>
}

type TransferComponents = ExchangeComponents & FetcherComponents

export class PeerTransfer {
  readonly exchange: LayerExchange
  readonly fetcher: PeerFetcher
  readonly fetches: ActiveFetches
  readonly #components: TransferComponents
  readonly #storage: ImageStorage

  /** Partial layers are stored under `directory`. */
  constructor(components: TransferComponents, storage: ImageStorage, directory: string) {
    this.#components = components
    this.#storage = storage
    const { content, layers } = storage
    const incoming = { reserve: new DiskReserve(directory), directory: `${directory}/arriving` }
    this.exchange = new LayerExchange(components, { ...incoming, layers })
    this.fetcher = new PeerFetcher(components, { content, exchange: this.exchange })
    this.fetches = new ActiveFetches({ ...components, fetcher: this.fetcher })
  }

  /** Estimates how much of `layers` each node would have to fetch, and over which link. */
  estimateCosts(
    layers: ReadonlySet<Digest>,
    options: Parameters<typeof estimateTransferCosts>[2],
  ): ReturnType<typeof estimateTransferCosts> {
    const { clock, peers } = this.#components
    return estimateTransferCosts({ clock, peers, exchange: this.exchange }, layers, options)
  }

  isOnPeer(digest: Digest, signal: AbortSignal): Promise<boolean> {
    return isOnPeer(this.#components, digest, signal)
  }

  /** Starts serving peer requests. */
  serve(
    { local, lookup }: Pick<GuardComponents, 'local' | 'lookup'>,
    onPeerRequest: ServerComponents['onPeerRequest'],
  ): void {
    const { peers, access } = this.#components
    const { content, signatures } = this.#storage
    const askManager = (nodeId: string, digest: Digest): Promise<Digest | undefined> =>
      askManagers(this.#components, { nodeId, digest })
    const guard = new FetchGuard({ content, access, local, lookup, askManager })
    serveSharedLayers(peers, guard)
    serveImages({ peers, content, signatures, guard, onPeerRequest, local })
    serveProximityQueries(peers)
    serveSearches(this.#components, (digest) => content.has(digest))
    this.exchange.serve((nodeId, { diffId, index }) =>
      guard.assertMayFetch(nodeId, { digest: diffId, index }),
    )
  }
}

/**
 * Estimates how many bytes of `layers` each node would fetch, and from which of `holders` (the
 * nodes that have the image). All the layers must be stored on this node. The results are in the
 * order of `nodeIds`.
 */
async function estimateTransferCosts(
  { clock, peers, exchange }: CostComponents,
  layers: ReadonlySet<Digest>,
  {
    nodeIds,
    holders,
    signal,
  }: {
    readonly nodeIds: readonly string[]
    readonly holders: readonly string[]
    readonly signal: AbortSignal
  },
): Promise<readonly ImageCost[]> {
  const costs = new Map<string, ImageCost>()
  await forEachConcurrently(nodeIds, MAX_CONCURRENT_NODES, async (nodeId) => {
    using watch = stallWatchdog(clock, signal, { timeoutMs: NODE_TIMEOUT_MS, subject: 'node' })
    try {
      let bytes = 0
      for (const diffId of layers)
        bytes += await exchange.estimateCost(nodeId, diffId, watch.signal)
      const options = { holders, signal: watch.signal }
      const nearest = bytes === 0 ? null : await nearestHolder(peers, nodeId, options)
      costs.set(nodeId, { nodeId, bytes, ...nearest })
    } catch (error) {
      if (signal.aborted || !isSwarmError(error)) throw error
      costs.set(nodeId, { nodeId, problem: errorText(error) })
    }
  })
  return nodeIds.map((nodeId) => costs.get(nodeId) ?? { nodeId })
}
