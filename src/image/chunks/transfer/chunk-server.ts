/**
 * Serves chunks to other nodes. Among the requested chunks, the server picks those that it has sent
 * least often. Nodes that fetch a layer at the same time therefore get different parts and can
 * exchange them, so the origin node uploads little more than one copy. Sites do not exchange chunks
 * with each other, so what is sent to one site does not count for any other.
 */
import { BoundedMap } from '../../../base/bounded-map.ts'
import { deadline } from '../../../base/deadline.ts'
import { SwarmError } from '../../../base/errors.ts'
import { Semaphore } from '../../../base/semaphore.ts'
import type { Digest } from '../../oci/digest.ts'
import type { ImagePeers } from '../../interfaces.ts'
import { bestReferralsLast, isAtOwnSite } from '../../sites/source-ranks.ts'
import type { ChunkSource } from '../local-chunks.ts'
import { runBytes } from '../chunk-file.ts'
import { CHUNK_METHODS, OTHER_PEERS_MAX, URGENCY } from './chunk-protocol.ts'
import type { ChunksRequest, LayerResponse, LayerRequest } from './chunk-protocol.ts'
import { ChunkSet } from '../chunk-set.ts'
import { FRAME_BYTES_MAX, encodeHeader, compressChunks } from './frame.ts'
import type { ChunkRun, Frame } from './frame.ts'
import type { FramePacker } from './frame-packer.ts'
import { SharedFrames } from './shared-frames.ts'
import type { LayerIndex } from '../layer-index.ts'
import { SentChunks } from './sent-chunks.ts'
import type { BaseComponents } from '../../../base/components.ts'

/**
 * Maximum number of frames compressed concurrently. Compressing a frame uses one CPU core and three
 * times the frame's size in memory.
 */
const MAX_CONCURRENT_FRAMES = 2
/**
 * How long a frame may wait in the queue. This is well below the requester's timeout. Otherwise an
 * overloaded node would spend all its time on frames whose requests have timed out.
 */
const QUEUE_TIMEOUT_MS = 5_000
/** How long after its last query a node is still considered to be fetching the layer. */
const REQUESTER_TTL_MS = 60_000
/**
 * Frames are sent in this many pieces, unless that would make them too small. If a link breaks, the
 * sender knows to the nearest piece how much was sent.
 */
const PIECES_PER_FRAME = 8
const PIECE_BYTES_MIN = 16 << 10
/** Maximum number of layers whose upload state is tracked. */
const TRACKED_UPLOADS_MAX = 16

export interface ServerComponents extends BaseComponents {
  readonly peers: ImagePeers
  readonly packer: FramePacker
  /** Returns the complete or partial local copy of a layer. */
  readonly find: (diffId: Digest) => Promise<ChunkSource | undefined>
  /** Whether a layer came to this node's site from elsewhere. */
  readonly isCopy: (diffId: Digest) => boolean
  /** @throws PERMISSION_DENIED */
  readonly assertMayFetch: (nodeId: string, request: LayerRequest) => Promise<void>
}

/** The upload state of one layer. */
interface LayerUpload {
  readonly sent: SentChunks
  /** The chunks that were sent to nodes at this node's site, which `sent` leaves out. */
  sentWithinSite?: SentChunks
  /** The monotonic time of each node's last query. */
  readonly requesters: Map<string, number>
}

/** Registers the handlers of the chunk protocol. */
export function serveChunks(components: ServerComponents): void {
  const server = new ChunkServer(components)
  const { peers } = components
  peers.handle(CHUNK_METHODS.layer, (request, nodeId) => server.describe(request, nodeId))
  peers.handleDownload(CHUNK_METHODS.index, (request, nodeId) => server.sendIndex(request, nodeId))
  peers.handleDownload(CHUNK_METHODS.chunks, (request, nodeId) =>
    server.sendChunks(request, nodeId),
  )
}

class ChunkServer {
  readonly #components: ServerComponents
  readonly #uploads = new BoundedMap<Digest, LayerUpload>(TRACKED_UPLOADS_MAX)
  readonly #frames = new SharedFrames()
  readonly #compressionSlots = new Semaphore(MAX_CONCURRENT_FRAMES)

  constructor(components: ServerComponents) {
    this.#components = components
  }

