/**
 * Fetches content from other nodes. Layers are fetched in chunks
 * (`chunks/transfer/layer-exchange.ts`). Documents, and layers that a peer cannot serve as chunks,
 * are fetched as whole blobs.
 *
 * - Peers are tried in random order, which spreads the load over all nodes that have an image.
 *   Linked peers come first, and then the ones that a hub has located (`holder-search.ts`).
 * - At a site, the nodes fetch a blob in turn, and each asks the nodes at the site first.
 * - A failed download resumes from another peer at the same offset. If a blob assembled from two
 *   peers is corrupt, either may be at fault, so each is then tried on its own from the start.
 * - The fetcher keeps cycling through the peers as long as it makes progress, so even a single peer
 *   behind a bad link is enough. A link that breaks mid-download is given some time to recover.
 * - A peer that stalls, or sends too much data or data that does not match the digest, is skipped
 *   for the rest of the blob. Only blobs with the expected digest and size are committed.
 */
import { delay } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { StagedBlob } from '../storage/staged-blob.ts'
import type { LayerExchange } from '../chunks/transfer/layer-exchange.ts'
import { sha256, type Digest } from '../oci/digest.ts'
import type { LayerTransfer, MissingLayer } from '../fetch-progress.ts'
import type { ImageSource, DocumentRequest } from '../image-fetch.ts'
import { MAX_CONCURRENT_DIALS, linkedPeers, locateHolders } from './holder-search.ts'
import type { SearchTarget } from './holder-search.ts'
import { PeerDeniedError } from './peer-denied-error.ts'
import { MAX_RESPONSE_BYTES, METHODS, takesPrecedence } from './peer-protocol.ts'
import type { PeerResolution } from './peer-protocol.ts'
import type { ImagePeers } from '../interfaces.ts'
import type { ImageAccess } from '../swarm-interfaces.ts'
import { abortError } from '../single-flight.ts'
import { bestSourcesFirst, siteNodesToSearch } from '../sites/source-ranks.ts'
import type { UplinkPermit } from '../sites/uplink-permit.ts'
import { BUSY_PEER_TIMEOUT_MS, RESUME_TIMEOUT_MS, stallWatchdog } from '../stall-watchdog.ts'
import type { BaseComponents } from '../../base/components.ts'
import type { MeshMethod, Sent } from '../../base/mesh-method.ts'

export interface FetcherComponents extends BaseComponents {
  readonly peers: ImagePeers
  readonly access: ImageAccess
  /** Receives the unchecked signatures that a peer has for a fetched document. */
  readonly onSignatures: (digest: Digest, values: readonly unknown[]) => Promise<void>
}

const REQUEST_TIMEOUT_MS = 3000
/** Timeout for a peer that may have to wait for another node (`registry/pull-arbiter.ts`). */
const ARBITER_TIMEOUT_MS = 8_000
/** The shorter timeout used when this node can resolve the reference itself. */
const FALLBACK_TIMEOUT_MS = 500
/** The timeout for a hub's search in the same case. */
const FALLBACK_SEARCH_TIMEOUT_MS = 1_500
/** Pause before the next round through all peers. */
const ROUND_PAUSE_MS = 500
/** Maximum number of peers queried when this node can resolve the reference itself. */
const MAX_FALLBACK_QUERIES = 64
const MAX_CONCURRENT_PEERS = 16

/** Maximum number of recent failures included in an error message. */
const MAX_REASONS = 4

/** How a download from one peer ended. */
type DownloadOutcome = 'complete' | 'broken' | 'oversized'

/** A query for many peers. */
interface PeerQuery {
  /** Queries one peer, and returns true to end the current batch early. */
  readonly query: (peer: string, signal: AbortSignal) => Promise<boolean>
  /** Decides after each batch whether to stop. */
  readonly isEnough: () => boolean
  readonly signal: AbortSignal
}

