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
import type { ImageLink, ImagePeers } from '../../image/ports.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import type { Mesh, PeerState } from '../../mesh/ports.ts'
import { isRecord } from '../../store/plain-value.ts'
import type { ImageRates } from '../../image/peers/image-rates.ts'

type RequestHandler = Parameters<ImagePeers['handle']>[1]
type DownloadHandler = Parameters<ImagePeers['handleDownload']>[1]
export type ImageMesh = Mesh & Pick<MeshHost, 'connect'>

/** Field of a download request that holds the downloader's limit. */
const RATE_FIELD = 'bytesPerSecond'

/** The image store's peers. There are none while this node is not in a swarm. */
export class MeshImagePeers implements ImagePeers {
  /** The totals of all downloads since start-up. */
  readonly traffic = { receivedBytes: 0, sentBytes: 0 }
  readonly #requests = new Map<string, RequestHandler>()
  readonly #downloads = new Map<string, DownloadHandler>()
  readonly #rates: ImageRates
  #mesh: ImageMesh | undefined
  #detached = new AbortController()

  constructor(rates: ImageRates) {
    this.#rates = rates
  }

  /** Starts using the peers of `mesh`. */
  attach(mesh: ImageMesh): void {
    this.#mesh = mesh
    for (const [method, handler] of this.#requests) mesh.handle(method, handler)
    this.#detached = new AbortController()
    for (const [method, handler] of this.#downloads) this.#serve(mesh, method, handler)
  }

  detach(): void {
    this.#mesh = undefined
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

  request(
    nodeId: string,
    method: string,
    body: unknown,
    options: { readonly signal: AbortSignal },
  ): Promise<unknown> {
    // Searches ask every linked peer, so only downloads keep a link open.
    return this.#requireMesh().request(nodeId, method, body, { ...options, isIncidental: true })
  }

  async *download(
    nodeId: string,
    method: string,
    body: unknown,
    options: { readonly signal: AbortSignal },
  ): AsyncIterable<Uint8Array> {
    // The limit depends on the link's address, which is unknown until the link is open.
    if (this.hubOf(nodeId) !== undefined)
      await rejectOnAbort(options.signal, this.#requireMesh().connect(nodeId))
    const limit = this.#linkLimit(nodeId)
    // Let transfers that are already in progress go first.
    await limit?.take(0, options.signal)
    const header = withRate(body, limit)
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

  handle(method: string, handler: RequestHandler): void {
    this.#requests.set(method, handler)
    this.#mesh?.handle(method, handler)
  }

  handleDownload(method: string, handler: DownloadHandler): void {
    this.#downloads.set(method, handler)
    if (this.#mesh !== undefined) this.#serve(this.#mesh, method, handler)
  }

  /**
   * Serves downloads for `method`. The mesh resets the stream if the handler throws, so a truncated
   * download cannot look complete.
   */
  #serve(mesh: Mesh, method: string, handler: DownloadHandler): void {
    const { signal } = this.#detached
    mesh.handleStream(method, async (header, stream) => {
      const { nodeId } = stream
      let source = handler(header, nodeId)
      const requested = this.#rates.requestedBy(
        nodeId,
        isRecord(header) ? header[RATE_FIELD] : undefined,
      )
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
    return this.#rates.limitFor((peer?.via === undefined ? peer : this.#peer(peer.via))?.address)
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

function withRate(body: unknown, limit: RateLimit | undefined): unknown {
  if (limit === undefined || !isRecord(body)) return body
  return { ...body, [RATE_FIELD]: limit.bytesPerSecond }
}
