/**
 * Fetches a layer chunk by chunk from all the nodes that have part or all of it.
 *
 * - A node queries its peers for the layer, adopts the index that most of them report, and fetches
 *   only the chunks that none of its own layers contain. It prefers cheap links and peers that are
 *   also fetching the layer; peers with a complete copy supply whatever the others lack.
 * - A hub searches the peers without a link only if no linked peer has a complete copy behind a
 *   cheap link (`peers/holder-search.ts`).
 * - Each chunk is verified on arrival, and a peer that sends a bad one is banned for the rest of
 *   the layer's download. If an index produces the wrong layer, it is discarded and the peers that
 *   reported it are banned.
 * - The nodes of a site share a permit, so that the index and each chunk cross the uplink only once
 *   (`uplink-share.ts`).
 * - Frames shrink on slow or unreliable links, and downloaded chunks survive restarts.
 */
import { BoundedMap } from '../../../base/bounded-map.ts'
import { isSwarmError, invalidArgument } from '../../../base/errors.ts'
import type { LayerTransfer } from '../../fetch-progress.ts'
import { digestHex, digestFromHex, sha256, type Digest } from '../../oci/digest.ts'
import { MAX_CONCURRENT_DIALS, linkedPeers, locateHolders } from '../../peers/holder-search.ts'
import { linkCost } from '../../peers/links.ts'
import type { DiskReserve } from '../../storage/disk-reserve.ts'
import { SingleFlight, abortError } from '../../single-flight.ts'
import { NEAR, bestSourcesFirst, isAtOwnSite } from '../../sites/source-ranks.ts'
import { isLastResort, sourceRank } from '../../sites/source-ranks.ts'
import { UplinkPermits, type UplinkPermit } from '../../sites/uplink-permit.ts'
import { BUSY_PEER_TIMEOUT_MS, stallWatchdog } from '../../stall-watchdog.ts'
import type { LayerSource } from '../../unpack/layer-unpacker.ts'
import { PartialLayer } from './partial-layer.ts'
import type { ChunkSource, LocalLayers } from '../local-chunks.ts'
import { ChunkDownload } from './chunk-download.ts'
import { CHUNK_METHODS, type LayerResponse } from './chunk-protocol.ts'
import { serveChunks, type ServerComponents } from './chunk-server.ts'
import { ENOUGH_LINKS, type DownloadTask, type ExchangeComponents } from './download-peers.ts'
import { FramePacker } from './frame-packer.ts'
import { decompressAll } from './frame.ts'
import { estimateLayerBytes, serveCostQueries } from './layer-costs.ts'
import { decodeIndex, uniqueChunkBytes, type LayerIndex } from '../layer-index.ts'
import { listDirectory } from '../../../base/json-file.ts'
import { removeTree } from '../../../host/files/tree-removal.ts'

/** The store that receives fetched layers. */
export interface LayerTarget extends LocalLayers {
  has(diffId: Digest): boolean
  /**
   * Unpacks a layer.
   * @throws INVALID_ARGUMENT if the content does not match its digests
   */
  ensure(source: LayerSource & { readonly index: LayerIndex }, signal?: AbortSignal): Promise<void>
}

/**
 * Maximum number of peers queried concurrently. The search ends once `ENOUGH_HOLDERS` peers are
 * known to have the layer.
 */
const MAX_CONCURRENT_QUERIES = 16
const ENOUGH_HOLDERS = 8
/** Once a peer is known to have the layer, the others get this long to answer. */
const QUERY_TIMEOUT_MS = 3_000
/** A neighbour asks the managers before it refuses a query, so retries use the uplink. */
const NEIGHBOUR_RETRY_MS = 5_000
/** Maximum size of a compressed index. */
const INDEX_BYTES_MAX = 64 << 20
/** Number of unfinished layers whose first attempt is remembered. */
const UNFINISHED_LAYERS_MAX = 64
/** Number of layers that are remembered as having come from outside this node's site. */
const COPIED_LAYERS_MAX = 1_024

/** A search for the holders of a layer, with the responses so far. */
interface LayerSearch {
  readonly diffId: Digest
  readonly responses: Map<string, NonNullable<LayerResponse>>
  readonly signal: AbortSignal
}

