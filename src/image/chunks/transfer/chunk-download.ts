/** The chunks of one layer, from all nodes that have some (`layer-exchange.ts` finds them). */
import { at } from '../../../base/assert.ts'
import { backoffMs } from '../../../base/backoff.ts'
import { delay } from '../../../base/clock.ts'
import type { Clock } from '../../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/log.ts'
import type { Random } from '../../../base/random.ts'
import type { Digest } from '../../oci/digest.ts'
import { linkCost } from '../../peers/links.ts'
import type { ImagePeers } from '../../ports.ts'
import type { ImageAccess } from '../../swarm-ports.ts'
import { abortError } from '../../single-flight.ts'
import { RESUME_TIMEOUT_MS, StallWatch } from '../../stall-watch.ts'
import type { ArrivingLayer } from './partial-layer.ts'
import type { LocalLayers } from '../local-chunks.ts'
import { bytesOf } from '../chunk-file.ts'
import { CHUNK_METHODS, URGENCY, decodeChunkBody } from './chunk-protocol.ts'
import type { ChunksQuestion, LayerAnswer } from './chunk-protocol.ts'
import { ChunkSet } from '../chunk-set.ts'
import { matchesIndex } from '../chunked-stream.ts'
import { ExpectedFrames, assertDictionary } from './expected-frames.ts'
import { FRAME_BYTES_MAX, pack, readFrames, unpack } from './frame.ts'
import type { ChunkRun, Frame, FrameHeader } from './frame.ts'
import type { LayerIndex } from '../layer-index.ts'

/** Requests of one layer that are on their way at once. */
const LANES = 2
/** Most chunks that belong to one lane before the next one's begin: about a frame. */
const STRIPE_CHUNKS = 256
/** Content of one request, in bytes: at first and at least. */
const REQUEST_BYTES = 256 << 10
const REQUEST_BYTES_MIN = 64 << 10
/** A request that takes less is followed by a larger one, one that takes more by a smaller one. */
const SHORT_MS = 4_000
const LONG_MS = 16_000
/** Bytes a millisecond below which a line is thin, and compressing more pays. */
const THIN_RATE = 20_000
/** Pauses of a node that failed or is busy: the first, doubled with each further one. */
const PAUSE_MS = 100
const PAUSE_MS_MAX = 5_000
/** Time between two questions to a node what it has: at first, doubled when nothing is new. */
const NEWS_MS = 100
const NEWS_MS_MAX = 2_000
/** Nodes that are asked that at once. */
const NEWS_AT_ONCE = 6
/** Time after which a node that referred to others is asked again. */
const REFERRAL_MS = 2_000
/** Time for such a question. */
const QUESTION_MS = 3_000
/** Of nodes that are equally good any is asked. */
const RANKS = 1_000
/** Failures that an error message tells, the last ones. */
const REASONS_MAX = 4

/** A node that has some of the layer. */
interface Peer {
  readonly nodeId: string
  /** Undefined: all. */
  held: ChunkSet | undefined
  askedMs: number
  newsMs: number
  requestBytes: number
  isThin: boolean
  failures: number
  restsUntilMs: number
  /** It has sent nothing, since others have got what it could send. */
  hasReferred: boolean
}

/** What fetching needs of its surroundings. */
export interface ExchangeComponents {
  readonly clock: Clock
  readonly log: Logger
  readonly random: Random
  readonly peers: ImagePeers
  readonly access: Pick<ImageAccess, 'index'>
}

/** What a download works with. */
type DownloadParts = ExchangeComponents & { readonly layers: LocalLayers }

/** What is downloaded, and from whom. */
export interface DownloadTask {
  readonly diffId: Digest
  readonly arriving: ArrivingLayer
  readonly answers: ReadonlyMap<string, NonNullable<LayerAnswer>>
  /** Who sent wrong content is added. */
  readonly liars: Set<string>
}

interface ActiveRequest {
  readonly nodeId: string
  /** As far as they are known. */
  readonly runs: ChunkRun[]
}

