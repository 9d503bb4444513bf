/**
 * How `image/` reaches other nodes: its port on top of whatever mesh this node has now, if any, and
 * as fast as the operator lets it.
 *
 * Whoever downloads says how fast it may, since what is on its way to a slow reader fills the link
 * first; releases that do not know this ignore it.
 */
import type { RateLimit } from '../../../base/rate-limit.ts'
import { SwarmError } from '../../../base/errors.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import type { ImageLink, ImagePeers } from '../../../image/ports.ts'
import type { Mesh, PeerState } from '../../../mesh/ports.ts'
import { isRecord } from '../../../store/plain-value.ts'
import type { ImageRates } from './image-rates.ts'

type RequestHandler = Parameters<ImagePeers['handle']>[1]
type DownloadHandler = Parameters<ImagePeers['handleDownload']>[1]

/** Member of a question for a download: the bytes a second that the node wants at most. */
const RATE = 'bytesPerSecond'

/** Peers of the image store; empty while this node is in no swarm. */
export class MeshImagePeers implements ImagePeers {
  readonly #requests = new Map<string, RequestHandler>()
  readonly #downloads = new Map<string, DownloadHandler>()
  readonly #rates: ImageRates
  #mesh: Mesh | undefined
  #detached = new AbortController()

  constructor(rates: ImageRates) {
    this.#rates = rates
  }

  /** From now on peers are those of `mesh`. */
  attach(mesh: Mesh): void {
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

  linkOf(nodeId: string): ImageLink {
    const { rttMs, via } = this.#peer(nodeId) ?? {}
    return withoutUndefined({ rttMs, via })
  }

  request(
    nodeId: string,
    method: string,
    body: unknown,
    options: { readonly signal: AbortSignal },
  ): Promise<unknown> {
    return this.#required().request(nodeId, method, body, options)
  }

  async *download(
    nodeId: string,
    method: string,
    body: unknown,
    options: { readonly signal: AbortSignal },
  ): AsyncIterable<Uint8Array> {
    const limit = this.#limitTo(nodeId)
    // What is under way to others has its turn first.
    await limit?.take(0, options.signal)
    const header = withRate(body, limit)
    const stream = await this.#required().openStream(nodeId, method, header, options)
    const onAbort = (): void => stream.abort(new Error('download: cancelled'))
    options.signal.addEventListener('abort', onAbort, { once: true })
    let complete = false
    try {
      options.signal.throwIfAborted()
      await stream.end()
      yield* limit === undefined ? stream.source : limit.paced(stream.source, options.signal)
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
   * The mesh resets the stream when the handler throws, so a cut download is never taken for whole.
   */
  #serve(mesh: Mesh, method: string, handler: DownloadHandler): void {
    const { signal } = this.#detached
    mesh.handleStream(method, async (header, stream) => {
      const { nodeId } = stream
      let source = handler(header, nodeId)
      const asked = this.#rates.askedBy(nodeId, isRecord(header) ? header[RATE] : undefined)
      for (const limit of [asked, this.#limitTo(nodeId)]) {
        if (limit !== undefined) source = limit.paced(source, signal)
      }
      for await (const chunk of source) await stream.write(chunk)
      await stream.end()
    })
  }

  /** Of the link that leads to a node: of a relayed one, that to the relay. */
  #limitTo(nodeId: string): RateLimit | undefined {
    const peer = this.#peer(nodeId)
    return this.#rates.to((peer?.via === undefined ? peer : this.#peer(peer.via))?.address)
  }

  #peer(nodeId: string): PeerState | undefined {
    return this.#mesh?.peers().find((peer) => peer.nodeId === nodeId)
  }

  #required(): Mesh {
    if (this.#mesh === undefined) {
      throw new SwarmError(
        'NOT_SWARM_MEMBER',
        'image: this node is in no swarm, so it has no peers',
      )
    }
    return this.#mesh
  }
}

function withRate(question: unknown, limit: RateLimit | undefined): unknown {
  if (limit === undefined || !isRecord(question)) return question
  return { ...question, [RATE]: limit.bytesPerSecond }
}