/** Fetches layers from peers and serves layers to them. */
export class LayerExchange {
  readonly permits: UplinkPermits
  readonly #components: ExchangeComponents
  readonly #layers: LayerTarget
  readonly #reserve: DiskReserve
  readonly #directory: string
  readonly #packer: FramePacker
  readonly #partialLayers = new Map<Digest, PartialLayer>()
  readonly #firstAttemptsMs = new BoundedMap<Digest, number>(UNFINISHED_LAYERS_MAX)
  readonly #copiedLayers = new BoundedMap<Digest, true>(COPIED_LAYERS_MAX)
  readonly #fetches = new SingleFlight<boolean>()

  /** Partial layers are stored in `directory`. */
  constructor(
    components: ExchangeComponents,
    options: {
      readonly layers: LayerTarget
      readonly reserve: DiskReserve
      readonly directory: string
    },
  ) {
    this.#components = components
    this.#layers = options.layers
    this.#reserve = options.reserve
    this.#directory = options.directory
    this.#packer = new FramePacker(options.layers)
    this.permits = new UplinkPermits(components)
  }

  /** Starts serving other nodes. `assertMayFetch` controls access. */
  serve(assertMayFetch: ServerComponents['assertMayFetch']): void {
    const components = { ...this.#components, packer: this.#packer, assertMayFetch }
    const isCopy = (diffId: Digest): boolean => this.#copiedLayers.has(diffId)
    serveChunks({ ...components, isCopy, find: (diffId) => this.find(diffId) })
    this.permits.serve()
    serveCostQueries(this.#components.peers, this.#layers)
  }

  /**
   * Estimates the bytes transferred when a node fetches a local layer.
   * @throws NOT_FOUND …
   */
  async estimateCost(nodeId: string, diffId: Digest, signal: AbortSignal): Promise<number> {
    const source = await this.#layers.open(diffId)
    const { peers } = this.#components
    return await estimateLayerBytes(peers, this.#packer, { source, diffId, nodeId, signal })
  }

  /** Deletes the partial layers that are no longer needed. */
  async collect(isNeeded: (diffId: Digest) => boolean): Promise<void> {
    for (const name of await listDirectory(this.#directory)) {
      // An import keeps its partial layers here too, with an extension.
      const diffId = digestFromHex(name.replace(/\..*/, ''))
      if (this.#partialLayers.has(diffId) || isNeeded(diffId)) continue
      await removeTree(`${this.#directory}/${name}`)
    }
  }

  /** Returns the complete or partial local copy of a layer. */
  async find(diffId: Digest): Promise<ChunkSource | undefined> {
    const isIndexed = this.#layers.indexedLayers().includes(diffId)
    return isIndexed ? await this.#layers.open(diffId) : this.#partialLayers.get(diffId)
  }

  /** Measures the download of a layer. Returns undefined if there is none. */
  transferOf(diffId: Digest): LayerTransfer | undefined {
    const partial = this.#partialLayers.get(diffId)
    if (partial === undefined) return undefined
    const totalBytes = partial.index.sizes.reduce((sum, size) => sum + size, 0)
    return { fraction: 1 - partial.missingBytes / totalBytes, nodeIds: [...partial.senders] }
  }

  /**
   * Fetches a layer. Concurrent calls for the same layer share one download. Returns false if no
   * responding node can serve the layer as chunks.
   * @throws UNAVAILABLE if nodes have it but the transfer failed, STORAGE_FULL, ABORTED
   */
  fetch(diffId: Digest, signal: AbortSignal): Promise<boolean> {
    return this.#fetches.run(diffId, (shared) => this.#fetch(diffId, shared), signal)
  }

  async #fetch(diffId: Digest, signal: AbortSignal): Promise<boolean> {
    const bannedPeers = new Set<string>()
    for (;;) {
      const responses = await this.#findHolders(diffId, bannedPeers, signal)
      using permit = responses.size > 0 ? this.permits.join(diffId) : undefined
      if (permit !== undefined)
        await this.#waitForIndex(permit, { diffId, responses, signal }, bannedPeers)
      const indexDigest = mostCommonIndex(responses.values())
      if (indexDigest === undefined) return false
      const holders = [...responses].filter(([, response]) => response.indexDigest === indexDigest)
      const encoded = await this.#downloadIndex(diffId, { indexDigest, holders, permit }, signal)
      const task = { responses: new Map(holders), bannedPeers, permit }
      if (
        encoded !== undefined &&
        (await this.#downloadAndUnpack(diffId, encoded, { task, signal }))
      ) {
        return true
      }
      for (const [nodeId] of holders) bannedPeers.add(nodeId)
    }
  }

  /** Waits until a node at this site has the layer's index, or this node may fetch it. */
  async #waitForIndex(
    permit: UplinkPermit,
    search: LayerSearch,
    bannedPeers: ReadonlySet<string>,
  ): Promise<void> {
    const { diffId, responses, signal } = search
    const atSite = (): NonNullable<LayerResponse>[] =>
      [...responses].flatMap(([id, found]) =>
        isAtOwnSite(this.#components.peers, id) ? [found] : [],
      )
    const retryAtMs = new Map<string, number>()
    await permit.wait(signal, async () => {
      if (atSite().length > 0) return true
      const nowMs = this.#components.clock.monotonicMs()
      const nodeIds = permit.others
        .filter((nodeId) => !bannedPeers.has(nodeId) && (retryAtMs.get(nodeId) ?? 0) <= nowMs)
        .slice(0, MAX_CONCURRENT_DIALS)
      for (const nodeId of nodeIds) retryAtMs.set(nodeId, nowMs + NEIGHBOUR_RETRY_MS)
      await this.#queryPeers(nodeIds, search)
      return atSite().length > 0
    })
    if (atSite().every(({ isCopy }) => isCopy)) this.#copiedLayers.set(diffId, true)
  }

  /**
   * Fetches the chunks and unpacks them. Returns false if the index belongs to a different layer.
   */
  async #downloadAndUnpack(
    diffId: Digest,
    encoded: Uint8Array,
    {
      task,
      signal,
    }: {
      readonly task: Pick<DownloadTask, 'responses' | 'bannedPeers' | 'permit'>
      readonly signal: AbortSignal
    },
  ): Promise<boolean> {
    // Fail before transferring anything, instead of when the disk fills up.
    await this.#reserve.assertFits(uniqueChunkBytes(decodeIndex(encoded)))
    const storage = { directory: `${this.#directory}/${digestHex(diffId)}`, layers: this.#layers }
    const partial = await PartialLayer.open({ ...storage, reserve: this.#reserve }, encoded)
    this.#partialLayers.set(diffId, partial)
    const components = { ...this.#components, layers: this.#layers }
    const { missingBytes } = partial
    this.#components.log.debug({ layer: diffId, missingBytes }, 'fetching layer in chunks')
    const firstAttemptMs = this.#firstAttemptsMs.get(diffId) ?? components.clock.monotonicMs()
    this.#firstAttemptsMs.set(diffId, firstAttemptMs)
    let isFinished = false
    try {
      for (;;) {
        await new ChunkDownload(components, { ...task, diffId, partial, firstAttemptMs }).run(
          signal,
        )
        task.permit?.setMissingBytes(null)
        const isUnpacked = await this.#unpack(diffId, partial, signal)
        isFinished = isUnpacked || (await partial.dropDamaged()) === 0
        if (isFinished) return isUnpacked
      }
    } finally {
      this.#partialLayers.delete(diffId)
      if (isFinished) this.#firstAttemptsMs.delete(diffId)
      await (isFinished ? partial.discard() : partial.close())
    }
  }

  /** Returns false if the assembled tar is not the expected layer. */
  async #unpack(diffId: Digest, partial: PartialLayer, signal: AbortSignal): Promise<boolean> {
    try {
      const source = { digest: diffId, diffId, index: partial.index, read: () => partial.tar() }
      await this.#layers.ensure(source, signal)
      return true
    } catch (error) {
      const isInvalid = isSwarmError(error, 'INVALID_ARGUMENT', 'STORAGE_CORRUPT')
      if (!isInvalid) throw error
      this.#components.log.warn(
        { layer: diffId, err: error },
        'assembled layer failed verification',
      )
      return false
    }
  }

  /** Finds the peers that have all or part of the layer. */
  async #findHolders(
    diffId: Digest,
    excluded: ReadonlySet<string>,
    signal: AbortSignal,
  ): Promise<LayerSearch['responses']> {
    const { peers } = this.#components
    const responses = new Map<string, NonNullable<LayerResponse>>()
    const search = { diffId, responses, signal }
    const linked = bestSourcesFirst(peers, linkedPeers(this.#components, excluded))
    const asked = new Set([...linked, ...excluded])
    while (linked.length > 0 && responses.size < ENOUGH_HOLDERS)
      await this.#queryPeers(linked.splice(0, MAX_CONCURRENT_QUERIES), search)
    const complete = (): string[] =>
      [...responses].flatMap(([nodeId, { held }]) => (held === undefined ? [nodeId] : []))
    const hasGoodSource = (): boolean => complete().some((nodeId) => isGoodSource(peers, nodeId))
    if (hasGoodSource()) return responses
    const options = { excluded: asked, signal }
    const { nodeIds } = await locateHolders(this.#components, { digest: diffId }, options)
    const located = bestSourcesFirst(peers, nodeIds)
    while (located.length > 0 && !hasGoodSource()) {
      await this.#queryPeers(located.splice(0, MAX_CONCURRENT_DIALS), search)
      // On an overloaded host every new link looks slow, and more links would make that worse.
      if (complete().length > 0 && linkedPeers(this.#components).length >= ENOUGH_LINKS) break
    }
    return responses
  }

  /** Queries peers concurrently, and adds the ones that have the layer to `responses`. */
  async #queryPeers(
    nodeIds: readonly string[],
    { diffId, responses, signal }: LayerSearch,
  ): Promise<void> {
    const { peers, access, clock, log } = this.#components
    const request = { diffId, index: access.index }
    using watchdog = stallWatchdog(clock, signal, { timeoutMs: BUSY_PEER_TIMEOUT_MS })
    using brief = stallWatchdog(clock, signal, { timeoutMs: QUERY_TIMEOUT_MS })
    const enough = new AbortController()
    const stopIfEnough = (): void => {
      if (brief.hasExpired && responses.size > 0) enough.abort(brief.signal.reason)
    }
    brief.signal.addEventListener('abort', stopIfEnough)
    const queries = nodeIds.map(async (nodeId) => {
      try {
        const options = { signal: AbortSignal.any([watchdog.signal, enough.signal]) }
        const found = await peers.request(nodeId, CHUNK_METHODS.layer, request, options)
        if (found !== null) responses.set(nodeId, found)
        stopIfEnough()
      } catch (error) {
        // Older releases do not implement this method.
        log.debug({ peer: nodeId, err: error }, 'layer query failed')
      }
    })
    await Promise.all(queries)
    if (signal.aborted) throw abortError(`layer ${diffId}`, signal)
  }

  /** Downloads the index from one of the peers that have it. */
  async #downloadIndex(
    diffId: Digest,
    {
      indexDigest,
      holders,
      permit,
    }: {
      readonly permit: UplinkPermit | undefined
      readonly indexDigest: Digest
      readonly holders: readonly (readonly [string, NonNullable<LayerResponse>])[]
    },
    signal: AbortSignal,
  ): Promise<Uint8Array | undefined> {
    const { peers, access, clock, log } = this.#components
    const request = { diffId, indexDigest, index: access.index }
    const rank = ([nodeId, { isCopy }]: (typeof holders)[number]): number =>
      sourceRank(peers, nodeId, isCopy)
    for (const [nodeId] of holders.toSorted((a, b) => rank(a) - rank(b))) {
      using watchdog = stallWatchdog(clock, signal)
      try {
        const pieces: Uint8Array[] = []
        let length = 0
        const options = { signal: watchdog.signal }
        for await (const piece of peers.download(nodeId, CHUNK_METHODS.index, request, options)) {
          watchdog.extend()
          permit?.onProgress()
          pieces.push(piece)
          length += piece.length
          if (length > INDEX_BYTES_MAX) throw invalidArgument('index is too large')
        }
        const encoded = await decompressAll(Buffer.concat(pieces))
        if (sha256(encoded) === indexDigest && decodeIndex(encoded).sizes.length > 0) return encoded
        log.warn({ peer: nodeId, layer: diffId }, 'peer sent an unexpected index')
      } catch (error) {
        if (signal.aborted) throw abortError(`layer ${diffId}`, signal)
        log.debug({ peer: nodeId, err: error }, 'failed to download layer index')
      }
    }
    return undefined
  }
}

/** Whether a node with a complete copy makes a further search pointless. */
function isGoodSource(peers: ExchangeComponents['peers'], nodeId: string): boolean {
  const rank = sourceRank(peers, nodeId)
  if (rank !== NEAR) return !isLastResort(rank)
  return isAtOwnSite(peers, nodeId) || linkCost(peers.linkOf?.(nodeId)) === 0
}

/** Returns the index digest that the most peers report. */
function mostCommonIndex(responses: Iterable<NonNullable<LayerResponse>>): Digest | undefined {
  const counts = new Map<Digest, number>()
  for (const { indexDigest } of responses) {
    counts.set(indexDigest, (counts.get(indexDigest) ?? 0) + 1)
  }
  return [...counts].toSorted(([, a], [, b]) => b - a)[0]?.[0]
}
