/** Downloads the chunks of one layer from the peers that `layer-exchange.ts` found. */
import { at } from '../../../base/assert.ts'
import { backoffMs } from '../../../base/backoff.ts'
import { delay } from '../../../base/clock.ts'
import { deadline } from '../../../base/deadline.ts'
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'
import type { Digest } from '../../oci/digest.ts'
import { LINK_COST_MAX } from '../../peers/links.ts'
import { abortError } from '../../single-flight.ts'
import { NEAR } from '../../sites/source-ranks.ts'
import { RESUME_TIMEOUT_MS, stallWatchdog } from '../../stall-watchdog.ts'
import type { LocalLayers } from '../local-chunks.ts'
import { CHUNK_METHODS, URGENCY, type ChunksRequest } from './chunk-protocol.ts'
import { ChunkSet } from '../chunk-set.ts'
import { DownloadPeers, POLL_INTERVAL_MS, REQUEST_BYTES } from './download-peers.ts'
import type { DownloadTask, ExchangeComponents, Peer } from './download-peers.ts'
import { ExpectedFrames, assertDictionary } from './expected-frames.ts'
import { FRAME_BYTES_MAX, compressChunks, readFrames } from './frame.ts'
import type { ChunkRun, Frame, FrameHeader } from './frame.ts'
import { UplinkShare } from './uplink-share.ts'
import { verifyRun, type VerifiedRun } from './verified-run.ts'

/** Number of concurrent requests per layer. */
const REQUEST_SLOTS = 2
/**
 * Chunks are divided among the request slots in stripes of consecutive chunks. This is the maximum
 * length of a stripe, which is about one frame.
 */
const STRIPE_CHUNKS = 256
/** Minimum amount of content per request. */
const REQUEST_BYTES_MIN = 64 << 10
/**
 * The request size grows after a request faster than `FAST_REQUEST_MS` and shrinks after one slower
 * than `SLOW_REQUEST_MS`.
 */
const FAST_REQUEST_MS = 4_000
const SLOW_REQUEST_MS = 16_000
/** Transfer rate, in bytes per millisecond, below which higher compression pays off. */
const LOW_BANDWIDTH_RATE = 20_000
/** Initial and maximum backoff for a peer that failed or is busy. It doubles with each failure. */
const BACKOFF_MS = 100
const MAX_BACKOFF_MS = 5_000
/** Delay before retrying a peer that sent no chunks and referred this node to other peers. */
const REFERRAL_DELAY_MS = 2_000
/** Resolution of the random tie-break between equally good peers. */
const TIE_BREAK_RANGE = 1_000
/** Maximum number of recent failures included in an error message. */
const REASONS_MAX = 4

type DownloadComponents = ExchangeComponents & { readonly layers: LocalLayers }

interface ChunkOrder {
  readonly peer: Peer
  readonly wanted: ChunkSet
  /** True if the request crosses this site's uplink. It then names exactly the chunks to send. */
  readonly isForSite: boolean
}

interface ActiveRequest extends ChunkOrder {
  /** The runs whose frame headers have arrived so far. */
  readonly runs: ChunkRun[]
}

/** Downloads the missing chunks of a partial layer. */
export class ChunkDownload {
  readonly #components: DownloadComponents
  readonly #task: DownloadTask
  readonly #peers: DownloadPeers
  /** Undefined if this node has no site. */
  readonly #uplink: UplinkShare | undefined
  readonly #failureReasons: string[] = []
  /** In-flight requests and the runs that they are delivering. */
  readonly #active = new Set<ActiveRequest>()
  /** When a chunk last arrived, either at this node or at a peer that can forward it. */
  #lastProgressMs: number
  /** Set once a chunk has arrived. From then on, the download waits for broken links to recover. */
  #hasReceived = false

