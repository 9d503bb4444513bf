/**
 * Downloads packs with the requests of the chunk protocol. There is one source and nothing to serve
 * to others, so verified chunks go straight to the volume's received chunks.
 */
import { backoffMs } from '../../base/backoff.ts'
import { delay } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { ChunkSet } from '../../image/chunks/chunk-set.ts'
import { decodeIndex, tarSizeBytes, type LayerIndex } from '../../image/chunks/layer-index.ts'
import { CHUNK_METHODS, URGENCY } from '../../image/chunks/transfer/chunk-protocol.ts'
import type { ExchangeComponents } from '../../image/chunks/transfer/download-peers.ts'
import { ExpectedFrames } from '../../image/chunks/transfer/expected-frames.ts'
import { FRAME_BYTES_MAX, decompressAll, readFrames } from '../../image/chunks/transfer/frame.ts'
import { verifyRun } from '../../image/chunks/transfer/verified-run.ts'
import type { DownloadHeader } from '../../image/interfaces.ts'
import { sha256, type Digest } from '../../image/oci/digest.ts'
import { RESUME_TIMEOUT_MS, stallWatchdog } from '../../image/stall-watchdog.ts'
import type { MeshStream, Sent } from '../../base/mesh-method.ts'
import { interruptedError } from './copy-session.ts'
import { PACK_BYTES_MAX, PACK_CHUNKS_MAX } from './methods.ts'
import type { ReceivedChunks } from './received-chunks.ts'

/** A second request keeps the link busy while the first one's frame is compressed or stored. */
const CONCURRENT_REQUESTS = 2
/** A crash loses the frames that are in transit, so requests are small on a slow link. */
const REQUEST_BYTES = { min: 64 << 10, first: 256 << 10, max: 2 << 20 }
const REQUEST_TARGET_MS = 2_000
/** Below this many bytes per millisecond, higher compression pays off. */
const THIN_RATE = 20_000
const INDEX_BYTES_MAX = 64 * PACK_CHUNKS_MAX
const BACKOFF = { minMs: 100, maxMs: 2_000 }

interface Pack {
  readonly digest: Digest
  readonly index: LayerIndex
  readonly target: ReceivedChunks
  /** The first chunk that has not been requested. */
  next: number
}

export class PackDownloads {
  readonly #components: ExchangeComponents
  readonly #nodeId: string
  #requestBytes = REQUEST_BYTES.first
  #isThin = true
  #lastProgressMs = 0

  constructor(components: ExchangeComponents, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
  }

  /** @throws UNAVAILABLE, STORAGE_FULL, INVALID_ARGUMENT, or the signal's reason */
  async download(digest: Digest, target: ReceivedChunks, signal: AbortSignal): Promise<void> {
    this.#lastProgressMs = this.#components.clock.monotonicMs()
    const index = await this.#retrying(() => this.#fetchIndex(digest, signal), signal)
    const pack = { digest, index, target, next: 0 }
    const failure = new AbortController()
    const combined = AbortSignal.any([signal, failure.signal])
    const workers = Array.from({ length: CONCURRENT_REQUESTS }, () =>
      this.#work(pack, combined).catch((error: unknown) => failure.abort(error)),
    )
    await Promise.all(workers)
    failure.signal.throwIfAborted()
  }