/** Chunks that match the index. */
interface VerifiedRun {
  readonly run: ChunkRun
  readonly bytes: Uint8Array
  /** The frame as it came, if it can be read alone: complete, and packed without a dictionary. */
  readonly packed: Uint8Array | undefined
}

/** Fills an {@link ArrivingLayer}. */
export class ChunkDownload {
  readonly #parts: DownloadParts
  readonly #task: DownloadTask
  readonly #peers = new Map<string, Peer>()
  readonly #reasons: string[] = []
  /** Requests that are on their way, and the runs that come with them. */
  readonly #active = new Set<ActiveRequest>()
  /** When a chunk came, here or to a node that can pass it on. */
  #newsMs: number
  /** Some chunk has come: who sent it is waited for when the link to it breaks. */
  #hasBegun = false

  constructor(parts: DownloadParts, task: DownloadTask) {
    this.#parts = parts
    this.#task = task
    this.#newsMs = parts.clock.monotonicMs()
    for (const [nodeId, answer] of task.answers) this.#learn(nodeId, answer)
  }

  /** Resolves when all is here. @throws UNAVAILABLE, ABORTED, or this node's storage error */
  async run(signal: AbortSignal): Promise<void> {
    const { diffId, arriving } = this.#task
    const stop = new AbortController()
    const both = AbortSignal.any([signal, stop.signal])
    const requests = new Map<number, Promise<void>>()
    try {
      while (!arriving.isComplete) {
        this.#begin(requests, both)
        if (requests.size > 0) await Promise.race(requests.values())
        else if (this.#hasHope()) await delay(this.#parts.clock, PAUSE_MS, both)
        else break
        await this.#askForNews(both)
      }
    } catch (error) {
      if (signal.aborted) throw abortError(`layer ${diffId}`, signal)
      throw error
    } finally {
      // All is here, or it is given up: what others still send is not waited for.
      stop.abort()
      await Promise.allSettled(requests.values())
    }
    if (arriving.isComplete) return
    const why = this.#reasons.slice(-REASONS_MAX).join('; ') || 'no node that has it answers'
    throw new SwarmError('UNAVAILABLE', `layer ${diffId}: no node could send it: ${why}`)
  }

  /** Begins as many requests as what is missing is worth. */
  #begin(requests: Map<number, Promise<void>>, signal: AbortSignal): void {
    for (let lane = 0; lane < LANES; lane++) {
      if (requests.has(lane)) continue
      const { wanted, sizeBytes } = this.#wantedIn(lane)
      const isWorth = requests.size === 0 || sizeBytes > requests.size * REQUEST_BYTES
      const peer = wanted.size > 0 && isWorth ? this.#choose(wanted) : undefined
      if (peer === undefined) return
      const request = this.#take(peer, wanted, signal).finally(() => requests.delete(lane))
      requests.set(lane, request)
    }
  }

