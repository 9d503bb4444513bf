/** Tracks the peers of one layer's download: which chunks they have, and which others they know. */
import type { Digest } from '../../oci/digest.ts'
import { linkCost } from '../../peers/links.ts'
import type { ImagePeers } from '../../interfaces.ts'
import { abortError } from '../../single-flight.ts'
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
const UNSHARED_MS = 60_000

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
}

/** A node that has all or part of the layer. */
export interface Peer {
  readonly nodeId: string
  /** The chunks that the peer has; undefined if it has all of them. */
  held: ChunkSet | undefined
  lastPollMs: number
  pollIntervalMs: number
  requestBytes: number
  isThin: boolean
  failures: number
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
  readonly #unsharedUntilMs: number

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
    return this.#components.clock.monotonicMs() >= this.#unsharedUntilMs
  }

  reachable(): Peer[] {
    const reachable = new Set(this.#components.peers.peers())
    return [...this.#peers.values()].filter(({ nodeId }) => reachable.has(nodeId))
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
    const due = this.reachable().filter(
      ({ held, lastPollMs, pollIntervalMs }) =>
        held !== undefined && clock.monotonicMs() - lastPollMs >= pollIntervalMs,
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

  /** Whether the download is small, a nearby peer has all of it, and sharing would need links. */
  #isCheaperUnshared(): boolean {
    const { partial, responses } = this.#task
    return (
      partial.missingBytes <= SMALL_DOWNLOAD_BYTES &&
      [...responses].some(
        ([nodeId, { held }]) => held === undefined && this.costOf(nodeId) === 0,
      ) &&
      this.#components.peers.peers().some((nodeId) => !this.isLinked(nodeId))
    )
  }

  /** Records a peer's response, and returns whether the peer has received more chunks. */
  #update(nodeId: string, { held, others }: NonNullable<LayerResponse>): boolean {
    const count = this.#task.partial.index.sizes.length
    const peer = this.#peers.get(nodeId) ?? this.#add(nodeId)
    const before = peer.held?.size ?? count
    peer.held = held && new ChunkSet(count, held)
    peer.lastPollMs = this.#components.clock.monotonicMs()
    const hasProgressed = (peer.held?.size ?? count) > before
    if (hasProgressed) this.#onProgress()
    if (this.isShared) this.#followReferrals(others.filter((other) => !this.#peers.has(other)))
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
      lastPollMs: -Infinity,
      pollIntervalMs: POLL_INTERVAL_MS,
      requestBytes: REQUEST_BYTES,
      isThin: true,
      failures: 0,
      retryAtMs: 0,
      hasReferred: false,
    }
    if (!this.#task.bannedPeers.has(nodeId)) this.#peers.set(nodeId, peer)
    return peer
  }
}
