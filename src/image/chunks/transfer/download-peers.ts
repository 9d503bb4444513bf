/** Tracks the peers of one layer's download: which chunks they have, and which others they know. */
import type { Digest } from '../../oci/digest.ts'
import { linkedPeers } from '../../peers/holder-search.ts'
import { linkCost } from '../../peers/links.ts'
import type { ImagePeers } from '../../interfaces.ts'
import { abortError } from '../../single-flight.ts'
import { NEAR, isAtOwnSite, isLastResort, ownSite } from '../../sites/source-ranks.ts'
import { placeRank, siteNodesToSearch, sourceRank } from '../../sites/source-ranks.ts'
import type { UplinkPermit } from '../../sites/uplink-permit.ts'
import { stallWatchdog } from '../../stall-watchdog.ts'
import type { ImageAccess } from '../../swarm-interfaces.ts'
import { ChunkSet } from '../chunk-set.ts'
import { CHUNK_METHODS, type LayerResponse } from './chunk-protocol.ts'
import type { PartialLayer } from './partial-layer.ts'
import type { BaseComponents } from '../../../base/components.ts'

/** Initial amount of content per request. */
export const REQUEST_BYTES = 256 << 10
/** Initial and maximum interval for polling a peer's chunks. It doubles while nothing changes. */
export const POLL_INTERVAL_MS = 100
const MAX_POLL_INTERVAL_MS = 2_000
/** The maximum grows with the number of peers, so a waiting download sends two polls a second. */
const POLL_INTERVAL_PER_PEER_MS = 500
/** The interval is at least this multiple of a poll's duration, which eases off under overload. */
const POLL_DURATION_FACTOR = 8
const MAX_CONCURRENT_POLLS = 6
const POLL_TIMEOUT_MS = 3_000
/**
 * A node with this many links ignores referrals to other nodes, unless the download has fewer than
 * `PEERS_MIN` peers. All links count, or else each new attempt would open more of them.
 */
export const ENOUGH_LINKS = 8
const PEERS_MIN = 3
/** On a fast network, sending this much costs less than opening the links to share it would. */
export const SMALL_DOWNLOAD_BYTES = 4 << 20
/** A small download that takes longer than this is shared after all. */
export const UNSHARED_MS = 60_000
/** Once a peer has been failing for this long, sources of a worse rank are used as well. */
const FAILING_MS = 5_000
/** How long a better source that is still downloading is waited for after its last progress. */
const BETTER_SOURCE_WAIT_MS = 60_000

export interface ExchangeComponents extends BaseComponents {
  readonly peers: ImagePeers
  readonly access: Pick<ImageAccess, 'index'>
}

/** The layer to download and the peers that have it. */
export interface DownloadTask {
  readonly diffId: Digest
  readonly partial: PartialLayer
  readonly responses: ReadonlyMap<string, NonNullable<LayerResponse>>
  /** The download adds peers that send bad content to this set. */
  readonly bannedPeers: Set<string>
  /** When this node first tried to fetch the layer, counting attempts that have failed. */
  readonly firstAttemptMs: number
  /** Undefined if this node has no site. */
  readonly permit: UplinkPermit | undefined
}

/** A node that has all or part of the layer. */
export interface Peer {
  readonly nodeId: string
  /** The chunks that the peer has; undefined if it has all of them. */
  held: ChunkSet | undefined
  /** Whether the layer came to the peer's site from elsewhere. */
  isCopy: boolean
  /** When the peer was first seen with the layer, or last had more of it. */
  progressAtMs: number | undefined
  lastPollMs: number
  pollIntervalMs: number
  requestBytes: number
  isThin: boolean
  failures: number
  /** Since when the peer has sent nothing, if its last request failed. */
  failingSinceMs: number | undefined
  retryAtMs: number
  /** True if the peer sent nothing because it had already sent those chunks to other nodes. */
  hasReferred: boolean
}

export class DownloadPeers {
  readonly #components: ExchangeComponents
  readonly #task: DownloadTask
  readonly #onProgress: () => void
  readonly #peers = new Map<string, Peer>()
  /** Until this time, the layer comes from the peers that have all of it. */
  #unsharedUntilMs: number