  #hasHope(): boolean {
    const { clock, peers } = this.#parts
    if (this.#peers.size === 0) return false
    const isReachable = peers.peers().some((nodeId) => this.#peers.has(nodeId))
    return (isReachable || this.#hasBegun) && clock.monotonicMs() - this.#newsMs < RESUME_TIMEOUT_MS
  }

  /** Chunks of a lane's stripes that nobody sends yet; when there are none, all such chunks. */
  #wantedIn(lane: number): { readonly wanted: ChunkSet; readonly sizeBytes: number } {
    const { index, held } = this.#task.arriving
    const own = new ChunkSet(index.sizes.length)
    const all = new ChunkSet(index.sizes.length)
    const coming = new ChunkSet(index.sizes.length)
    for (const { first, count } of [...this.#active].flatMap(({ runs }) => runs)) {
      for (let chunk = first; chunk < first + count; chunk++) coming.add(chunk)
    }
    const stripe = Math.min(STRIPE_CHUNKS, Math.ceil(index.sizes.length / LANES))
    let sizeBytes = 0
    for (const [chunk, size] of index.sizes.entries()) {
      if (held.has(chunk) || coming.has(chunk)) continue
      all.add(chunk)
      sizeBytes += size
      if (Math.floor(chunk / stripe) % LANES === lane) own.add(chunk)
    }
    return { wanted: own.size > 0 ? own : all, sizeBytes }
  }

  /** Who is asked next: over the cheapest link, and of equal ones who has only a part. */
  #choose(wanted: ChunkSet): Peer | undefined {
    const { peers, random } = this.#parts
    const reachable = new Set(peers.peers())
    const rank = (peer: Peer): number =>
      2 * this.#costOf(peer) + (peer.held === undefined ? 1 : 0) + random.integer(RANKS) / RANKS
    return [...this.#peers.values()]
      .filter((peer) => reachable.has(peer.nodeId) && this.#isReady(peer))
      .filter(({ held }) => hasAny(held, wanted))
      .map((peer) => ({ peer, rank: rank(peer) }))
      .toSorted((a, b) => a.rank - b.rank)[0]?.peer
  }

  #costOf({ nodeId }: Peer): number {
    return linkCost(this.#parts.peers.linkOf?.(nodeId))
  }

  /** Who has sent all that is wanted here is not asked again before that has come. */
  #isReady({ nodeId, restsUntilMs, hasReferred }: Peer): boolean {
    if (restsUntilMs > this.#parts.clock.monotonicMs()) return false
    return !hasReferred || [...this.#active].every((request) => request.nodeId !== nodeId)
  }

  /** Who else could send what `peer` has sent before. */
  #urgencyFor(peer: Peer): number {
    if (!peer.hasReferred) return URGENCY.none
    const reachable = new Set(this.#parts.peers.peers())
    const cost = this.#costOf(peer)
    const hasOthers = [...this.#peers.values()].some(
      (other) => other !== peer && reachable.has(other.nodeId) && this.#costOf(other) <= cost,
    )
    return hasOthers ? URGENCY.some : URGENCY.high
  }

  /** Asks for chunks and stores what comes. @throws ABORTED, or this node's storage error */
  async #take(peer: Peer, wanted: ChunkSet, signal: AbortSignal): Promise<void> {
    for await (const { run, bytes, packed } of this.#receive(peer, wanted, signal)) {
      await this.#task.arriving.add(run, packed ?? (await pack(bytes, 'little')))
    }
  }

  /**
   * Makes one request. A failure in here counts against the peer and ends the request quietly.
   * @yields the chunks that were verified
   * @throws ABORTED
   */
  async *#receive(peer: Peer, wanted: ChunkSet, signal: AbortSignal): AsyncGenerator<VerifiedRun> {
    const { clock, peers, access, log } = this.#parts
    const { diffId, arriving } = this.#task
    const question: ChunksQuestion = {
      diffId,
      index: access.index,
      indexDigest: arriving.indexDigest,
      wanted: wanted.bytes,
      sizeBytes: peer.requestBytes,
      isThin: peer.isThin,
      bases: [...arriving.bases],
      urgency: this.#urgencyFor(peer),
    }
    const startMs = clock.monotonicMs()
    let bytes = 0
    const request: ActiveRequest = { nodeId: peer.nodeId, runs: [] }
    this.#active.add(request)
    using watch = new StallWatch(clock, signal)
    try {
      const options = { signal: watch.signal }
      const source = peers.download(peer.nodeId, CHUNK_METHODS.chunks, question, options)
      const expected = new ExpectedFrames(arriving.index, question)
      const onHeader = (header: FrameHeader): void => {
        expected.accept(header)
        request.runs.push(header)
      }
      for await (const frame of readFrames(progressing(source, watch), onHeader)) {
        bytes += frame.packed.length
        const verified = await this.#verify(frame, question.bases)
        if (verified !== undefined && verified.run.count > 0) yield verified
        peer.failures = 0
        this.#hasBegun = true
        this.#newsMs = clock.monotonicMs()
      }
      this.#adapt(peer, bytes, clock.monotonicMs() - startMs)
      if (bytes > 0) {
        peer.hasReferred = false
        return
      }
      if (question.urgency === URGENCY.high) throw new SwarmError('NOT_FOUND', 'chunks: none came')
      await this.#onReferral(peer, signal)
    } catch (error) {
      if (signal.aborted) throw abortError(`layer ${diffId}`, signal)
      log.debug({ peer: peer.nodeId, layer: diffId, err: errorText(error) }, 'no chunks')
      this.#onFailure(peer, error)
    } finally {
      this.#active.delete(request)
    }
  }

  /** It has sent all there is, to others or here in another lane. */
  async #onReferral(peer: Peer, signal: AbortSignal): Promise<void> {
    this.#newsMs = this.#parts.clock.monotonicMs()
    await this.#ask(peer, signal)
    const restMs = peer.hasReferred ? REFERRAL_MS : NEWS_MS
    peer.hasReferred = true
    const isAlone = this.#urgencyFor(peer) === URGENCY.high
    peer.restsUntilMs = isAlone ? 0 : this.#newsMs + restMs
  }

  /** Undefined when its dictionary cannot be read here. @throws INVALID_ARGUMENT, UNAVAILABLE */
  async #verify(frame: Frame, bases: readonly Digest[]): Promise<VerifiedRun | undefined> {
    const { arriving, diffId } = this.#task
    const { dictionary } = frame.header
    if (dictionary === undefined) return verifiedRun(arriving.index, frame)
    const base = at(bases, dictionary.base - 1)
    try {
      const layer = await this.#parts.layers.open(base)
      assertDictionary(layer.index, dictionary)
      const bytes = await layer.read(dictionary.first, dictionary.count)
      return await verifiedRun(arriving.index, frame, bytes)
    } catch (error) {
      // The fault may be this node's, so further requests go without a dictionary.
      arriving.forgetBases()
      if (isSwarmError(error, 'INVALID_ARGUMENT')) {
        throw new SwarmError('UNAVAILABLE', 'chunks: do not fit the former version that is here')
      }
      const fields = { layer: diffId, base, err: errorText(error) }
      this.#parts.log.warn(fields, 'cannot read the former version of a layer')
      return undefined
    }
  }

