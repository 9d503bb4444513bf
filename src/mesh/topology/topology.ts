/**
 * Decides which members this node is linked to, and which of the others count as reachable.
 *
 * Managers, and all nodes of a small swarm, keep a link to every member. Any other worker keeps
 * links to the *hubs* and to its two neighbours in the ring (`ring.ts`), and learns from the hubs'
 * announcements (`tunnel/link-states.ts`) which members are alive. The hubs are the managers. If a
 * worker is connected to fewer than two, the best-ranked reachable workers make up the number. The
 * other workers in its partition choose the same ones, so these have a link to everyone there.
 *
 * Like SWIM, a worker monitors a constant number of members and probes at a constant rate. Unlike
 * SWIM, it hears of a failure after one hop instead of several rounds of gossip.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import type { Member } from '../ports.ts'
import type { LinkStates } from '../tunnel/link-states.ts'
import { Peer, type PeerComponents } from './peer.ts'
import { Ring } from './ring.ts'

/** Up to this size a full mesh is cheap, and it notices a fault between any two nodes at once. */
export const FULL_MESH_MEMBERS_MAX = 8
/** With two hubs, the loss of one leaves no gap in what a worker knows. */
const HUBS_MIN = 2
/** Maximum number of members whose announcements are consulted. */
const HUBS_MAX = 8
/** The managers get this long to connect before substitutes are chosen. */
const SUBSTITUTE_DELAY_MS = 2_000
/** Announcements and link changes within this time are handled together. */
const PLAN_DELAY_MS = 10
/** Interval between probes while a worker that has lost every manager tries each member once. */
const SEARCH_INTERVAL_MS = 1_000
/** Otherwise, links are checked and one member is probed this many times per `releaseAfterMs`. */
const SWEEPS_PER_RELEASE = 6

interface TopologyComponents extends PeerComponents {
  readonly clock: Clock
  readonly announcements: Pick<LinkStates, 'claims' | 'relayedBy' | 'linkCountOf'>
}

interface TopologyOptions {
  readonly self: string
  readonly releaseAfterMs: number
}

export class Topology {
  readonly #components: TopologyComponents
  readonly #options: TopologyOptions
  /** All other members, by node ID and by peer ID. */
  readonly #peers = new Map<string, Peer>()
  readonly #peersByPeerId = new Map<string, Peer>()
  #role: Member['role']
  /** Undefined if this node keeps a link to every member. */
  #ring: Ring | undefined
  /** The linked members whose announcements count, best connected first. */
  #hubs: readonly Peer[] = []
  /** Node IDs of the workers that make up for missing managers. May include this node. */
  #substitutes: readonly string[] = []
  /** Workers that relay for members which no hub reaches directly. Tunnels need a link to them. */
  #gateways: ReadonlySet<string> = new Set()
  /** When substitutes may be chosen. Undefined while enough managers are connected. */
  #substituteAtMs: number | undefined
  #linkedManagers = 0
  /** The members probed in the current pass over those that are unreachable. */
  readonly #probed = new Set<string>()
  /** Whether that pass is the first since this node started or lost its last manager. */
  #isSearching = true
  #planTimer: Timer | undefined
  #sweep: { readonly timer: Timer; readonly dueMs: number } | undefined
  #isClosed = false

  constructor(components: TopologyComponents, options: TopologyOptions) {
    this.#components = components
    this.#options = options
  }

  /** All members except this node. */
  get peers(): ReadonlyMap<string, Peer> {
    return this.#peers
  }

  /** Whether some members of the swarm have no link to each other. */
  get isSparse(): boolean {
    return this.#role !== undefined && this.#peers.size >= FULL_MESH_MEMBERS_MAX
  }

  /** The hubs that this node depends on. There are none if it keeps a link to every member. */
  get hubs(): readonly Peer[] {
    return this.#ring === undefined ? [] : this.#hubs.filter(({ isPermanent }) => isPermanent)
  }

  withPeerId(peerId: string): Peer | undefined {
    return this.#peersByPeerId.get(peerId)
  }

  /** Takes effect at the next `plan`. */
  setMembers(members: readonly Member[]): void {
    const { self } = this.#options
    const desired = new Map(members.map((member) => [member.nodeId, member]))
    this.#role = desired.get(self)?.role
    desired.delete(self)
    for (const [nodeId, peer] of this.#peers) {
      if (desired.get(nodeId)?.peerId !== peer.member.peerId)
        this.#remove(peer, 'no longer a member')
    }
    for (const member of desired.values()) this.#addOrUpdate(member)
    this.#ring = this.isSparse && this.#role === 'worker' ? new Ring(members, self) : undefined
  }

