/**
 * Decides which members this node is linked to, and which of the others count as reachable.
 *
 * Managers, and all nodes of a small swarm, keep a link to every member. Any other worker keeps
 * links to the *hubs* and to its two neighbours in the ring (`ring.ts`), and learns from the hubs'
 * announcements (`tunnel/link-states.ts`) which members are alive. The hubs are the managers. If a
 * worker is connected to fewer than two, other workers make up the number (`substitutes.ts`).
 *
 * Like SWIM, a worker monitors a constant number of members and probes at a constant rate. Unlike
 * SWIM, it hears of a failure after one hop instead of several rounds of gossip.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import type { Member } from '../interfaces.ts'
import type { LinkStates } from '../tunnel/link-states.ts'
import { Peer, type PeerComponents } from './peer.ts'
import { Ring } from './ring.ts'
import { ANSWER_WAIT_MS, HUBS_MIN, Substitutes } from './substitutes.ts'

/** Up to this size a full mesh is cheap, and it notices a fault between any two nodes at once. */
export const FULL_MESH_MEMBERS_MAX = 8
/** Maximum number of members whose announcements are consulted. */
const HUBS_MAX = 8
/** A manager that has been linked to this node for this long is linked to the others too. */
const HUB_WARM_UP_MS = 30_000
/** Announcements and link changes within this time are handled together. */
const PLAN_DELAY_MS = 10
/** Interval between probes while a worker that has lost every manager tries each member once. */
const SEARCH_INTERVAL_MS = ANSWER_WAIT_MS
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
  #hasMembers = false
  /** Undefined if this node keeps a link to every member. */
  #ring: Ring | undefined
  /** The linked members whose announcements count, best connected first. */
  #hubs: readonly Peer[] = []
  /** The members that have just joined, until every hub has announced them. */
  readonly #newcomers = new Set<Peer>()
  readonly #substitutes: Substitutes
  /** Node IDs of the workers that make up for missing managers. May include this node. */
  #chosen: readonly string[] = []
  /** Workers that relay for members which no hub reaches directly. Tunnels need a link to them. */
  #gateways: ReadonlySet<string> = new Set()
  #linkedManagers = 0
  /** The members probed in the current pass over those that are unreachable. */
  readonly #probed = new Set<string>()
  /** Whether that pass is the first since this node started or lost its last manager. */
  #isSearching = true
  #lastProbeMs: number
  #planTimer: Timer | undefined
  #sweep: { readonly timer: Timer; readonly dueMs: number } | undefined
  #isClosed = false

  constructor(components: TopologyComponents, options: TopologyOptions) {
    this.#components = components
    this.#options = options
    this.#lastProbeMs = components.clock.monotonicMs()
    this.#substitutes = new Substitutes(components.clock, options.self)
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
    return this.#ring === undefined ? [] : this.#hubs
  }

  /** The members to notify that the link to `peer` was lost, because their announcements count. */
  announcersOf(peer: Peer): readonly Peer[] {
    if (this.#ring === undefined || peer.ageMs >= HUB_WARM_UP_MS) return this.hubs
    const managers = this.#peers.values().filter(({ member }) => member.role === 'manager')
    return [...new Set([...this.#hubs, ...managers])]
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
    this.#hasMembers ||= members.length > 0
    this.#ring = this.isSparse && this.#role === 'worker' ? new Ring(members, self) : undefined
  }

  /** Call when a link has opened, closed or changed its session. */
  onLinkChanged(): void {
    if (this.#role === undefined || this.#isClosed) return
    this.#planTimer ??= this.#components.clock.after(PLAN_DELAY_MS, () => this.plan())
  }

  onAnnouncement(from: Peer): void {
    const isHub = from.member.role === 'manager' || this.#hubs.includes(from)
    if (isHub || this.#lacksManagers) this.onLinkChanged()
  }

  /**
   * Whether the link to a member can be closed. It stays if no hub reaches the member without a
   * relay, because there might be no route for a new one.
   */
  isUnneeded(peer: Peer): boolean {
    const { self, releaseAfterMs } = this.#options
    if (peer.isPermanent || peer.unusedMs < releaseAfterMs) return false
    if (peer.link?.session === undefined || this.#chosen.includes(self)) return false
    const permanentHubs = this.#hubs.filter(({ isPermanent }) => isPermanent)
    return this.#isClaimed(peer.member.nodeId, permanentHubs)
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
    const peer = new Peer(member, this.#components, this.#hasMembers)
    if (this.#hasMembers) this.#newcomers.add(peer)
    this.#peers.set(member.nodeId, peer)
    this.#peersByPeerId.set(member.peerId, peer)
  }

  #remove(peer: Peer, cause: string): void {
    this.#peers.delete(peer.member.nodeId)
    this.#peersByPeerId.delete(peer.member.peerId)
    this.#newcomers.delete(peer)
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
    const { ranking = [] } = this.#ring ?? {}
    const surroundings = { peers: this.#peers, ranking, linkedManagers: managers.length }
    if (this.#ring !== undefined) this.#substitutes.update(surroundings)
    this.#hubs = this.#ring === undefined ? managers : this.#chooseHubs(linked)
    const neighbours = this.#ring?.nearest(1)
    const isFixed = ({ member: { role, nodeId } }: Peer): boolean =>
      role !== 'worker' || neighbours === undefined || neighbours.includes(nodeId)
    // These links come first, so that a new member counts as reachable only once its link is up.
    for (const peer of peers) if (isFixed(peer)) peer.setPermanent(true)
    this.#assignHubs(managers)
    const before = this.#chosen.join()
    this.#chosen = this.#substitutes.choose(surroundings)
    // The new substitutes may have links already, and then count as hubs.
    if (this.#chosen.join() !== before) this.onLinkChanged()
    const chosen = new Set([...this.#chosen, ...this.#gateways])
    for (const peer of peers) peer.setPermanent(isFixed(peer) || chosen.has(peer.member.nodeId))
    this.#scheduleSweep()
  }

  #countManagers(count: number): void {
    if (count > 0 || this.#linkedManagers > 0) this.#isSearching = count === 0
    if (count === 0 && this.#linkedManagers > 0) this.#probed.clear()
    this.#linkedManagers = count
  }

  /**
   * A dead member counts as reachable until every hub has noticed, so the hubs are preferably only
   * the managers and substitutes with fast links. While those may still be connecting to everyone,
   * or if there are none, the slow ones and any better connected worker count as well.
   */
  #chooseHubs(linked: readonly Peer[]): readonly Peer[] {
    const { announcements, clock } = this.#components
    const countOf = ({ member }: Peer): number =>
      announcements.linkCountOf(member.nodeId, this.#peers.size)
    const appointed = linked.filter(
      ({ member }) => member.role === 'manager' || this.#chosen.includes(member.nodeId),
    )
    const fast = appointed.filter(({ link }) => link?.isSlow === false)
    const isSettled = ({ link }: Peer): boolean =>
      clock.monotonicMs() - (link?.session?.upSinceMs ?? Infinity) >= HUB_WARM_UP_MS
    const most = Math.max(0, ...appointed.map(countOf))
    const hubs = fast.some((peer) => peer.member.role === 'manager' && isSettled(peer))
      ? fast
      : linked.filter((peer) => appointed.includes(peer) || countOf(peer) > most)
    return hubs.toSorted((a, b) => countOf(b) - countOf(a)).slice(0, HUBS_MAX)
  }

  /**
   * A newcomer connects to one manager first, which its join may keep too busy to count as a hub.
   * The other hubs have not lost the newcomer, so that manager's announcement still counts.
   */
  #assignHubs(managers: readonly Peer[]): void {
    const { announcements } = this.#components
    for (const [nodeId, peer] of this.#peers) {
      const reaches = ({ member: hub }: Peer): boolean =>
        announcements.claims(hub.nodeId, nodeId) || announcements.relayedBy(hub.nodeId).has(nodeId)
      if (this.#newcomers.has(peer) && (peer.ageMs >= HUB_WARM_UP_MS || this.#hubs.every(reaches)))
        this.#newcomers.delete(peer)
      const others = peer.isAnnounced && this.#newcomers.has(peer) ? managers : []
      peer.setHub((this.#hubs.find(reaches) ?? others.find(reaches))?.member.nodeId)
    }
  }

  /** Whether one of `hubs` has a direct link to the member. */
  #isClaimed(nodeId: string, hubs: readonly Peer[]): boolean {
    return hubs.some(({ member }) => this.#components.announcements.claims(member.nodeId, nodeId))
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
    if (dueMs < Infinity && dueMs >= (this.#sweep?.dueMs ?? Infinity)) return
    this.#sweep?.timer.cancel()
    this.#sweep = undefined
    if (dueMs < Infinity)
      this.#sweep = { dueMs, timer: clock.after(delayMs, () => this.#runSweep()) }
  }

  #sweepDelayMs(): number {
    if (this.#ring === undefined || this.#isClosed) return Infinity
    const { waitMs } = this.#substitutes
    if (waitMs > 0 && this.#lacksManagers) return waitMs
    if (this.#isSearching) return SEARCH_INTERVAL_MS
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
    this.plan()
    const isWaiting = this.#linkedManagers === 0 && this.#substitutes.waitMs > 0
    if (isWaiting || this.#substitutes.isSettling(this.#peers)) return
    // An unfinished handshake means that one end is busy, and more of them would make that worse.
    // A frozen member never finishes its handshake, so probes only become rare.
    const sinceProbeMs = this.#components.clock.monotonicMs() - this.#lastProbeMs
    const isBusy = this.#peers.values().some(({ isAnswering }) => isAnswering)
    if (!isBusy || sinceProbeMs >= this.#options.releaseAfterMs) this.#probeNext()
  }

  #checkLink(peer: Peer): void {
    const { link } = peer
    if (link === undefined) return
    if (link.session === undefined) {
      if (link.dialler.hasTriedAllAddresses && !peer.isAnnounced) peer.closeLink('unreachable')
    } else if (link.isInUse) peer.markUsed()
    else if (this.isUnneeded(peer)) void peer.release(this.#options.releaseAfterMs)
  }

  /**
   * Dials one unreachable worker, to which this node may have the only path. The likely substitutes
   * come first, and then the nearest workers. A new member is left to connect to the managers,
   * because otherwise the whole swarm would dial it at the same moment.
   */
  #probeNext(): void {
    const ageMinMs = this.#linkedManagers > 0 ? this.#options.releaseAfterMs : 0
    const order = [
      ...(this.#ring?.ranking.slice(0, HUBS_MIN) ?? []),
      ...(this.#ring?.nearest() ?? []),
    ]
    const next = order
      .flatMap((nodeId) => (this.#probed.has(nodeId) ? [] : (this.#peers.get(nodeId) ?? [])))
      .find((peer) => peer.link === undefined && !peer.isReachable && peer.ageMs >= ageMinMs)
    if (next === undefined) {
      this.#probed.clear()
      this.#isSearching = false
      return
    }
    this.#probed.add(next.member.nodeId)
    this.#lastProbeMs = this.#components.clock.monotonicMs()
    next.open().dialler.dialNow()
  }
}

function needsSweep(peer: Peer): boolean {
  return !peer.isPermanent && (peer.link !== undefined || !peer.isReachable)
}