  #adapt(peer: Peer, bytes: number, tookMs: number): void {
    if (bytes === 0) return
    peer.isThin = bytes / Math.max(tookMs, 1) < THIN_RATE
    if (tookMs < SHORT_MS) peer.requestBytes = Math.min(2 * peer.requestBytes, FRAME_BYTES_MAX)
    if (tookMs > LONG_MS) peer.requestBytes = Math.max(peer.requestBytes / 2, REQUEST_BYTES_MIN)
  }

  #onFailure(peer: Peer, error: unknown): void {
    const { clock, log } = this.#parts
    const { nodeId } = peer
    this.#reasons.push(`${nodeId}: ${errorText(error)}`)
    if (isSwarmError(error, 'INVALID_ARGUMENT')) {
      log.warn({ peer: nodeId, err: errorText(error) }, 'peer sent wrong chunks')
      this.#task.liars.add(nodeId)
      this.#peers.delete(nodeId)
      return
    }
    const isBusy = isSwarmError(error, 'RESOURCE_EXHAUSTED')
    if (!isBusy) {
      peer.failures++
      peer.requestBytes = Math.max(peer.requestBytes / 4, REQUEST_BYTES_MIN)
    }
    const pauseMs = backoffMs(peer.failures, { minMs: PAUSE_MS, maxMs: PAUSE_MS_MAX })
    peer.restsUntilMs = clock.monotonicMs() + pauseMs
  }

  /** Asks some nodes that have a part what they have now. */
  async #askForNews(signal: AbortSignal): Promise<void> {
    const { clock, random, peers } = this.#parts
    const reachable = new Set(peers.peers())
    const due = [...this.#peers.values()].filter(
      ({ nodeId, held, askedMs, newsMs }) =>
        held !== undefined && reachable.has(nodeId) && clock.monotonicMs() - askedMs >= newsMs,
    )
    while (due.length > NEWS_AT_ONCE) due.splice(random.integer(due.length), 1)
    await Promise.all(due.map((peer) => this.#ask(peer, signal)))
  }

  async #ask(peer: Peer, signal: AbortSignal): Promise<void> {
    const { clock, peers, access, log } = this.#parts
    const { diffId, arriving } = this.#task
    peer.askedMs = clock.monotonicMs()
    using watch = new StallWatch(clock, signal, { timeoutMs: QUESTION_MS })
    try {
      const question = { diffId, index: access.index }
      const options = { signal: watch.signal }
      const answer = await peers.request(peer.nodeId, CHUNK_METHODS.layer, question, options)
      const found = decodeChunkBody('layerAnswer', answer)
      if (found?.indexDigest === arriving.indexDigest) this.#learn(peer.nodeId, found)
      else peer.held = new ChunkSet(0)
    } catch (error) {
      if (signal.aborted) throw abortError(`layer ${diffId}`, signal)
      log.debug({ peer: peer.nodeId, err: errorText(error) }, 'no answer about a layer')
    }
  }

  #learn(nodeId: string, { held, others }: NonNullable<LayerAnswer>): void {
    const { index } = this.#task.arriving
    const peer = this.#peers.get(nodeId) ?? this.#meet(nodeId)
    const before = peer.held?.size ?? index.sizes.length
    peer.held = held && new ChunkSet(index.sizes.length, held)
    peer.askedMs = this.#parts.clock.monotonicMs()
    const isNews = (peer.held?.size ?? index.sizes.length) > before
    if (isNews) this.#newsMs = peer.askedMs
    peer.newsMs = isNews ? NEWS_MS : backoffMs(1, { minMs: peer.newsMs, maxMs: NEWS_MS_MAX })
    for (const other of others) if (!this.#peers.has(other)) this.#meet(other)
  }

  /** A node of which it is not known yet what it has. */
  #meet(nodeId: string): Peer {
    const peer: Peer = {
      nodeId,
      held: new ChunkSet(0),
      askedMs: -Infinity,
      newsMs: NEWS_MS,
      requestBytes: REQUEST_BYTES,
      isThin: true,
      failures: 0,
      restsUntilMs: 0,
      hasReferred: false,
    }
    if (!this.#task.liars.has(nodeId)) this.#peers.set(nodeId, peer)
    return peer
  }
}

