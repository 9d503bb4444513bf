/** Connects the image store to other nodes, for both fetching and serving content. */
import { LayerExchange } from '../chunks/transfer/layer-exchange.ts'
import type { ExchangeComponents } from '../chunks/transfer/chunk-download.ts'
import type { Digest } from '../oci/digest.ts'
import { DiskReserve } from '../storage/disk-reserve.ts'
import { FetchGuard } from './fetch-guard.ts'
import type { GuardComponents } from './fetch-guard.ts'
import { imageCosts } from './image-costs.ts'
import { serveLinks } from './links.ts'
import type { ImageParts } from '../storage/local-images.ts'
import { PeerFetcher } from './peer-fetcher.ts'
import { serveImages } from './peer-server.ts'
import type { ServerComponents } from './peer-server.ts'
import type { ImageAccess } from '../swarm-ports.ts'

export class PeerTransfer {
  readonly exchange: LayerExchange
  readonly fetcher: PeerFetcher
  readonly #components: ExchangeComponents & { readonly access: ImageAccess }
  readonly #parts: ImageParts

  /** Partial layers are stored under `directory`. */
  constructor(
    components: ExchangeComponents & { readonly access: ImageAccess },
    parts: ImageParts,
    directory: string,
  ) {
    this.#components = components
    this.#parts = parts
    const { content, layers } = parts
    const storage = { reserve: new DiskReserve(directory), directory: `${directory}/arriving` }
    this.exchange = new LayerExchange(components, { ...storage, layers })
    this.fetcher = new PeerFetcher(components, { content, exchange: this.exchange })
  }

  /** See {@link imageCosts}. */
  costs(
    layers: ReadonlySet<Digest>,
    options: Parameters<typeof imageCosts>[2],
  ): ReturnType<typeof imageCosts> {
    const { clock, peers } = this.#components
    return imageCosts({ clock, peers, exchange: this.exchange }, layers, options)
  }

  /** Starts serving peer requests. */
  serve(
    { local, lookup }: Pick<GuardComponents, 'local' | 'lookup'>,
    onPeerRequest: ServerComponents['onPeerRequest'],
  ): void {
    const { peers, access } = this.#components
    const { content } = this.#parts
    const guard = new FetchGuard({ content, access, local, lookup })
    serveImages({ peers, content, guard, onPeerRequest, local })
    serveLinks(peers)
    this.exchange.serve(
      (nodeId, { diffId, index }) => guard.assertMayFetch(nodeId, { digest: diffId, index }),
      // Managers may fetch everything.
      (nodeId) => access.neededBy(nodeId) === undefined,
    )
  }
}
