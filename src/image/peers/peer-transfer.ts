/** Connects the image store to other nodes, for both fetching and serving content. */
import { LayerExchange } from '../chunks/transfer/layer-exchange.ts'
import type { ExchangeComponents } from '../chunks/transfer/download-peers.ts'
import type { Digest } from '../oci/digest.ts'
import { DiskReserve } from '../storage/disk-reserve.ts'
import { ActiveFetches } from './active-fetches.ts'
import { FetchGuard, type GuardComponents } from './fetch-guard.ts'
import { isOnPeer } from './holder-search.ts'
import { serveSearches } from './holder-search-server.ts'
import { estimateTransferCosts } from './image-costs.ts'
import { serveProximityQueries } from './links.ts'
import type { ImageStorage } from '../storage/local-images.ts'
import { PeerFetcher, type FetcherComponents } from './peer-fetcher.ts'
import { serveImages, type ServerComponents } from './peer-server.ts'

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
    const guard = new FetchGuard({ content, access, local, lookup })
    serveImages({ peers, content, signatures, guard, onPeerRequest, local })
    serveProximityQueries(peers)
    serveSearches(this.#components, (digest) => content.has(digest))
    this.exchange.serve(
      (nodeId, { diffId, index }) => guard.assertMayFetch(nodeId, { digest: diffId, index }),
      // Managers may fetch everything.
      (nodeId) => access.neededBy(nodeId) === undefined,
    )
  }
}
