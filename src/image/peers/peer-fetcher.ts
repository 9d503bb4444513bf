/**
 * Brings content from other nodes: layers in chunks (`chunks/transfer/layer-exchange.ts`), and
 * blobs as they are, which is how documents travel, and layers of nodes that have no chunks of
 * them.
 *
 * - Peers are tried in random order, which spreads the load over all nodes that have an image.
 * - A blob resumes from another peer at the offset where a failed one stopped. When the result of
 *   two peers is corrupt, either may be at fault, so each is then tried alone from the start.
 * - While a round through all peers brings something, another follows: one peer behind a bad link
 *   is enough in the end. When the link breaks in the middle, it has some time to come back.
 * - A peer that sends too much, stalls, or sends other bytes than the digest says is left out for
 *   the rest of this blob. What is committed always has its digest and size.
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import type { ContentStore, StagedBlob } from '../storage/content-store.ts'
import type { LayerExchange } from '../chunks/transfer/layer-exchange.ts'
import { sha256 } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import type { ImageSource, DocumentRequest } from '../image-fetch.ts'
import { MAX_ANSWER_BYTES, METHODS, decodeBody } from './peer-protocol.ts'
import type { ResolveAnswer } from './peer-protocol.ts'
import type { ImagePeers } from '../ports.ts'
import type { ImageAccess } from '../swarm-ports.ts'
import { abortError } from '../single-flight.ts'
import { RESUME_TIMEOUT_MS, StallWatch } from '../stall-watch.ts'

/** What fetching needs of its surroundings. */
interface FetcherComponents {
  readonly clock: Clock
  readonly log: Logger
  readonly random: Random
  readonly peers: ImagePeers
  readonly access: Pick<ImageAccess, 'index' | 'needsBlobs'>
}

/** One answer of a peer. */
export type PeerAnswer = NonNullable<ResolveAnswer> & { readonly from: string }

/** Time for one small question. */
const REQUEST_TIMEOUT_MS = 3000
/** Time for one small question to which this node has an answer of its own. */
const SECOND_OPINION_MS = 500
/** Pause before the next round through all peers. */
const ROUND_PAUSE_MS = 500
/** Peers that are asked when this node has an answer of its own. */
const MAX_SECOND_OPINIONS = 64
/** Peers that are asked the same question at once. */
const PEERS_AT_ONCE = 16

/** Failures that an error message tells, the last ones. */
const MAX_REASONS = 4

/** How a download from one peer ended. */
type Ending = 'complete' | 'broken' | 'lied'

interface Wanted {
  readonly digest: Digest
  readonly sizeBytes: number
  /** Peers that are left out. */
  readonly bannedPeers: Set<string>
  /** What went wrong with whom, for the message. */
  readonly failures: string[]
}

interface Attempt extends Wanted {
  blob: StagedBlob
  /** Peers whose bytes are in `blob`. */
  readonly contributors: Set<string>
}

/** The client side of the exchange. */
export class PeerFetcher implements ImageSource {
  readonly #components: FetcherComponents
  readonly #store: ContentStore
  readonly #exchange: LayerExchange

  constructor(
    components: FetcherComponents,
    target: { readonly content: ContentStore; readonly exchange: LayerExchange },
  ) {
    this.#components = components
    this.#store = target.content
    this.#exchange = target.exchange
  }