interface BlobRequest {
  readonly digest: Digest
  readonly sizeBytes: number
  /** Peers to skip. */
  readonly bannedPeers: Set<string>
  /** If set, no other peer is tried. */
  readonly onlyPeer?: string
  /** Per-peer failures, for the error message. */
  readonly failures: string[]
  readonly permit: UplinkPermit | undefined
}

interface Attempt extends BlobRequest {
  blob: StagedBlob
  /** Peers whose bytes are in `blob`. */
  readonly contributors: Set<string>
  /** The peer that was asked last. */
  peer?: string
}

/** The client side of the peer protocol. */
export class PeerFetcher implements ImageSource {
  readonly #components: FetcherComponents
  readonly #store: ContentStore
  readonly #exchange: LayerExchange
  /** The blob downloads in progress. */
  readonly #attempts = new Set<Attempt>()

  constructor(
    components: FetcherComponents,
    target: { readonly content: ContentStore; readonly exchange: LayerExchange },
  ) {
    this.#components = components
    this.#store = target.content
    this.#exchange = target.exchange
  }

  /**
   * Fetches a layer in chunks. Returns false without fetching if some nodes may not support chunked
   * transfers, because this node then needs the whole blob in order to serve them.
   */
  async fetchLayer(diffId: Digest, signal: AbortSignal): Promise<boolean> {
    if (this.#components.access.needsBlobs) return false
    return await this.#exchange.fetch(diffId, signal)
  }

  /** Claims the site's uplink for `digest`. Returns undefined if this node has no site. */
  joinPermit(digest: Digest): UplinkPermit | undefined {
    return this.#exchange.permits.join(digest)
  }

  /** Measures the download of a layer. Returns undefined if there is none. */
  transferOf({ digest, diffId }: MissingLayer): LayerTransfer | undefined {
    const attempt = this.#attempts.values().find((candidate) => candidate.digest === digest)
    if (attempt === undefined) return this.#exchange.transferOf(diffId)
    const { blob, sizeBytes, peer } = attempt
    return {
      fraction: blob.sizeBytes / (sizeBytes || 1),
      nodeIds: peer === undefined ? [] : [peer],
    }
  }

  /**
   * Resolves `reference` on peers. A peer on which the name was explicitly assigned takes
   * precedence over one that only learned the name by fetching the image. Otherwise the higher
   * generation wins.
   * @param hasFallback whether the caller has its own answer; if so, fewer peers are queried, with
   * a shorter timeout
   * @returns undefined if every peer responded that it does not have the image
   * @throws UNAVAILABLE if no peer had the image and some did not respond
   */
  async resolve(
    reference: string,
    signal: AbortSignal,
    hasFallback = false,
  ): Promise<PeerResolution | undefined> {
    let best: PeerResolution | undefined
    let queried = 0
    const timeoutMs = hasFallback ? FALLBACK_TIMEOUT_MS : REQUEST_TIMEOUT_MS
    const query = async (peer: string, querySignal: AbortSignal): Promise<boolean> => {
      queried++
      const options = { signal: querySignal, timeoutMs }
      const found = await this.#request(peer, METHODS.resolve, { reference }, options)
      if (found !== null && takesPrecedence(found, best)) best = { ...found, from: peer }
      return false
    }
    const isEnough = (): boolean =>
      best?.isLearned === false || (hasFallback && queried >= MAX_FALLBACK_QUERIES)
    const failures = await this.#search(
      { reference },
      { query, isEnough, signal },
      hasFallback ? FALLBACK_SEARCH_TIMEOUT_MS : undefined,
    )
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
    if (size > MAX_RESPONSE_BYTES) {
      await this.fetchBlob(digest, size, signal)
      return true
    }
    let bytes: Uint8Array | undefined
    const signedOn: string[] = []
    const query = async (peer: string, querySignal: AbortSignal): Promise<boolean> => {
      const options = { signal: querySignal, timeoutMs: BUSY_PEER_TIMEOUT_MS }
      const request = { digest, index: this.#components.access.index }
      const found = await this.#request(peer, METHODS.manifest, request, options)
      if (found === null) return false
      if (sha256(found.bytes) !== digest) throw corrupted(digest, peer)
      bytes = found.bytes
      if (found.isSigned === true) signedOn.push(peer)
      return true
    }
    const isEnough = (): boolean => bytes !== undefined
    const failures = await this.#search({ digest }, { query, isEnough, signal })
    if (bytes === undefined) {
      if (failures.length > 0) throw unreachable(subject, failures)
      return false
    }
    await this.#store.add(bytes)
    // If this fails, the signatures are searched for when they are needed.
    await this.#queryAll(signedOn, 1, {
      query: async (peer, querySignal) => {
        await this.#components.onSignatures(
          digest,
          await this.#signatures(peer, digest, querySignal),
        )
        return true
      },
      isEnough: () => false,
      signal,
    })
    return true
  }

  get unreachableCount(): number {
    return this.#components.peers.unreachableCount?.() ?? 0
  }

  /**
   * Passes each peer's unchecked signatures of `digest` to `examine`, until that returns true.
   * Returns the failures.
   */
  async searchSignatures(
    digest: Digest,
    signal: AbortSignal,
    examine: (values: readonly unknown[]) => boolean,
  ): Promise<readonly unknown[]> {
    const { peers, access } = this.#components
    const asked = new Set<string>()
    let isFound = false
    const query = async (peer: string, querySignal: AbortSignal): Promise<boolean> => {
      asked.add(peer)
      if (examine(await this.#signatures(peer, digest, querySignal))) isFound = true
      return isFound
    }
    const peerQuery = { query, isEnough: () => isFound, signal }
    const failures = await this.#search({ digest }, peerQuery)
    if (peerQuery.isEnough()) return failures
    // The manager that admitted a service has the signature, even if it does not have the image.
    const managers = peers.peers().filter((id) => !asked.has(id) && !access.neededBy(id))
    return [...failures, ...(await this.#queryAll(managers, MAX_CONCURRENT_DIALS, peerQuery))]
  }

  async #signatures(peer: string, digest: Digest, signal: AbortSignal): Promise<unknown[]> {
    const request = { digest, index: this.#components.access.index }
    const options = { signal, timeoutMs: REQUEST_TIMEOUT_MS }
    return await this.#request(peer, METHODS.signatures, request, options)
  }

  /** Whether a responding node is pulling this image from a registry, or has priority to do so. */
  async isPulledElsewhere(
    request: { readonly digest: Digest; readonly ticket: number },
    signal: AbortSignal,
  ): Promise<boolean> {
    const linked = linkedPeers(this.#components)
    const needsArbiter = linked.length < this.#components.peers.peers().length
    const body = needsArbiter ? { ...request, needsArbiter } : request
    const timeoutMs = needsArbiter ? ARBITER_TIMEOUT_MS : REQUEST_TIMEOUT_MS
    let isPulled = false
    const query = async (peer: string, querySignal: AbortSignal): Promise<boolean> => {
      const options = { signal: querySignal, timeoutMs }
      if (await this.#request(peer, METHODS.pulling, body, options)) isPulled = true
      return isPulled
    }
    await this.#queryAll(linked, MAX_CONCURRENT_PEERS, { query, isEnough: () => isPulled, signal })
    return isPulled
  }

  async fetchBlob(digest: Digest, sizeBytes: number, signal: AbortSignal): Promise<void> {
    if (this.#store.has(digest)) return
    await this.#store.assertSpaceFor(sizeBytes)
    using permit = this.joinPermit(digest)
    await permit?.wait(signal)
    const failures: string[] = []
    const request = { digest, sizeBytes, bannedPeers: new Set<string>(), failures, permit }
    const combined = await this.#download(request, signal)
    if (combined.isDone) return
    // A blob assembled from several peers is corrupt, so try each peer on its own from the start.
    if (combined.isMixed) {
      for await (const onlyPeer of this.#blobSources(request, signal)) {
        const single = await this.#download(
          { ...request, bannedPeers: new Set(), onlyPeer },
          signal,
        )
        if (single.isDone) return
      }
    }
    const last = failures.slice(-MAX_REASONS)
    const reasons = last.length === 0 ? 'no peer can be reached' : last.join('; ')
    throw new SwarmError('UNAVAILABLE', `blob ${digest}: no node could send it: ${reasons}`)
  }

  async #download(
    download: BlobRequest,
    signal: AbortSignal,
  ): Promise<{ readonly isDone: boolean; readonly isMixed: boolean }> {
    const { clock } = this.#components
    const attempt: Attempt = {
      ...download,
      blob: await this.#store.stage(),
      contributors: new Set(),
    }
    let lastProgressMs = clock.monotonicMs()
    this.#attempts.add(attempt)
    try {
      for (;;) {
        const before = attempt.blob.sizeBytes
        const result = await this.#tryEachPeer(attempt, signal)
        if (result !== 'incomplete') {
          return { isDone: result === 'done', isMixed: result === 'mixed' }
        }
        if (attempt.blob.sizeBytes > before) lastProgressMs = clock.monotonicMs()
        else if (before === 0 || this.#hasUsablePeer(attempt)) break
        else if (clock.monotonicMs() - lastProgressMs > RESUME_TIMEOUT_MS) break
        await delay(clock, ROUND_PAUSE_MS, signal)
      }
      return { isDone: false, isMixed: false }
    } finally {
      this.#attempts.delete(attempt)
      await attempt.blob.discard()
    }
  }

  #hasUsablePeer({ bannedPeers, onlyPeer }: BlobRequest): boolean {
    const usable = this.#components.peers.peers().filter((peer) => !bannedPeers.has(peer))
    return onlyPeer === undefined ? usable.length > 0 : usable.includes(onlyPeer)
  }

  /** @yields the peers to ask for a blob. A hub searches only if the linked ones are not enough. */
  async *#blobSources(request: BlobRequest, signal: AbortSignal): AsyncGenerator<string, void> {
    const { digest, bannedPeers, onlyPeer } = request
    if (onlyPeer !== undefined) {
      if (this.#hasUsablePeer(request)) yield onlyPeer
      return
    }
    const { peers } = this.#components
    const atSite = siteNodesToSearch(peers).filter((peer) => !bannedPeers.has(peer))
    const linked = bestSourcesFirst(peers, linkedPeers(this.#components, bannedPeers))
    const known = new Set([...atSite, ...linked])
    yield* known
    const excluded = known.union(bannedPeers)
    const located = await locateHolders(this.#components, { digest }, { excluded, signal })
    request.failures.push(...located.failures.map((failure) => errorText(failure)))
    yield* bestSourcesFirst(peers, located.nodeIds)
  }

  /** Tries each peer once. */
  async #tryEachPeer(
    attempt: Attempt,
    signal: AbortSignal,
  ): Promise<'done' | 'mixed' | 'incomplete'> {
    for await (const peer of this.#blobSources(attempt, signal)) {
      const before = attempt.blob.sizeBytes
      attempt.peer = peer
      const outcome = await this.#downloadFrom(peer, attempt, signal)
      if (attempt.blob.sizeBytes > before) attempt.contributors.add(peer)
      if (outcome === 'complete' && attempt.blob.digest === attempt.digest) {
        await this.#store.commit(attempt.blob)
        return 'done'
      }
      if (outcome === 'broken') continue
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

  /** Downloads the rest of the blob from `peer`. */
  async #downloadFrom(
    peer: string,
    download: Attempt,
    signal: AbortSignal,
  ): Promise<DownloadOutcome> {
    const { digest, blob, sizeBytes, failures } = download
    using watch = stallWatchdog(this.#components.clock, signal)
    let isWriting = false
    try {
      const { index } = this.#components.access
      const request = { digest, offset: blob.sizeBytes, index }
      const options = { signal: watch.signal }
      const chunks = this.#components.peers.download(peer, METHODS.blob, request, options)
      for await (const chunk of chunks) {
        watch.extend()
        download.permit?.onProgress()
        if (blob.sizeBytes + chunk.length > sizeBytes) return 'oversized'
        isWriting = true
        await blob.append(chunk)
        isWriting = false
      }
    } catch (error) {
      if (signal.aborted) throw abortError(`blob ${digest}`, signal)
      // Writing to this node's disk failed. The blob's size already includes the lost bytes, so the
      // download must not be resumed.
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
   * Queries the linked peers and, if that is not enough, the nodes on which a hub finds `target`.
   * Returns the failures.
   */
  async #search(
    target: SearchTarget,
    peerQuery: PeerQuery,
    timeoutMs?: number,
  ): Promise<readonly unknown[]> {
    const linked = linkedPeers(this.#components)
    const failures = await this.#queryAll(linked, MAX_CONCURRENT_PEERS, peerQuery)
    if (peerQuery.isEnough()) return failures
    const options = { excluded: new Set(linked), signal: peerQuery.signal, timeoutMs }
    const located = await locateHolders(this.#components, target, options)
    const further = await this.#queryAll(located.nodeIds, MAX_CONCURRENT_DIALS, peerQuery)
    return [...failures, ...located.failures, ...further]
  }

  /** Queries `peers` in batches and returns their failures. */
  async #queryAll(
    peers: readonly string[],
    batchSize: number,
    { query, isEnough, signal }: PeerQuery,
  ): Promise<readonly unknown[]> {
    const failures: unknown[] = []
    for (let start = 0; start < peers.length; start += batchSize) {
      const batch = peers.slice(start, start + batchSize)
      await anySucceeds(batch, signal, async (peer, querySignal) => {
        try {
          return await query(peer, querySignal)
        } catch (error) {
          if (!querySignal.aborted) failures.push(error)
          this.#components.log.debug({ peer, err: error }, 'image request failed')
          return false
        }
      })
      if (signal.aborted) throw abortError('image', signal)
      if (isEnough()) break
    }
    return failures
  }

  async #request<Request, Response>(
    peer: string,
    method: MeshMethod<Request, Response>,
    body: NoInfer<Sent<Request>>,
    options: { readonly signal: AbortSignal; readonly timeoutMs: number },
  ): Promise<Response> {
    using watch = stallWatchdog(this.#components.clock, options.signal, options)
    return await this.#components.peers.request(peer, method, body, { signal: watch.signal })
  }
}

/**
 * Queries all peers concurrently. Returns true as soon as one query does, or false if none does.
 */
async function anySucceeds(
  peers: readonly string[],
  signal: AbortSignal,
  query: (peer: string, signal: AbortSignal) => Promise<boolean>,
): Promise<boolean> {
  const controller = new AbortController()
  const onAbort = (): void => controller.abort(signal.reason)
  signal.addEventListener('abort', onAbort, { once: true })
  if (signal.aborted) onAbort()
  try {
    return await new Promise<boolean>((resolve, reject) => {
      const all = peers.map(async (peer) => {
        if (await query(peer, controller.signal)) resolve(true)
      })
      Promise.all(all).then(() => resolve(false), reject)
    })
  } finally {
    controller.abort()
    signal.removeEventListener('abort', onAbort)
  }
}

function unreachable(subject: string, failures: readonly unknown[]): SwarmError {
  const denial = failures.find((error) => isSwarmError(error, 'PERMISSION_DENIED'))
  if (denial !== undefined) {
    return new PeerDeniedError(`${subject}: denied by another node: ${errorText(denial)}`)
  }
  const reason = `not found, and ${failures.length} of the nodes did not respond`
  return new SwarmError('UNAVAILABLE', `${subject}: ${reason}`)
}

function corrupted(digest: Digest, peer: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `manifest ${digest}: peer ${peer} sent the wrong content`)
}