  async describe(request: LayerRequest, nodeId: string): Promise<LayerResponse> {
    const source = await this.#components.find(request.diffId)
    if (source === undefined) return null
    await this.#components.assertMayFetch(nodeId, request)
    const { requesters } = this.#uploadFor(request.diffId, source.index)
    const others = this.#activeRequesters(requesters).filter((requester) => requester !== nodeId)
    requesters.delete(nodeId)
    requesters.set(nodeId, this.#components.clock.monotonicMs())
    return {
      indexDigest: source.indexDigest,
      ...(source.held && { held: source.held.bytes }),
      ...(this.#components.isCopy(request.diffId) && { isCopy: true }),
      others: bestReferralsLast(this.#components.peers, others, nodeId).slice(-OTHER_PEERS_MAX),
    }
  }

  async *sendIndex(
    request: LayerRequest & { readonly indexDigest: Digest },
    nodeId: string,
  ): AsyncGenerator<Uint8Array, void> {
    const source = await this.#sourceFor(request, nodeId)
    yield await compressChunks(await source.encodedIndex(), 'high')
  }

  async *sendChunks(request: ChunksRequest, nodeId: string): AsyncGenerator<Uint8Array, void> {
    const source = await this.#sourceFor(request, nodeId)
    const { sizeBytes, urgency } = request
    const wanted = new ChunkSet(source.index.sizes.length, request.wanted)
    const sent = this.#historyFor(request, nodeId, source.index)
    // The frames are kept to the end, for the nodes that ask for them in another order.
    using held = new DisposableStack()
    for (let remaining = sizeBytes; remaining > 0;) {
      const nowMs = this.#components.clock.monotonicMs()
      const run = sent.next(source, wanted, { sizeBytes: remaining, urgency, nowMs })
      if (run === undefined) return
      remaining -= runBytes(source.index, run)
      let sentFraction = 0
      try {
        const key = JSON.stringify([source.indexDigest, run, request.isThin, request.bases])
        const build = (): Promise<Frame> => this.#buildFrame(source, run, request)
        const frame = await held.use(this.#frames.use(key, build)).frame
        yield encodeHeader(frame)
        const { packed } = frame
        const pieceBytes = Math.max(PIECE_BYTES_MIN, Math.ceil(packed.length / PIECES_PER_FRAME))
        for (let from = 0; from < packed.length; from += pieceBytes) {
          yield packed.subarray(from, from + pieceBytes)
          sentFraction = Math.min(1, (from + pieceBytes) / packed.length)
        }
      } finally {
        const end = { sentFraction, startMs: nowMs, nowMs: this.#components.clock.monotonicMs() }
        sent.onEnd(source.index, run, end)
      }
    }
  }

  /** @throws RESOURCE_EXHAUSTED if this node is too busy, STORAGE_CORRUPT */
  async #buildFrame(source: ChunkSource, run: ChunkRun, request: ChunksRequest): Promise<Frame> {
    const { clock, packer } = this.#components
    using limit = deadline(clock, QUEUE_TIMEOUT_MS, 'frame queue')
    try {
      const build = (): Promise<Frame> => packer.buildFrame(source, run, request)
      return await this.#compressionSlots.run(limit.signal, build)
    } catch (error) {
      if (error !== limit.signal.reason) throw error
      throw new SwarmError('RESOURCE_EXHAUSTED', `layer ${request.diffId}: this node is too busy`)
    }
  }

  async #sourceFor(
    request: LayerRequest & { readonly indexDigest: Digest },
    nodeId: string,
  ): Promise<ChunkSource> {
    const source = await this.#components.find(request.diffId)
    if (source?.indexDigest !== request.indexDigest) {
      throw new SwarmError(
        'NOT_FOUND',
        `layer ${request.diffId}: this node has no copy with that index`,
      )
    }
    await this.#components.assertMayFetch(nodeId, request)
    return source
  }

  #historyFor(request: ChunksRequest, nodeId: string, index: LayerIndex): SentChunks {
    const { peers, random } = this.#components
    if (request.isForSite === true) return new SentChunks(index.sizes.length, random)
    // The history would only cut the layer into different frames for each requester.
    if (isForEverything(request, index)) return new SentChunks(index.sizes.length)
    const upload = this.#uploadFor(request.diffId, index)
    if (!isAtOwnSite(peers, nodeId)) return upload.sent
    return (upload.sentWithinSite ??= new SentChunks(index.sizes.length, random))
  }

  #uploadFor(diffId: Digest, { sizes }: LayerIndex): LayerUpload {
    const upload = this.#uploads.get(diffId) ?? {
      sent: new SentChunks(sizes.length, this.#components.random),
      requesters: new Map<string, number>(),
    }
    this.#uploads.set(diffId, upload)
    return upload
  }

  /** Drops expired requesters and returns the others, oldest first. */
  #activeRequesters(requesters: Map<string, number>): string[] {
    const since = this.#components.clock.monotonicMs() - REQUESTER_TTL_MS
    for (const [requester, atMs] of requesters) if (atMs < since) requesters.delete(requester)
    return [...requesters.keys()]
  }
}

/** Whether the requester takes all the chunks that it wants in one piece. */
function isForEverything(request: ChunksRequest, { sizes }: LayerIndex): boolean {
  if (request.urgency !== URGENCY.high || request.sizeBytes < FRAME_BYTES_MAX) return false
  const wanted = new ChunkSet(sizes.length, request.wanted)
  const bytes = sizes.reduce((sum, size, chunk) => sum + (wanted.has(chunk) ? size : 0), 0)
  return bytes <= request.sizeBytes
}