  /** Does not fetch while other nodes may still request the layer's blob from this one. */
  async fetchLayer(diffId: Digest, signal: AbortSignal): Promise<boolean> {
    if (this.#components.access.needsBlobs) return false
    return await this.#exchange.fetch(diffId, signal)
  }

  /**
   * Asks peers what `reference` means. A given name beats a learned one, then the later generation.
   * @param isSecondOpinion whether there is an answer at hand: then few are asked, for a short time
   * @returns undefined when every peer said that it has nothing
   * @throws UNAVAILABLE when no peer had it and some did not answer
   */
  async resolve(
    reference: string,
    signal: AbortSignal,
    isSecondOpinion = false,
  ): Promise<PeerAnswer | undefined> {
    let best: PeerAnswer | undefined
    let asked = 0
    const timeoutMs = isSecondOpinion ? SECOND_OPINION_MS : REQUEST_TIMEOUT_MS
    const ask = async (peer: string, askSignal: AbortSignal): Promise<boolean> => {
      asked++
      const options = { signal: askSignal, timeoutMs }
      const answer = await this.#request(peer, METHODS.resolve, { reference }, options)
      const found = decodeBody('resolveAnswer', answer)
      if (found === null) return false
      const told = { ...found, from: peer }
      if (best === undefined || isBetter(told, best)) best = told
      return false
    }
    const isEnough = (): boolean =>
      best?.isLearned === false || (isSecondOpinion && asked >= MAX_SECOND_OPINIONS)
    const failures = await this.#askAll(signal, ask, isEnough)
    if (best === undefined && failures.length > 0) {
      throw unreachable(`image "${reference}"`, failures)
    }
    return best
  }

  async fetchDocument(
    { digest, size = 0 }: DocumentRequest,
    { subject, signal }: { readonly subject: string; readonly signal: AbortSignal },
  ): Promise<boolean> {
    if (this.#store.has(digest)) return true
    if (size > MAX_ANSWER_BYTES) {
      await this.fetchBlob(digest, size, signal)
      return true
    }
    let bytes: Uint8Array | undefined
    const ask = async (peer: string, askSignal: AbortSignal): Promise<boolean> => {
      const options = { signal: askSignal, timeoutMs: REQUEST_TIMEOUT_MS }
      const question = { digest, index: this.#components.access.index }
      const answer = await this.#request(peer, METHODS.manifest, question, options)
      const found = decodeBody('manifestAnswer', answer)
      if (found === null) return false
      if (sha256(found.bytes) !== digest) throw corrupted(digest, peer)
      bytes = found.bytes
      return true
    }
    const failures = await this.#askAll(signal, ask, () => bytes !== undefined)
    if (bytes === undefined) {
      if (failures.length > 0) throw unreachable(subject, failures)
      return false
    }
    await this.#store.add(bytes)
    return true
  }

  /** Whether a node that answers pulls this image from a registry, or goes first. */
  async isPulledElsewhere(
    question: { readonly digest: Digest; readonly ticket: number },
    signal: AbortSignal,
  ): Promise<boolean> {
    let isPulled = false
    const ask = async (peer: string, askSignal: AbortSignal): Promise<boolean> => {
      const options = { signal: askSignal, timeoutMs: REQUEST_TIMEOUT_MS }
      const answer = await this.#request(peer, METHODS.pulling, question, options)
      isPulled ||= decodeBody('pullingAnswer', answer)
      return isPulled
    }
    await this.#askAll(signal, ask, () => isPulled)
    return isPulled
  }

  async fetchBlob(digest: Digest, sizeBytes: number, signal: AbortSignal): Promise<void> {
    if (this.#store.has(digest)) return
    await this.#store.assertRoomFor(sizeBytes)
    const bannedPeers = new Set<string>()
    const failures: string[] = []
    const together = await this.#download({ digest, sizeBytes, bannedPeers, failures }, signal)
    if (together.isDone) return
    // Several contributed and the sum is wrong: each alone, from the start.
    if (together.isMixed) {
      for (const peer of this.#shuffledPeers(bannedPeers)) {
        const only = new Set(this.#components.peers.peers().filter((other) => other !== peer))
        const alone = await this.#download(
          { digest, sizeBytes, bannedPeers: only, failures },
          signal,
        )
        if (alone.isDone) return
      }
    }
    const last = failures.slice(-MAX_REASONS)
    const reasons = last.length === 0 ? 'no peer can be reached' : last.join('; ')
    throw new SwarmError('UNAVAILABLE', `blob ${digest}: no node could send it: ${reasons}`)
  }

  async #download(
    wanted: Wanted,
    signal: AbortSignal,
  ): Promise<{ readonly isDone: boolean; readonly isMixed: boolean }> {
    const { clock } = this.#components
    const attempt: Attempt = { ...wanted, blob: await this.#store.stage(), contributors: new Set() }
    let newsMs = clock.monotonicMs()
    try {
      for (;;) {
        const before = attempt.blob.sizeBytes
        const result = await this.#round(attempt, signal)
        if (result !== 'incomplete') {
          return { isDone: result === 'done', isMixed: result === 'mixed' }
        }
        if (attempt.blob.sizeBytes > before) newsMs = clock.monotonicMs()
        else if (before === 0 || this.#shuffledPeers(attempt.bannedPeers).length > 0) break
        else if (clock.monotonicMs() - newsMs > RESUME_TIMEOUT_MS) break
        await delay(clock, ROUND_PAUSE_MS, signal)
      }
      return { isDone: false, isMixed: false }
    } finally {
      await attempt.blob.discard()
    }
  }

  /** Goes through all peers once. */
  async #round(attempt: Attempt, signal: AbortSignal): Promise<'done' | 'mixed' | 'incomplete'> {
    for (const peer of this.#shuffledPeers(attempt.bannedPeers)) {
      const before = attempt.blob.sizeBytes
      const ending = await this.#downloadFrom(peer, attempt, signal)
      if (attempt.blob.sizeBytes > before) attempt.contributors.add(peer)
      if (ending === 'complete' && attempt.blob.digest === attempt.digest) {
        await this.#store.commit(attempt.blob)
        return 'done'
      }
      if (ending === 'broken') continue
      if (attempt.contributors.size > 1) return 'mixed'
      attempt.bannedPeers.add(peer)
      attempt.failures.push(`${peer}: corrupted`)
      this.#components.log.warn({ peer, blob: attempt.digest }, 'peer sent a corrupted blob')
      await attempt.blob.discard()
      attempt.blob = await this.#store.stage()
      attempt.contributors.clear()
    }
    return 'incomplete'
  }

  /** Appends what `peer` sends from the blob's end on. */
  async #downloadFrom(peer: string, wanted: Attempt, signal: AbortSignal): Promise<Ending> {
    const { digest, blob, sizeBytes, failures } = wanted
    using watch = new StallWatch(this.#components.clock, signal)
    let isWriting = false
    try {
      const { index } = this.#components.access
      const question = { digest, offset: blob.sizeBytes, index }
      const options = { signal: watch.signal }
      const chunks = this.#components.peers.download(peer, METHODS.blob, question, options)
      for await (const chunk of chunks) {
        watch.progress()
        if (blob.sizeBytes + chunk.length > sizeBytes) return 'lied'
        isWriting = true
        await blob.append(chunk)
        isWriting = false
      }
    } catch (error) {
      if (signal.aborted) throw abortError(`blob ${digest}`, signal)
      // This node's disk failed. The blob already counts the lost bytes, so it must not be resumed.
      if (isWriting) throw error
      failures.push(`${peer}: ${errorText(error)}`)
      this.#components.log.debug({ peer, blob: digest, err: error }, 'blob download failed')
      return 'broken'
    }
    if (blob.sizeBytes === sizeBytes) return 'complete'
    failures.push(`${peer}: sent an incomplete blob`)
    return 'broken'
  }

  /**
   * Asks all peers, some at once. `ask` returns true when the others of its batch need not be
   * waited for; after each batch `isEnough` decides. Returns why peers gave no answer.
   */
  async #askAll(
    signal: AbortSignal,
    ask: (peer: string, signal: AbortSignal) => Promise<boolean>,
    isEnough: () => boolean,
  ): Promise<readonly unknown[]> {
    const peers = this.#shuffledPeers(new Set())
    const failures: unknown[] = []
    for (let start = 0; start < peers.length; start += PEERS_AT_ONCE) {
      const batch = peers.slice(start, start + PEERS_AT_ONCE)
      await firstSettling(batch, signal, async (peer, askSignal) => {
        try {
          return await ask(peer, askSignal)
        } catch (error) {
          if (!askSignal.aborted) failures.push(error)
          this.#components.log.debug({ peer, err: error }, 'image question failed')
          return false
        }
      })
      if (signal.aborted) throw abortError('image', signal)
      if (isEnough()) break
    }
    return failures
  }

  async #request(
    peer: string,
    method: string,
    body: object,
    options: { readonly signal: AbortSignal; readonly timeoutMs: number },
  ): Promise<unknown> {
    using watch = new StallWatch(this.#components.clock, options.signal, options)
    return await this.#components.peers.request(peer, method, body, { signal: watch.signal })
  }

  /** Fisher and Yates. */
  #shuffledPeers(without: ReadonlySet<string>): string[] {
    const peers = this.#components.peers.peers().filter((peer) => !without.has(peer))
    for (let last = peers.length - 1; last > 0; last--) {
      const other = this.#components.random.integer(last + 1)
      const [a, b] = [peers[last], peers[other]]
      if (a !== undefined && b !== undefined) peers.splice(last, 1, b)
      if (a !== undefined && b !== undefined) peers.splice(other, 1, a)
    }
    return peers
  }
}

/** Runs `ask` for all; true as soon as one is true, false when all are false. */
async function firstSettling(
  peers: readonly string[],
  signal: AbortSignal,
  ask: (peer: string, signal: AbortSignal) => Promise<boolean>,
): Promise<boolean> {
  const controller = new AbortController()
  const onAbort = (): void => controller.abort(signal.reason)
  signal.addEventListener('abort', onAbort, { once: true })
  if (signal.aborted) onAbort()
  try {
    return await new Promise<boolean>((resolve, reject) => {
      const all = peers.map(async (peer) => {
        if (await ask(peer, controller.signal)) resolve(true)
      })
      Promise.all(all).then(() => resolve(false), reject)
    })
  } finally {
    controller.abort()
    signal.removeEventListener('abort', onAbort)
  }
}

function isBetter(a: PeerAnswer, b: PeerAnswer): boolean {
  if (a.isLearned !== b.isLearned) return !a.isLearned
  return a.generation > b.generation
}

function unreachable(subject: string, failures: readonly unknown[]): SwarmError {
  const refusal = failures.find((error) => isSwarmError(error, 'PERMISSION_DENIED'))
  const why =
    refusal === undefined
      ? `not found, and ${failures.length} nodes did not answer`
      : `refused by another node: ${errorText(refusal)}`
  return new SwarmError('UNAVAILABLE', `${subject}: ${why}`)
}

function corrupted(digest: Digest, peer: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `manifest ${digest}: peer ${peer} sent the wrong content`)
}
