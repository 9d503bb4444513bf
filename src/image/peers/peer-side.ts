/** The other nodes, as the image store deals with them: content is fetched from them and served. */
import { LayerExchange } from '../chunks/transfer/layer-exchange.ts'
import type { ExchangeComponents } from '../chunks/transfer/chunk-download.ts'
import type { Digest } from '../oci/digest.ts'
import { DiskRoom } from '../storage/disk-reserve.ts'
import { FetchGuard } from './fetch-guard.ts'
import type { GuardParts } from './fetch-guard.ts'
import { imageCosts } from './image-costs.ts'
import { serveLinks } from './links.ts'
import type { ImageParts } from '../storage/local-images.ts'
import { PeerFetcher } from './peer-fetcher.ts'
import { serveImages } from './peer-server.ts'
import type { ServerParts } from './peer-server.ts'
import type { ImageAccess } from '../swarm-ports.ts'

/** Both directions. */
export class PeerSide {
  readonly exchange: LayerExchange
  readonly fetcher: PeerFetcher
  readonly #components: ExchangeComponents & { readonly access: ImageAccess }
  readonly #parts: ImageParts

  /** Layers on their way are kept below `directory`. */
  constructor(
    components: ExchangeComponents & { readonly access: ImageAccess },
    parts: ImageParts,
    directory: string,
  ) {
    this.#components = components
    this.#parts = parts
    const { content, layers } = parts
    const place = { room: new DiskRoom(directory), directory: `${directory}/arriving` }
    this.exchange = new LayerExchange(components, { ...place, layers })
    this.fetcher = new PeerFetcher(components, { content, exchange: this.exchange })
  }

  /** See {@link imageCosts}. */
  costs(
    layers: ReadonlySet<Digest>,
    asked: Parameters<typeof imageCosts>[2],
  ): ReturnType<typeof imageCosts> {
    const { clock, peers } = this.#components
    return imageCosts({ clock, peers, exchange: this.exchange }, layers, asked)
  }

  /** Answers questions from now on. */
  serve(known: Pick<GuardParts, 'local' | 'lookup'>, onQuestion: ServerParts['onQuestion']): void {
    const { peers, access } = this.#components
    const { content } = this.#parts
    const guard = new FetchGuard({ content, access, ...known })
    serveImages({ peers, content, guard, onQuestion, local: known.local })
    serveLinks(peers)
    this.exchange.serve(
      (nodeId, { diffId, index }) => guard.assertMayFetch(nodeId, { digest: diffId, index }),
      // Managers may fetch everything.
      (nodeId) => access.neededBy(nodeId) === undefined,
    )
  }
}