/** The complete chunks of a frame. @throws INVALID_ARGUMENT when they do not match the index */
async function verifiedRun(
  index: LayerIndex,
  frame: Frame,
  dictionary?: Uint8Array,
): Promise<VerifiedRun> {
  const { header } = frame
  const content = await unpack(frame, bytesOf(index, header), dictionary)
  const run = { first: header.first, count: wholeChunks(index, header, content.length) }
  const bytes = content.subarray(0, bytesOf(index, run))
  if (!matchesIndex(index, run, bytes)) {
    throw new SwarmError('INVALID_ARGUMENT', 'chunks: have other content')
  }
  const isAlone = dictionary === undefined && run.count === header.count
  return { run, bytes, packed: isAlone ? frame.packed : undefined }
}

/** How many chunks of a run are in its first `bytes`. */
function wholeChunks({ sizes }: LayerIndex, { first, count }: ChunkRun, bytes: number): number {
  let whole = 0
  for (let left = bytes; whole < count; whole++) {
    left -= sizes[first + whole] ?? 0
    if (left < 0) break
  }
  return whole
}

function hasAny(held: ChunkSet | undefined, wanted: ChunkSet): boolean {
  return held === undefined || held.bytes.some((byte, n) => (byte & (wanted.bytes[n] ?? 0)) !== 0)
}

async function* progressing(
  source: AsyncIterable<Uint8Array>,
  watch: StallWatch,
): AsyncGenerator<Uint8Array, void> {
  for await (const piece of source) {
    watch.progress()
    yield piece
  }
}
