/**
 * Implements the peer interface of `image/` on this node's current mesh, if any, within the
 * configured bandwidth limits.
 *
 * The downloader sends its limit to the sender, because a sender that outpaces the reader would
 * still saturate the link. Releases without this feature ignore the limit.
 */
import { rejectOnAbort } from '../../base/deadline.ts'
import type { RateLimit } from '../../base/rate-limit.ts'
import { SwarmError } from '../../base/errors.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type {
  DownloadHandler,
  DownloadHeader,
  ImageLink,
  ImagePeers,
  SiteMap,
} from '../../image/interfaces.ts'
import { isAtOwnSite } from '../../image/sites/source-ranks.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import type { Mesh, PeerState } from '../../mesh/interfaces.ts'
import type { ImageRates } from '../../image/peers/image-rates.ts'
import type { MeshStream, Sent } from '../../base/mesh-method.ts'

export type ImageMesh = Mesh & Pick<MeshHost, 'connect'>

/** The image store's peers. There are none while this node is not in a swarm. */
export class MeshImagePeers implements ImagePeers {
  /** The totals of all downloads since start-up. */
  readonly traffic = { receivedBytes: 0, sentBytes: 0 }
  /** Each one registers a handler, and is repeated for every mesh that is attached. */
  readonly #registrations: ((mesh: Mesh) => void)[] = []
  readonly #rates: ImageRates
  #mesh: ImageMesh | undefined
  #sites: (() => SiteMap | undefined) | undefined
  #detached = new AbortController()

  constructor(rates: ImageRates) {
    this.#rates = rates
  }

  /** Starts using the peers of `mesh`. */
  attach(mesh: ImageMesh, sites?: () => SiteMap | undefined): void {
    this.#mesh = mesh
    this.#sites = sites
    this.#detached = new AbortController()
    for (const register of this.#registrations) register(mesh)
  }

  detach(): void {
    this.#mesh = undefined
    this.#sites = undefined
    this.#detached.abort(new SwarmError('UNAVAILABLE', 'image: this node has left its swarm'))
  }

  peers(): readonly string[] {
    const peers = this.#mesh?.peers() ?? []
    return peers.filter((peer) => peer.reachable).map((peer) => peer.nodeId)
  }

  unreachableCount(): number {
    return (this.#mesh?.peers() ?? []).filter((peer) => !peer.reachable).length
  }

  hubOf(nodeId: string): string | undefined {
    return this.#peer(nodeId)?.hub
  }

  linkOf(nodeId: string): ImageLink {
    const { minRttMs: rttMs, via } = this.#peer(nodeId) ?? {}
    return withoutUndefined({ rttMs, via })
  }

  sites(): SiteMap | undefined {
    return this.#sites?.()
  }

  /** Searches ask every linked peer, so only downloads keep a link open. */
  readonly request: ImagePeers['request'] = (nodeId, method, request, options) =>
    this.#requireMesh().request(nodeId, method, request, { ...options, isIncidental: true })

  async *download<Header extends DownloadHeader>(
    nodeId: string,
    method: MeshStream<Header>,
    body: Sent<Header>,
    options: { readonly signal: AbortSignal },
  ): AsyncIterable<Uint8Array> {
    // The limit depends on the link's address, which is unknown until the link is open.
    if (this.hubOf(nodeId) !== undefined)
      await rejectOnAbort(options.signal, this.#requireMesh().connect(nodeId))
    const limit = this.#linkLimit(nodeId)
    // Let transfers that are already in progress go first.
    await limit?.take(0, options.signal)
    const header = limit === undefined ? body : { ...body, bytesPerSecond: limit.bytesPerSecond }
    const stream = await this.#requireMesh().openStream(nodeId, method, header, options)
    const onAbort = (): void => stream.abort(new Error('download: cancelled'))
    options.signal.addEventListener('abort', onAbort, { once: true })
    let complete = false
    try {
      options.signal.throwIfAborted()
      await stream.end()
      for await (const chunk of limit?.throttle(stream.source, options.signal) ?? stream.source) {
        this.traffic.receivedBytes += chunk.length
        yield chunk
      }
      complete = true
    } finally {
      options.signal.removeEventListener('abort', onAbort)
      if (!complete) stream.abort(new Error('download: not read to the end'))
    }
  }

  readonly handle: ImagePeers['handle'] = (method, handler) =>
    this.#register((mesh) => mesh.handle(method, handler))

  readonly handleDownload: ImagePeers['handleDownload'] = (method, handler) =>
    this.#register((mesh) => this.#serve(mesh, method, handler))

  #register(registration: (mesh: Mesh) => void): void {
    this.#registrations.push(registration)
    if (this.#mesh !== undefined) registration(this.#mesh)
  }

  /**
   * Serves downloads for `method`. The mesh resets the stream if the handler throws, so a truncated
   * download cannot look complete.
   */
  #serve<Header extends DownloadHeader>(
    mesh: Mesh,
    method: MeshStream<Header>,
    handler: DownloadHandler<Header>,
  ): void {
    const { signal } = this.#detached
    mesh.handleStream(method, async (header, stream) => {
      const { nodeId } = stream
      let source = handler(header, nodeId)
      const requested = this.#rates.requestedBy(nodeId, header.bytesPerSecond)
      for (const limit of [requested, this.#linkLimit(nodeId)]) {
        if (limit !== undefined) source = limit.throttle(source, signal)
      }
      for await (const chunk of source) {
        await stream.write(chunk)
        this.traffic.sentBytes += chunk.length
      }
      await stream.end()
    })
  }

  /** Returns the limit of the link to a node, or of the link to its relay if it has one. */
  #linkLimit(nodeId: string): RateLimit | undefined {
    const peer = this.#peer(nodeId)
    const { address } = (peer?.via === undefined ? peer : this.#peer(peer.via)) ?? {}
    return this.#rates.limitFor(address, { isWithinSite: isAtOwnSite(this, nodeId) })
  }

  #peer(nodeId: string): PeerState | undefined {
    return this.#mesh?.peer(nodeId)
  }

  #requireMesh(): ImageMesh {
    if (this.#mesh === undefined) {
      throw new SwarmError(
        'NOT_SWARM_MEMBER',
        'image: this node is not part of a swarm, so it has no peers',
      )
    }
    return this.#mesh
  }
}