  /** `onProgress` is called when a peer turns out to have received more chunks. */
  constructor(components: ExchangeComponents, task: DownloadTask, onProgress: () => void) {
    this.#components = components
    this.#task = task
    this.#onProgress = onProgress
    this.#unsharedUntilMs = task.firstAttemptMs + (this.#isCheaperUnshared() ? UNSHARED_MS : 0)
    for (const [nodeId, response] of task.responses) this.#update(nodeId, response)
  }

  get size(): number {
    return this.#peers.size
  }

  /** Whether this node looks for the chunks on other nodes that are fetching the layer. */
  get isShared(): boolean {
    return this.unsharedMs === 0
  }

  /** The time left until the download is shared. */
  get unsharedMs(): number {
    return Math.max(0, this.#unsharedUntilMs - this.#components.clock.monotonicMs())
  }

  reachable(): Peer[] {
    const reachable = new Set(this.#components.peers.peers())
    return [...this.#peers.values()].filter(({ nodeId }) => reachable.has(nodeId))
  }

  /** Returns the reachable peers that are not failing. */
  working(): Peer[] {
    return this.reachable().filter((peer) => !this.isFailing(peer))
  }

  /** Returns the reachable peers, except those that would needlessly upload from another site. */
  usable(): Peer[] {
    const worstRank = this.#awaitedRank() ?? this.#bestCompleteRank()
    return this.reachable().filter((peer) => this.rankOf(peer) <= worstRank)
  }

  /** Whether this node is leaving a source that is a last resort to a better one. */
  get isAwaitingBetterSource(): boolean {
    return this.#awaitedRank() !== undefined
  }

  /** Without sites no peer is ever passed over, so none counts as failing. */
  isFailing({ failingSinceMs = Infinity }: Peer): boolean {
    const { clock, peers } = this.#components
    return clock.monotonicMs() - failingSinceMs >= FAILING_MS && peers.sites?.() !== undefined
  }

  rankOf({ nodeId, isCopy }: Peer): number {
    return sourceRank(this.#components.peers, nodeId, isCopy)
  }

  /** Adds the node that has the site's permit, and as many of the others as the links allow. */
  addSiteNodes(holder: string | undefined, others: readonly string[]): void {
    const isNew = (nodeId: string): boolean =>
      !this.#peers.has(nodeId) && isAtOwnSite(this.#components.peers, nodeId)
    if (holder !== undefined && isNew(holder)) this.#add(holder)
    this.#followReferrals(others.filter(isNew))
  }

  /** Asks the nodes at this site for their chunks, until one has all of them. @throws ABORTED */
  async searchSite(signal: AbortSignal): Promise<void> {
    const nodeIds = siteNodesToSearch(this.#components.peers)
    await this.#search(nodeIds, () => this.#bestCompleteRank() === NEAR, signal)
  }

  /**
   * Asks the linked peers whether they have received the whole layer by now. If a nearby one has,
   * the download stays unshared for longer, because that peer costs no new link.
   * @throws ABORTED
   */
  async searchLinks(signal: AbortSignal): Promise<void> {
    const isComplete = (nodeId: string): boolean =>
      this.#peers.has(nodeId) && this.#peers.get(nodeId)?.held === undefined
    const bestRank = this.#bestCompleteRank()
    const nodeIds = linkedPeers(this.#components)
      .filter((nodeId) => !isComplete(nodeId) && this.costOf(nodeId) === 0)
      .filter((nodeId) => sourceRank(this.#components.peers, nodeId) <= bestRank)
      .slice(0, ENOUGH_LINKS)
    const untilMs = this.#unsharedUntilMs
    // The responses contain referrals, which must not be followed yet.
    this.#unsharedUntilMs = this.#components.clock.monotonicMs() + UNSHARED_MS
    await this.#search([...nodeIds], () => nodeIds.some(isComplete), signal)
    if (!nodeIds.some(isComplete)) this.#unsharedUntilMs = untilMs
  }

  /** Polls nodes in batches, and keeps those that have part of the layer. Consumes `nodeIds`. */
  async #search(nodeIds: string[], isEnough: () => boolean, signal: AbortSignal): Promise<void> {
    while (nodeIds.length > 0 && !isEnough()) {
      const polls = nodeIds.splice(0, MAX_CONCURRENT_POLLS).map(async (nodeId) => {
        if (this.#task.bannedPeers.has(nodeId)) return
        const known = this.#peers.get(nodeId)
        const peer = known ?? this.#add(nodeId)
        await this.poll(peer, signal)
        if (known === undefined && peer.progressAtMs === undefined) this.#peers.delete(nodeId)
      })
      await Promise.all(polls)
    }
  }

  isLinked(nodeId: string): boolean {
    return this.#components.peers.hubOf?.(nodeId) === undefined
  }

  costOf(nodeId: string): number {
    return linkCost(this.#components.peers.linkOf?.(nodeId))
  }

  ban(nodeId: string): void {
    this.#task.bannedPeers.add(nodeId)
    this.#peers.delete(nodeId)
  }

  /** Asks some of the peers with partial copies which chunks they have now. @throws ABORTED */
  async pollDue(signal: AbortSignal): Promise<void> {
    const { clock, random } = this.#components
    const bestRank = this.#bestCompleteRank()
    const isWorthPolling = (peer: Peer): boolean => {
      const rank = this.rankOf(peer)
      if (rank === NEAR) return peer.held !== undefined
      if (this.#task.permit?.isMine === false) return false
      // A last resort may refer this node to a better source.
      return peer.held === undefined ? rank === bestRank && isLastResort(rank) : rank < bestRank
    }
    const due = this.reachable().filter(
      (peer) =>
        clock.monotonicMs() - peer.lastPollMs >= peer.pollIntervalMs && isWorthPolling(peer),
    )
    while (due.length > MAX_CONCURRENT_POLLS) due.splice(random.integer(due.length), 1)
    await Promise.all(due.map((peer) => this.poll(peer, signal)))
  }

  /** @throws ABORTED */
  async poll(peer: Peer, signal: AbortSignal): Promise<void> {
    const { clock, peers, access, log } = this.#components
    const { diffId, partial } = this.#task
    const startMs = clock.monotonicMs()
    peer.lastPollMs = startMs
    let hasProgressed = false
    using watchdog = stallWatchdog(clock, signal, { timeoutMs: POLL_TIMEOUT_MS })
    try {
      const query = { diffId, index: access.index }
      const options = { signal: watchdog.signal }
      const found = await peers.request(peer.nodeId, CHUNK_METHODS.layer, query, options)
      if (found?.indexDigest !== partial.indexDigest) peer.held = new ChunkSet(0)
      else hasProgressed = this.#update(peer.nodeId, found)
    } catch (error) {
      if (signal.aborted) throw abortError(`layer ${diffId}`, signal)
      log.debug({ peer: peer.nodeId, err: error }, 'layer query failed')
    }
    peer.lastPollMs = clock.monotonicMs()
    const minMs = POLL_DURATION_FACTOR * (peer.lastPollMs - startMs)
    const maxMs = Math.max(MAX_POLL_INTERVAL_MS, POLL_INTERVAL_PER_PEER_MS * this.#peers.size)
    const intervalMs = hasProgressed ? POLL_INTERVAL_MS : 2 * peer.pollIntervalMs
    peer.pollIntervalMs = Math.min(maxMs, Math.max(minMs, intervalMs))
  }

  #bestCompleteRank(): number {
    const complete = this.working().filter(({ held }) => held === undefined)
    return Math.min(...complete.map((peer) => this.rankOf(peer)))
  }

  /**
   * If only a last resort has the whole layer, returns the rank of a better source that is fetching
   * it. That source must also outrank this node, so two nodes never wait for each other.
   */
  #awaitedRank(): number | undefined {
    const { clock, peers } = this.#components
    const place = ownSite(peers)
    if (place === undefined) return undefined
    const bestRank = this.#bestCompleteRank()
    if (bestRank === Infinity || !isLastResort(bestRank)) return undefined
    const sinceMs = clock.monotonicMs() - BETTER_SOURCE_WAIT_MS
    const ranks = this.working()
      .filter(({ progressAtMs = -Infinity }) => progressAtMs > sinceMs)
      .map((peer) => this.rankOf(peer))
      .filter((rank) => rank !== NEAR && rank < Math.min(bestRank, placeRank(place, true)))
    return ranks.length === 0 ? undefined : Math.min(...ranks)
  }

  /**
   * Whether the download is small, a nearby peer has all of it, and sharing would need links or,
   * on a hub, polls of a crowd. Polls cost less than further copies over a site's uplink.
   */
  #isCheaperUnshared(): boolean {
    const { partial, responses } = this.#task
    const { peers } = this.#components
    const reachable = peers.peers()
    const needsLinks = reachable.some((nodeId) => !this.isLinked(nodeId))
    const isCheaper = (nodeId: string): boolean =>
      needsLinks || (reachable.length >= ENOUGH_LINKS && sourceRank(peers, nodeId) === NEAR)
    return (
      partial.missingBytes <= SMALL_DOWNLOAD_BYTES &&
      [...responses].some(
        ([nodeId, { held }]) =>
          held === undefined && this.costOf(nodeId) === 0 && isCheaper(nodeId),
      )
    )
  }

  /** Records a peer's response, and returns whether the peer has received more chunks. */
  #update(nodeId: string, { held, isCopy, others }: NonNullable<LayerResponse>): boolean {
    const count = this.#task.partial.index.sizes.length
    const peer = this.#peers.get(nodeId) ?? this.#add(nodeId)
    const before = peer.held?.size ?? count
    peer.held = held && new ChunkSet(count, held)
    peer.lastPollMs = this.#components.clock.monotonicMs()
    const hasProgressed = (peer.held?.size ?? count) > before
    peer.isCopy = isCopy === true
    if (hasProgressed || peer.progressAtMs === undefined) peer.progressAtMs = peer.lastPollMs
    if (hasProgressed) this.#onProgress()
    const bestRank = this.#bestCompleteRank()
    const isUseful = (other: string): boolean => {
      const rank = sourceRank(this.#components.peers, other, true)
      return rank === NEAR ? this.isShared : rank < bestRank
    }
    this.#followReferrals(others.filter((other) => !this.#peers.has(other) && isUseful(other)))
    return hasProgressed
  }

  /** All requesters get much the same referrals, so each picks its new links at random. */
  #followReferrals(nodeIds: readonly string[]): void {
    for (const nodeId of nodeIds) if (this.isLinked(nodeId)) this.#add(nodeId)
    const unlinked = nodeIds.filter((nodeId) => !this.isLinked(nodeId))
    const count = unlinked.length === 0 ? 0 : this.#allowedLinks()
    const { random } = this.#components
    while (unlinked.length > count) unlinked.splice(random.integer(unlinked.length), 1)
    for (const nodeId of unlinked) this.#add(nodeId)
  }

  /** Returns how many more links this download may open. */
  #allowedLinks(): number {
    const reachable = this.#components.peers.peers()
    const used = reachable.filter((nodeId) => this.#peers.has(nodeId))
    const linked = reachable.filter((nodeId) => this.#peers.has(nodeId) || this.isLinked(nodeId))
    return Math.max(0, PEERS_MIN - used.length, ENOUGH_LINKS - linked.length)
  }

  /** Adds a peer whose chunks are not known yet. */
  #add(nodeId: string): Peer {
    const peer: Peer = {
      nodeId,
      held: new ChunkSet(0),
      isCopy: true,
      progressAtMs: undefined,
      lastPollMs: -Infinity,
      pollIntervalMs: POLL_INTERVAL_MS,
      requestBytes: REQUEST_BYTES,
      isThin: true,
      failures: 0,
      failingSinceMs: undefined,
      retryAtMs: 0,
      hasReferred: false,
    }
    if (!this.#task.bannedPeers.has(nodeId)) this.#peers.set(nodeId, peer)
    return peer
  }
}