  async #work(pack: Pack, signal: AbortSignal): Promise<void> {
    const { sizes } = pack.index
    while (pack.next < sizes.length) {
      const wanted = new ChunkSet(sizes.length)
      for (let bytes = 0; pack.next < sizes.length && bytes < this.#requestBytes; pack.next++) {
        wanted.add(pack.next)
        bytes += sizes[pack.next] ?? 0
      }
      await this.#retrying(() => this.#fetchChunks(pack, wanted, signal), signal)
    }
  }

  async #fetchIndex(digest: Digest, signal: AbortSignal): Promise<LayerIndex> {
    const request = { diffId: digest, indexDigest: digest, index: this.#components.access.index }
    const pieces: Uint8Array[] = []
    let sizeBytes = 0
    for await (const piece of this.#stream(CHUNK_METHODS.index, request, signal)) {
      pieces.push(piece)
      sizeBytes += piece.length
      if (sizeBytes > INDEX_BYTES_MAX) throw invalidPack()
    }
    const encoded = await decompressAll(Buffer.concat(pieces))
    if (sha256(encoded) !== digest) throw invalidPack()
    const index = decodeIndex(encoded)
    if (index.sizes.length > PACK_CHUNKS_MAX || tarSizeBytes(index) > PACK_BYTES_MAX)
      throw invalidPack()
    return index
  }

  /** Removes the chunks that arrive from `wanted`, even if the request fails. */
  async #fetchChunks(pack: Pack, wanted: ChunkSet, signal: AbortSignal): Promise<void> {
    const { clock, access } = this.#components
    const { digest, index, target } = pack
    const request = {
      diffId: digest,
      indexDigest: digest,
      index: access.index,
      wanted: Uint8Array.from(wanted.bytes),
      sizeBytes: FRAME_BYTES_MAX,
      isThin: this.#isThin,
      bases: [],
      urgency: URGENCY.high,
    }
    const expected = new ExpectedFrames(index, request)
    const source = this.#stream(CHUNK_METHODS.chunks, request, signal)
    const startMs = clock.monotonicMs()
    let packedBytes = 0
    for await (const frame of readFrames(source, (header) => expected.accept(header))) {
      const { run, bytes } = await verifyRun(index, frame)
      if (run.count === 0) continue
      await target.add(index, run, bytes)
      for (let chunk = run.first; chunk < run.first + run.count; chunk++) wanted.delete(chunk)
      packedBytes += frame.packed.length
      this.#lastProgressMs = clock.monotonicMs()
    }
    if (wanted.size > 0) throw interruptedError()
    this.#adapt(packedBytes, clock.monotonicMs() - startMs)
  }

  #adapt(packedBytes: number, elapsedMs: number): void {
    const { min, max } = REQUEST_BYTES
    const factor = Math.min(2, REQUEST_TARGET_MS / Math.max(elapsedMs, 1))
    this.#requestBytes = Math.max(min, Math.min(max, this.#requestBytes * factor))
    this.#isThin = packedBytes < THIN_RATE * elapsedMs
  }

  /** Gives a broken link or a busy source time to recover. */
  async #retrying<T>(request: () => Promise<T>, signal: AbortSignal): Promise<T> {
    const { clock, log } = this.#components
    for (let failures = 0; ; failures++) {
      try {
        return await request()
      } catch (error) {
        signal.throwIfAborted()
        if (!isSwarmError(error, 'UNAVAILABLE')) throw error
        log.debug({ peer: this.#nodeId, err: error }, 'a request for a pack failed')
        // The first failure may itself have been a timeout.
        const silentMs = clock.monotonicMs() - this.#lastProgressMs
        if (failures > 0 && silentMs > RESUME_TIMEOUT_MS) throw interruptedError()
        this.#requestBytes = Math.max(REQUEST_BYTES.min, this.#requestBytes / 4)
        await delay(clock, backoffMs(failures, BACKOFF), signal)
      }
    }
  }

  /**
   * @yields the pieces of a response
   * @throws UNAVAILABLE
   */
  async *#stream<Header extends DownloadHeader>(
    method: MeshStream<Header>,
    request: Sent<Header>,
    signal: AbortSignal,
  ): AsyncGenerator<Uint8Array> {
    const { clock, peers } = this.#components
    using watchdog = stallWatchdog(clock, signal)
    try {
      const options = { signal: watchdog.signal }
      for await (const piece of peers.download(this.#nodeId, method, request, options)) {
        watchdog.extend()
        yield piece
      }
    } catch (cause) {
      throw new SwarmError('UNAVAILABLE', 'the source did not send the data', { cause })
    }
  }
}

function invalidPack(): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', 'the source sent an invalid pack')
}
