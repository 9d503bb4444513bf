/**
 * Sends chunks to other nodes. Of what is wanted it chooses what it has sent least, so that many
 * who fetch a layer at once get different parts, and can get the rest from each other: little more
 * than one copy leaves the node that had it first.
 */
import { BoundedMap } from '../../../base/bounded-map.ts'
import type { Clock } from '../../../base/clock.ts'
import { SwarmError } from '../../../base/errors.ts'
import { Semaphore } from '../../../base/semaphore.ts'
import type { Logger } from '../../../base/log.ts'
import type { Random } from '../../../base/random.ts'
import type { Digest } from '../../oci/digest.ts'
import type { ImagePeers } from '../../ports.ts'
import type { ChunkSource } from '../local-chunks.ts'
import { bytesOf } from '../chunk-file.ts'
import { CHUNK_METHODS, OTHERS_MAX, decodeChunkBody } from './chunk-protocol.ts'
import type { ChunksQuestion, LayerAnswer, LayerQuestion } from './chunk-protocol.ts'
import { ChunkSet } from '../chunk-set.ts'
import { encodeHeader, pack } from './frame.ts'
import type { Frame } from './frame.ts'
import type { FramePacker } from './frame-packer.ts'
import type { LayerIndex } from '../layer-index.ts'
import { SentChunks } from './sent-chunks.ts'

/** Frames that are packed at once: each takes a processor, and three times its size of memory. */
const PACKED_AT_ONCE = 2
/** For so long a node that asked for a layer counts as one that fetches it, milliseconds. */
const TAKER_MS = 60_000
/** How exactly it is known what has left when a link breaks. */
const PIECE_BYTES = 16 << 10
/** Layers that are remembered as being sent. */
const SENDINGS_REMEMBERED = 16

const NEVER = new AbortController().signal

/** What the server works with. */
export interface ServerParts {
  readonly clock: Clock
  readonly log: Logger
  readonly random: Random
  readonly peers: ImagePeers
  readonly packer: FramePacker
  /** What is here of a layer, whole or in part. */
  readonly find: (diffId: Digest) => Promise<ChunkSource | undefined>
  /** @throws PERMISSION_DENIED */
  readonly assertMayFetch: (nodeId: string, question: LayerQuestion) => Promise<void>
}

/** How a layer is being sent. */
interface Sending {
  readonly sent: SentChunks
  /** Who asked, and when; monotonic milliseconds. */
  readonly takers: Map<string, number>
}

/** Answers questions for chunks from now on. */
export function serveChunks(parts: ServerParts): void {
  const server = new ChunkServer(parts)
  const { peers } = parts
  peers.handle(CHUNK_METHODS.layer, (body, nodeId) =>
    server.describe(decodeChunkBody('layerQuestion', body), nodeId),
  )
  peers.handleDownload(CHUNK_METHODS.index, (body, nodeId) =>
    server.sendIndex(decodeChunkBody('indexQuestion', body), nodeId),
  )
  peers.handleDownload(CHUNK_METHODS.chunks, (body, nodeId) =>
    server.sendChunks(decodeChunkBody('chunksQuestion', body), nodeId),
  )
}

class ChunkServer {
  readonly #parts: ServerParts
  readonly #sendings = new BoundedMap<Digest, Sending>(SENDINGS_REMEMBERED)
  readonly #packing = new Semaphore(PACKED_AT_ONCE)

  constructor(parts: ServerParts) {
    this.#parts = parts
  }

  async describe(question: LayerQuestion, nodeId: string): Promise<LayerAnswer> {
    const source = await this.#parts.find(question.diffId)
    if (source === undefined) return null
    await this.#parts.assertMayFetch(nodeId, question)
    const { takers } = this.#sendingOf(question.diffId, source.index)
    const others = this.#living(takers).filter((taker) => taker !== nodeId)
    takers.delete(nodeId)
    takers.set(nodeId, this.#parts.clock.monotonicMs())
    return {
      indexDigest: source.indexDigest,
      ...(source.held && { held: source.held.bytes }),
      others: others.slice(-OTHERS_MAX),
    }
  }

  async *sendIndex(
    question: LayerQuestion & { readonly indexDigest: Digest },
    nodeId: string,
  ): AsyncGenerator<Uint8Array, void> {
    const source = await this.#sourceFor(question, nodeId)
    yield await pack(await source.encodedIndex(), 'much')
  }

  async *sendChunks(question: ChunksQuestion, nodeId: string): AsyncGenerator<Uint8Array, void> {
    const source = await this.#sourceFor(question, nodeId)
    const { sizeBytes, urgency } = question
    const wanted = new ChunkSet(source.index.sizes.length, question.wanted)
    const { sent } = this.#sendingOf(question.diffId, source.index)
    for (let left = sizeBytes; left > 0;) {
      const nowMs = this.#parts.clock.monotonicMs()
      const run = sent.next(source, wanted, { sizeBytes: left, urgency, nowMs })
      if (run === undefined) return
      left -= bytesOf(source.index, run)
      let sentPart = 0
      try {
        const make = (): Promise<Frame> => this.#parts.packer.frame(source, run, question)
        const frame = await this.#packing.run(NEVER, make)
        yield encodeHeader(frame)
        const { packed } = frame
        for (let from = 0; from < packed.length; from += PIECE_BYTES) {
          yield packed.subarray(from, from + PIECE_BYTES)
          sentPart = Math.min(1, (from + PIECE_BYTES) / packed.length)
        }
      } finally {
        const end = { sentPart, beganMs: nowMs, nowMs: this.#parts.clock.monotonicMs() }
        sent.onEnd(source.index, run, end)
      }
    }
  }

  async #sourceFor(
    question: LayerQuestion & { readonly indexDigest: Digest },
    nodeId: string,
  ): Promise<ChunkSource> {
    const source = await this.#parts.find(question.diffId)
    if (source?.indexDigest !== question.indexDigest) {
      throw new SwarmError('NOT_FOUND', `layer ${question.diffId}: not on this node in this form`)
    }
    await this.#parts.assertMayFetch(nodeId, question)
    return source
  }

  #sendingOf(diffId: Digest, { sizes }: LayerIndex): Sending {
    const known = this.#sendings.get(diffId) ?? {
      sent: new SentChunks(sizes.length, this.#parts.random),
      takers: new Map<string, number>(),
    }
    this.#sendings.set(diffId, known)
    return known
  }

  /** Who asked lately; the last one last. */
  #living(takers: Map<string, number>): string[] {
    const since = this.#parts.clock.monotonicMs() - TAKER_MS
    for (const [taker, atMs] of takers) if (atMs < since) takers.delete(taker)
    return [...takers.keys()]
  }
}
