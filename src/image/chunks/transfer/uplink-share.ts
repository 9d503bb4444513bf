/**
 * Decides which chunks a node at a site requests over the uplink: only those that no working node
 * at the site has, and only while it has the site's permit (`sites/uplink-permit.ts`).
 */
import type { Random } from '../../../base/random.ts'
import { NEAR } from '../../sites/source-ranks.ts'
import type { UplinkPermit } from '../../sites/uplink-permit.ts'
import { ChunkSet } from '../chunk-set.ts'
import type { DownloadPeers, Peer } from './download-peers.ts'
import type { PartialLayer } from './partial-layer.ts'

/**
 * Maximum amount of content per request, because a node that dies takes the last requests with it.
 * It does not apply to an update, where every request has the cost of loading a dictionary.
 */
const REQUEST_BYTES_MAX = 1 << 20

export class UplinkShare {
  readonly #permit: UplinkPermit
  readonly #peers: DownloadPeers
  readonly #partial: PartialLayer
  readonly #initiallyMissingBytes: number
  /** Random, so that two nodes that both believe they have the permit fetch different chunks. */
  readonly #firstChunk: number
  /** Whether this node has the permit, and has searched the site since it got it. */
  #isOpen = false

  constructor(permit: UplinkPermit, peers: DownloadPeers, partial: PartialLayer, random: Random) {
    this.#permit = permit
    this.#peers = peers
    this.#partial = partial
    this.#initiallyMissingBytes = partial.missingBytes
    this.#firstChunk = random.integer(partial.index.sizes.length)
  }

  get isOpen(): boolean {
    return this.#isOpen
  }

  /** Claims or gives up the permit, depending on what the site has by now. @throws ABORTED */
  async update(signal: AbortSignal): Promise<void> {
    const [permit, peers] = [this.#permit, this.#peers]
    peers.addSiteNodes(permit.holder, permit.others)
    permit.setMissingBytes(this.#isNeeded() ? this.#initiallyMissingBytes : null)
    const { isMine } = permit
    if (isMine && !this.#isOpen) await peers.searchSite(signal)
    this.#isOpen = isMine && permit.isMine
  }

  /** Picks the chunks for one request to a peer outside the site. */
  chunksFrom(peer: Peer, requested: readonly ChunkSet[]): ChunkSet {
    const { sizes } = this.#partial.index
    const chunks = new ChunkSet(sizes.length)
    const isUpdate = this.#partial.bases.length > 0
    let bytesLeft = Math.min(peer.requestBytes, isUpdate ? Infinity : REQUEST_BYTES_MAX)
    for (const chunk of this.#missingAtSite()) {
      if (peer.held?.has(chunk) === false || requested.some((set) => set.has(chunk))) continue
      bytesLeft -= sizes[chunk] ?? 0
      if (bytesLeft < 0 && chunks.size > 0) break
      chunks.add(chunk)
    }
    return chunks
  }

  #isNeeded(): boolean {
    const hasSource = this.#peers.usable().some((peer) => this.#peers.rankOf(peer) !== NEAR)
    return hasSource && this.#missingAtSite().next().done !== true
  }

  *#missingAtSite(): Generator<number, void> {
    const peers = this.#peers
    const near = peers.working().filter((peer) => peers.rankOf(peer) === NEAR)
    const copies = [this.#partial, ...near]
    const count = this.#partial.index.sizes.length
    for (let step = 0; step < count; step++) {
      const chunk = (this.#firstChunk + step) % count
      if (copies.every(({ held }) => held?.has(chunk) === false)) yield chunk
    }
  }
}