  /** Call when a link has opened, closed or changed its session. */
  onLinkChanged(): void {
    if (this.#role === undefined || this.#isClosed) return
    this.#planTimer ??= this.#components.clock.after(PLAN_DELAY_MS, () => this.plan())
  }

  onAnnouncement(from: Peer): void {
    if (from.member.role === 'manager' || this.#lacksManagers) this.onLinkChanged()
  }

  /**
   * Whether the link to a member can be closed. A relayed link stays, because it records that the
   * direct path is broken. So does a link to a member that no hub could reach without a relay.
   */
  isUnneeded(peer: Peer): boolean {
    const { self, releaseAfterMs } = this.#options
    if (peer.isPermanent || peer.unusedMs < releaseAfterMs) return false
    if (peer.link?.direct === undefined || this.#substitutes.includes(self)) return false
    return this.#isClaimed(peer.member.nodeId, this.hubs)
  }

  close(): void {
    this.#isClosed = true
    this.#planTimer?.cancel()
    this.#sweep?.timer.cancel()
    for (const peer of this.#peers.values()) this.#remove(peer, 'this node is stopping')
  }

  get #lacksManagers(): boolean {
    return this.#ring !== undefined && this.#linkedManagers < HUBS_MIN
  }

  #addOrUpdate(member: Member): void {
    const existing = this.#peers.get(member.nodeId)
    if (existing !== undefined) return existing.update(member)
    const peer = new Peer(member, this.#components)
    this.#peers.set(member.nodeId, peer)
    this.#peersByPeerId.set(member.peerId, peer)
  }

  #remove(peer: Peer, cause: string): void {
    this.#peers.delete(peer.member.nodeId)
    this.#peersByPeerId.delete(peer.member.peerId)
    peer.close(cause)
  }

  /** Opens the links that this node needs, and updates which members are reachable. */
  plan(): void {
    this.#planTimer?.cancel()
    this.#planTimer = undefined
    const peers = [...this.#peers.values()]
    const linked = peers.filter((peer) => peer.link?.session !== undefined)
    const managers = linked.filter(({ member }) => member.role === 'manager')
    this.#countManagers(managers.length)
    this.#hubs = this.#bestConnected(this.#lacksManagers ? linked : managers)
    const neighbours = this.#ring?.nearest(1)
    const isFixed = ({ member: { role, nodeId } }: Peer): boolean =>
      role !== 'worker' || neighbours === undefined || neighbours.includes(nodeId)
    // These links come first, so that a new member counts as reachable only once its link is up.
    for (const peer of peers) if (isFixed(peer)) peer.setPermanent(true)
    for (const peer of peers) peer.setHub(this.#hubOf(peer.member.nodeId))
    this.#substitutes = this.#chooseSubstitutes()
    const chosen = new Set([...this.#substitutes, ...this.#gateways])
    for (const peer of peers) peer.setPermanent(isFixed(peer) || chosen.has(peer.member.nodeId))
    this.#scheduleSweep()
  }

  #countManagers(count: number): void {
    const nowMs = this.#components.clock.monotonicMs()
    const hasLostLast = count === 0 && this.#linkedManagers > 0
    this.#linkedManagers = count
    if (!this.#lacksManagers) this.#substituteAtMs = undefined
    else if (hasLostLast) this.#substituteAtMs = nowMs
    else this.#substituteAtMs ??= nowMs + SUBSTITUTE_DELAY_MS
    if (count > 0) this.#isSearching = false
    if (!hasLostLast) return
    this.#isSearching = true
    this.#probed.clear()
  }

  #bestConnected(candidates: readonly Peer[]): readonly Peer[] {
    const countOf = ({ member }: Peer): number =>
      this.#components.announcements.linkCountOf(member.nodeId, this.#peers.size)
    return candidates.toSorted((a, b) => countOf(b) - countOf(a)).slice(0, HUBS_MAX)
  }

  #hubOf(nodeId: string): string | undefined {
    const { announcements } = this.#components
    const reaches = ({ member: hub }: Peer): boolean =>
      announcements.claims(hub.nodeId, nodeId) || announcements.relayedBy(hub.nodeId).has(nodeId)
    return this.#hubs.find(reaches)?.member.nodeId
  }

  /** Whether one of `hubs` has a direct link to the member. */
  #isClaimed(nodeId: string, hubs: readonly Peer[]): boolean {
    return hubs.some(({ member }) => this.#components.announcements.claims(member.nodeId, nodeId))
  }

  get #maySubstitute(): boolean {
    return this.#components.clock.monotonicMs() >= (this.#substituteAtMs ?? Infinity)
  }

  /**
   * At first a worker may know only its neighbours' neighbours. Each substitute then tells it of
   * better ones, which doubles its horizon.
   */
  #chooseSubstitutes(): readonly string[] {
    if (this.#ring === undefined || !this.#maySubstitute) return []
    const isAvailable = (nodeId: string): boolean =>
      nodeId === this.#options.self || this.#peers.get(nodeId)?.isReachable === true
    return this.#ring.ranking.filter(isAvailable).slice(0, HUBS_MIN - this.#linkedManagers)
  }

  #findGateways(): ReadonlySet<string> {
    const { announcements } = this.#components
    const relayed = this.#hubs.flatMap(({ member }) => [...announcements.relayedBy(member.nodeId)])
    const needsRelay = (nodeId: string): boolean =>
      this.#peers.has(nodeId) &&
      this.#peers.get(nodeId)?.link?.direct === undefined &&
      !this.#isClaimed(nodeId, this.#hubs)
    return new Set(relayed.flatMap(([nodeId, relay]) => (needsRelay(nodeId) ? [relay] : [])))
  }

  /** A worker whose links are all permanent, in a swarm that is all reachable, needs no timer. */
  #scheduleSweep(): void {
    const { clock } = this.#components
    const delayMs = this.#sweepDelayMs()
    const dueMs = clock.monotonicMs() + delayMs
    if (dueMs >= (this.#sweep?.dueMs ?? Infinity)) return
    this.#sweep?.timer.cancel()
    this.#sweep = { dueMs, timer: clock.after(delayMs, () => this.#runSweep()) }
  }

  #sweepDelayMs(): number {
    if (this.#ring === undefined || this.#isClosed) return Infinity
    const nowMs = this.#components.clock.monotonicMs()
    const substituteInMs = (this.#substituteAtMs ?? nowMs) - nowMs
    if (substituteInMs > 0) return substituteInMs
    if (this.#isSearching) return this.#probed.size === 0 ? 0 : SEARCH_INTERVAL_MS
    const hasWork =
      this.#peers.values().some(needsSweep) ||
      this.#findGateways().symmetricDifference(this.#gateways).size > 0
    return hasWork ? this.#options.releaseAfterMs / SWEEPS_PER_RELEASE : Infinity
  }

  #runSweep(): void {
    this.#sweep = undefined
    for (const peer of this.#peers.values()) if (!peer.isPermanent) this.#checkLink(peer)
    // Gateways change only here, so that a brief detour does not make the whole swarm dial its
    // relay.
    this.#gateways = this.#findGateways()
    if (this.#linkedManagers > 0 || this.#maySubstitute) this.#probeNext()
    this.plan()
  }

  #checkLink(peer: Peer): void {
    const { link } = peer
    if (link === undefined) return
    if (link.session === undefined) {
      if (link.dialler.hasTriedAllAddresses && !peer.isAnnounced) peer.closeLink('unreachable')
    } else if (!link.session.idle) peer.markUsed()
    else if (this.isUnneeded(peer)) void peer.release(this.#options.releaseAfterMs)
  }

  /**
   * Dials one unreachable worker, to which this node may have the only path. The likely substitutes
   * come first, and then the nearest workers.
   */
  #probeNext(): void {
    const order = [
      ...(this.#ring?.ranking.slice(0, HUBS_MIN) ?? []),
      ...(this.#ring?.nearest() ?? []),
    ]
    const next = order
      .flatMap((nodeId) => (this.#probed.has(nodeId) ? [] : (this.#peers.get(nodeId) ?? [])))
      .find((peer) => peer.link === undefined && !peer.isReachable)
    if (next === undefined) {
      this.#probed.clear()
      this.#isSearching = false
      return
    }
    this.#probed.add(next.member.nodeId)
    next.open().dialler.dialNow()
  }
}

function needsSweep(peer: Peer): boolean {
  return !peer.isPermanent && (peer.link !== undefined || !peer.isReachable)
}