  constructor(components: DownloadComponents, task: DownloadTask) {
    this.#components = components
    this.#task = task
    this.#lastProgressMs = components.clock.monotonicMs()
    this.#peers = new DownloadPeers(components, task, () => {
      this.#lastProgressMs = components.clock.monotonicMs()
    })
    this.#uplink =
      task.permit && new UplinkShare(task.permit, this.#peers, task.partial, components.random)
  }

  /**
   * Resolves when the layer is complete.
   * @throws UNAVAILABLE, ABORTED, or a local storage error
   */
  async run(signal: AbortSignal): Promise<void> {
    const { diffId, partial } = this.#task
    const stop = new AbortController()
    const combined = AbortSignal.any([signal, stop.signal])
    const requests = new Map<number, Promise<void>>()
    try {
      while (!partial.isComplete) {
        if (this.#uplink !== undefined) await this.#updateUplink(this.#uplink, combined)
        this.#startRequests(requests, combined)
        if (requests.size > 0) await this.#untilNextStep(requests, combined)
        else if (this.#shouldWait()) await delay(this.#components.clock, BACKOFF_MS, combined)
        else break
        if (partial.missingBytes > 0) await this.#peers.pollDue(combined)
      }
    } catch (error) {
      if (signal.aborted) throw abortError(`layer ${diffId}`, signal)
      throw error
    } finally {
      // The download has finished or failed, so cancel the requests that are still running.
      stop.abort()
      await Promise.allSettled(requests.values())
    }
    if (partial.isComplete) return
    const reasons =
      this.#failureReasons.slice(-REASONS_MAX).join('; ') ||
      'none of the nodes that have it responded'
    throw new SwarmError('UNAVAILABLE', `layer ${diffId}: no node could send it: ${reasons}`)
  }

  async #updateUplink(uplink: UplinkShare, signal: AbortSignal): Promise<void> {
    await uplink.update(signal)
    const isWaiting = this.#task.permit?.isWaiting === true || this.#peers.isAwaitingBetterSource
    // These waits have their own limits.
    if (isWaiting) this.#lastProgressMs = this.#components.clock.monotonicMs()
  }

  /** Waits for a request to end. A node at a site must also notice when the permit changes. */
  async #untilNextStep(requests: Map<number, Promise<void>>, signal: AbortSignal): Promise<void> {
    const tick = this.#uplink && [delay(this.#components.clock, POLL_INTERVAL_MS, signal)]
    await Promise.race([...requests.values(), ...(tick ?? [])])
  }

  /**
   * Whether to ask for all missing chunks together. Every node then gets the same frames, which
   * the sender compresses only once. Small requests help only if the chunks are to be passed on.
   */
  get #isInOnePiece(): boolean {
    return this.#uplink === undefined && !this.#peers.isShared
  }

  /**
   * Starts requests in idle slots, as long as enough data is missing to justify another request.
   */
  #startRequests(requests: Map<number, Promise<void>>, signal: AbortSignal): void {
    const slots = this.#isInOnePiece ? 1 : REQUEST_SLOTS
    for (let slot = 0; slot < slots; slot++) {
      if (requests.has(slot)) continue
      const { inSlot, all, sizeBytes } = this.#missingChunks(slot, slots)
      const isWorthwhile = requests.size === 0 || sizeBytes > requests.size * REQUEST_BYTES
      const order = all.size > 0 && isWorthwhile ? this.#nextOrder(inSlot, all) : undefined
      if (order === undefined) return
      const request = this.#download(order, signal).finally(() => requests.delete(slot))
      requests.set(slot, request)
    }
  }

  #nextOrder(inSlot: ChunkSet, all: ChunkSet): ChunkOrder | undefined {
    const [peers, uplink] = [this.#peers, this.#uplink]
    const ready = this.#bestFirst(peers.usable().filter((peer) => this.#isReady(peer)))
    const requested = [...this.#active].flatMap((order) => (order.isForSite ? [order.wanted] : []))
    for (const peer of ready) {
      if (uplink === undefined || peers.rankOf(peer) === NEAR) {
        // Chunks arrive at a site in order, so a peer there may have none in this slot's stripes.
        const mayLeaveSlot = uplink !== undefined && !hasAny(peer.held, inSlot)
        const wanted = mayLeaveSlot || inSlot.size === 0 ? all : inSlot
        if (hasAny(peer.held, wanted)) return { peer, wanted, isForSite: false }
      } else if (uplink.isOpen) {
        const wanted = uplink.chunksFrom(peer, requested)
        if (wanted.size > 0) return { peer, wanted, isForSite: true }
      }
    }
    return undefined
  }

  #shouldWait(): boolean {
    const { clock } = this.#components
    if (this.#peers.size === 0) return false
    const isReachable = this.#peers.reachable().length > 0
    return (
      (isReachable || this.#hasReceived) &&
      clock.monotonicMs() - this.#lastProgressMs < RESUME_TIMEOUT_MS
    )
  }

  /** Returns the missing chunks that are not in flight, and those of them in a slot's stripes. */
  #missingChunks(
    slot: number,
    slots: number,
  ): { inSlot: ChunkSet; all: ChunkSet; sizeBytes: number } {
    const { index, held } = this.#task.partial
    const inSlot = new ChunkSet(index.sizes.length)
    const all = new ChunkSet(index.sizes.length)
    const inFlight = new ChunkSet(index.sizes.length)
    for (const { first, count } of [...this.#active].flatMap(({ runs }) => runs)) {
      for (let chunk = first; chunk < first + count; chunk++) inFlight.add(chunk)
    }
    const stripe = Math.min(STRIPE_CHUNKS, Math.ceil(index.sizes.length / slots))
    let sizeBytes = 0
    for (const [chunk, size] of index.sizes.entries()) {
      if (held.has(chunk) || inFlight.has(chunk)) continue
      all.add(chunk)
      sizeBytes += size
      if (Math.floor(chunk / stripe) % slots === slot) inSlot.add(chunk)
    }
    return { inSlot, all, sizeBytes }
  }

  /**
   * Sorts peers by their rank and then by the cost of the link, preferring a partial copy
   * on a tie. A link that has closed comes last, because its cost is unknown.
   */
  #bestFirst(candidates: readonly Peer[]): Peer[] {
    const { random } = this.#components
    const peers = this.#peers
    const cost = (peer: Peer): number =>
      2 * (peers.isLinked(peer.nodeId) ? peers.costOf(peer.nodeId) : LINK_COST_MAX) +
      (peer.held === undefined ? 1 : 0) +
      random.integer(TIE_BREAK_RANGE) / TIE_BREAK_RANGE
    return candidates
      .map((peer) => ({ peer, rank: peers.rankOf(peer), cost: cost(peer) }))
      .toSorted((a, b) => a.rank - b.rank || a.cost - b.cost)
      .map(({ peer }) => peer)
  }

  /**
   * Whether a request may be sent to the peer now. A peer that is failing, or that referred this
   * node to other peers, is not retried while a request to it is still in flight.
   */
  #isReady(peer: Peer): boolean {
    if (peer.retryAtMs > this.#components.clock.monotonicMs()) return false
    const isDoubtful = peer.hasReferred || this.#peers.isFailing(peer)
    return !isDoubtful || [...this.#active].every((request) => request.peer !== peer)
  }

  /**
   * Returns the urgency of the next request to `peer`. It depends on whether other peers could
   * forward the chunks that `peer` has already sent.
   */
  #urgencyFor(peer: Peer): number {
    const peers = this.#peers
    if (!peers.isShared) return URGENCY.high
    if (!peer.hasReferred) return URGENCY.none
    const cost = peers.costOf(peer.nodeId)
    const hasOthers = peers
      .usable()
      .filter((other) => other !== peer && peers.rankOf(other) <= peers.rankOf(peer))
      .some((other) => peers.costOf(other.nodeId) <= cost)
    return hasOthers ? URGENCY.some : URGENCY.high
  }

  /**
   * Requests chunks and stores those that arrive.
   * @throws ABORTED, or a local storage error
   */
  async #download(order: ChunkOrder, signal: AbortSignal): Promise<void> {
    const { clock } = this.#components
    // A request for everything must not keep a slow download from being shared.
    using limit = this.#isInOnePiece ? deadline(clock, this.#peers.unsharedMs, 'chunks') : undefined
    for await (const { run, bytes, packed } of this.#receive(order, signal, limit?.signal)) {
      await this.#task.partial.add(run, packed ?? (await compressChunks(bytes, 'fast')))
    }
  }

  /**
   * Makes one request. A failure, including a `timeout`, counts against the peer and ends the
   * request without throwing. Only requests in one piece have a `timeout`.
   * @yields the verified chunks
   * @throws ABORTED
   */
  async *#receive(
    order: ChunkOrder,
    signal: AbortSignal,
    timeout?: AbortSignal,
  ): AsyncGenerator<VerifiedRun> {
    const { clock, peers, log } = this.#components
    const { diffId, partial, permit } = this.#task
    const { peer } = order
    const query = this.#buildRequest(order)
    const startMs = clock.monotonicMs()
    let bytes = 0
    const request: ActiveRequest = { ...order, runs: [] }
    this.#active.add(request)
    using watchdog = stallWatchdog(clock, timeout ? AbortSignal.any([signal, timeout]) : signal)
    try {
      const options = { signal: watchdog.signal }
      const source = peers.download(peer.nodeId, CHUNK_METHODS.chunks, query, options)
      const expected = new ExpectedFrames(partial.index, query)
      const onHeader = (header: FrameHeader): void => {
        expected.accept(header)
        request.runs.push(header)
        partial.senders.add(peer.nodeId)
      }
      const onPiece = (): void => {
        watchdog.extend()
        permit?.onProgress()
      }
      for await (const frame of readFrames(withProgress(source, onPiece), onHeader)) {
        bytes += frame.packed.length
        const verified = await this.#verify(frame, query.bases)
        if (verified !== undefined && verified.run.count > 0) yield verified
        peer.failures = 0
        peer.failingSinceMs = undefined
        this.#hasReceived = true
        this.#lastProgressMs = clock.monotonicMs()
      }
      this.#adaptToLink(peer, bytes, clock.monotonicMs() - startMs)
      if (bytes > 0) {
        peer.hasReferred = false
        return
      }
      if (query.urgency === URGENCY.high)
        throw new SwarmError('NOT_FOUND', 'the peer sent no chunks')
      await this.#onReferral(peer, signal)
    } catch (error) {
      if (signal.aborted) throw abortError(`layer ${diffId}`, signal)
      log.debug({ peer: peer.nodeId, layer: diffId, err: error }, 'chunk request failed')
      if (timeout !== undefined) await this.#peers.searchLinks(signal)
      this.#onFailure(peer, error, bytes === 0 ? startMs : clock.monotonicMs())
    } finally {
      this.#active.delete(request)
    }
  }

  #buildRequest({ peer, wanted, isForSite }: ChunkOrder): ChunksRequest {
    const { diffId, partial } = this.#task
    // Within a site, bandwidth is cheaper than the CPU time that better compression takes.
    const isWithinSite = this.#uplink !== undefined && !isForSite
    const isHealthy = peer.requestBytes >= REQUEST_BYTES
    return {
      diffId,
      index: this.#components.access.index,
      indexDigest: partial.indexDigest,
      wanted: wanted.bytes,
      sizeBytes: this.#isInOnePiece && isHealthy ? FRAME_BYTES_MAX : peer.requestBytes,
      isThin: peer.isThin && !isWithinSite,
      bases: isWithinSite ? [] : [...partial.bases],
      urgency: isForSite ? URGENCY.high : this.#urgencyFor(peer),
      ...(isForSite && { isForSite }),
    }
  }

  /**
   * Handles an empty response, which means that the peer has already sent the requested chunks,
   * either to other nodes or in another request.
   */
  async #onReferral(peer: Peer, signal: AbortSignal): Promise<void> {
    this.#lastProgressMs = this.#components.clock.monotonicMs()
    await this.#peers.poll(peer, signal)
    const retryDelayMs = peer.hasReferred ? REFERRAL_DELAY_MS : POLL_INTERVAL_MS
    peer.hasReferred = true
    const isIndependent = this.#urgencyFor(peer) === URGENCY.high
    peer.retryAtMs = isIndependent ? 0 : this.#lastProgressMs + retryDelayMs
  }

  /**
   * Decompresses and verifies a frame. Returns undefined if its dictionary cannot be read locally.
   * @throws INVALID_ARGUMENT, UNAVAILABLE
   */
  async #verify(frame: Frame, bases: readonly Digest[]): Promise<VerifiedRun | undefined> {
    const { partial, diffId } = this.#task
    const { dictionary } = frame.header
    if (dictionary === undefined) return verifyRun(partial.index, frame)
    const base = at(bases, dictionary.base - 1)
    try {
      const layer = await this.#components.layers.open(base)
      assertDictionary(layer.index, dictionary)
      const bytes = await layer.read(dictionary.first, dictionary.count)
      return await verifyRun(partial.index, frame, bytes)
    } catch (error) {
      // The local base layer may be damaged, so stop offering base layers as dictionaries.
      partial.forgetBases()
      if (isSwarmError(error, 'INVALID_ARGUMENT')) {
        throw new SwarmError(
          'UNAVAILABLE',
          'the chunks do not match the previous version on this node',
        )
      }
      const fields = { layer: diffId, base, err: error }
      this.#components.log.warn(fields, 'cannot read the previous version of a layer')
      return undefined
    }
  }

  #adaptToLink(peer: Peer, bytes: number, elapsedMs: number): void {
    if (bytes === 0) return
    peer.isThin = bytes / Math.max(elapsedMs, 1) < LOW_BANDWIDTH_RATE
    if (elapsedMs < FAST_REQUEST_MS)
      peer.requestBytes = Math.min(2 * peer.requestBytes, FRAME_BYTES_MAX)
    if (elapsedMs > SLOW_REQUEST_MS)
      peer.requestBytes = Math.max(peer.requestBytes / 2, REQUEST_BYTES_MIN)
  }

  #onFailure(peer: Peer, error: unknown, silentSinceMs: number): void {
    const { clock, log } = this.#components
    const { nodeId } = peer
    this.#failureReasons.push(`${nodeId}: ${errorText(error)}`)
    if (isSwarmError(error, 'INVALID_ARGUMENT')) {
      log.warn({ peer: nodeId, err: error }, 'peer sent invalid chunks')
      this.#peers.ban(nodeId)
      return
    }
    // A busy peer is worth waiting for.
    if (isSwarmError(error, 'RESOURCE_EXHAUSTED')) this.#lastProgressMs = clock.monotonicMs()
    else {
      peer.failures++
      peer.failingSinceMs ??= silentSinceMs
      peer.requestBytes = Math.max(peer.requestBytes / 4, REQUEST_BYTES_MIN)
    }
    const delayMs = backoffMs(peer.failures, { minMs: BACKOFF_MS, maxMs: MAX_BACKOFF_MS })
    peer.retryAtMs = clock.monotonicMs() + delayMs
  }
}

function hasAny(held: ChunkSet | undefined, missing: ChunkSet): boolean {
  return held === undefined || held.bytes.some((byte, n) => (byte & (missing.bytes[n] ?? 0)) !== 0)
}

async function* withProgress(
  source: AsyncIterable<Uint8Array>,
  onPiece: () => void,
): AsyncGenerator<Uint8Array, void> {
  for await (const piece of source) {
    onPiece()
    yield piece
  }
}
