/**
 * Runs this node's links. It creates the ones that the topology asks for, checks their liveness,
 * shares the dial slots between them, and connects them to the tunnels and the announcements.
 */
import * as z from 'zod'
import type { Timer } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { Semaphore } from '../../base/semaphore.ts'
import { meteredHeartbeatMs } from '../links/heartbeat-intervals.ts'
import type { LinkComponents, LinkEvents, LinkSelf, LinkTimers } from '../links/link-interfaces.ts'
import { Link } from '../links/link.ts'
import type { LossReason, Session } from '../links/session.ts'
import type { Duplex, Member, Mesh, PeerState, RequestOptions } from '../interfaces.ts'
import type { RaftReceiver } from '../raft/raft-lane.ts'
import type { RequestHandlers } from '../streams/control-lane.ts'
import type { StreamHeader } from '../streams/duplex-stream.ts'
import type { Host } from '../transport/host.ts'
import { Tunnels, type TunnelTransport } from '../tunnel/tunnels.ts'
import { RELEASE_METHOD, unreachableError, type Peer } from './peer.ts'
import { FULL_MESH_MEMBERS_MAX, Topology } from './topology.ts'
import { ignored, meshMethod } from '../../base/mesh-method.ts'
import type { BaseComponents } from '../../base/components.ts'

/** Method that tells a hub that the caller has lost its link to the member named in the body. */
const SUSPECT_METHOD = meshMethod({
  name: 'mesh.suspect',
  callers: 'members',
  request: () => z.string(),
  response: ignored,
})

/**
 * Number of times that the links are checked per `deadAfterMs`, the time after which a silent peer
 * is declared dead.
 */
const TICKS_PER_DEADLINE = 6

/**
 * Maximum number of concurrent dials. Without a limit, the nodes of a site that comes back after a
 * power cut would spend their CPU time on handshakes that time out.
 */
const PARALLEL_DIALS_MAX = 8

/**
 * If more links than this are down, they are not redialled early and each waits for its own backoff
 * timer. Otherwise this node would do nothing but dial.
 */
const EARLY_REDIAL_LINKS_MAX = 32

/**
 * How much longer a busy member may stay silent in a large swarm, where dropping it would make
 * dozens of nodes dial it again. A small swarm prefers to replace a frozen leader quickly.
 */
const BUSY_ALLOWANCE_MS = 15_000

/**
 * If a manager closes its connection, its daemon has most likely exited. A worker in a large swarm
 * waits this long before it looks for a tunnel, because the other managers may be in an election.
 */
const CLOSED_MANAGER_WAIT_MS = 10_000

interface Components extends BaseComponents, Pick<Mesh, 'handle' | 'handleStream'> {
  readonly host: Host
  readonly handlers: RequestHandlers
  readonly raft: RaftReceiver
  openStream(session: Session, header: StreamHeader, options: RequestOptions): Promise<Duplex>
  onPeer(state: PeerState): void
}

export class LinkManager {
  readonly #components: Components
  readonly #self: LinkSelf
  readonly #timers: LinkTimers
  readonly #topology: Topology
  readonly #tunnels: Tunnels
  readonly #dialSlots = new Semaphore(PARALLEL_DIALS_MAX)
  /** Links to managers do not queue behind the others, because elections depend on them. */
  readonly #managerDialSlots = new Semaphore(PARALLEL_DIALS_MAX)
  /** Behind NAT, the dials of relayed links time out forever, and would starve all the others. */
  readonly #relayedDialSlots = new Semaphore(PARALLEL_DIALS_MAX)
  readonly #tunnelSlots = new Semaphore(PARALLEL_DIALS_MAX)
  /** The links that exist, which on a worker are far fewer than the members. */
  readonly #links = new Set<Link>()
  #tickTimer: Timer | undefined
  /** Whether this node's own connection is metered, which makes all of its links metered. */
  #isMetered = false
  #isClosed = false

  constructor(components: Components, self: LinkSelf, timers: LinkTimers) {
    const { clock, log, host } = components
    this.#components = components
    this.#self = self
    this.#timers = timers
    const transport = this.#tunnelTransport()
    const onLinksChanged = (nodeId: string): void => this.#onAnnouncement(nodeId)
    this.#tunnels = new Tunnels(self, { clock, log, transport, host, onLinksChanged })
    this.#topology = new Topology(
      {
        clock,
        log,
        announcements: this.#tunnels.links,
        meteredMs: (member) => this.#meteredMs(member),
        createLink: (peer) => this.#createLink(peer),
        onChange: (state) => components.onPeer(state),
      },
      { self: self.nodeId, releaseAfterMs: timers.releaseAfterMs },
    )
    components.handle(RELEASE_METHOD, (_, from) => this.#onRelease(from))
    components.handle(SUSPECT_METHOD, (nodeId) => {
      this.linkTo(nodeId)?.suspect()
      return null
    })
  }

  /** All members except this node, by node ID. */
  get peers(): ReadonlyMap<string, Peer> {
    return this.#topology.peers
  }

  withPeerId(peerId: string): Peer | undefined {
    return this.#topology.withPeerId(peerId)
  }

  linkTo(nodeId: string): Link | undefined {
    return this.peers.get(nodeId)?.link
  }

  setMembers(members: readonly Member[]): void {
    if (this.#isClosed) return
    const { nodeId } = this.#self
    this.#isMetered = members.some((member) => member.nodeId === nodeId && member.isMetered)
    this.#topology.setMembers(members)
    this.#tunnels.membersChanged()
    this.#topology.plan()
    for (const link of this.#links) link.updateHeartbeatInterval()
  }

  close(): void {
    this.#isClosed = true
    this.#tickTimer?.cancel()
    this.#dialSlots.close()
    this.#managerDialSlots.close()
    this.#relayedDialSlots.close()
    this.#tunnelSlots.close()
    this.#tunnels.close()
    this.#topology.close()
  }

  #meteredMs({ isMetered = false }: Member): number {
    return isMetered || this.#isMetered ? meteredHeartbeatMs(this.peers.size) : 0
  }

  #dialSlotsFor({ member, link }: Peer): Semaphore {
    if (member.role === 'manager') return this.#managerDialSlots
    return link?.session?.via === undefined ? this.#dialSlots : this.#relayedDialSlots
  }

  #createLink(peer: Peer): Link {
    const { clock, random, log, handlers, host } = this.#components
    let noTunnelUntilMs = Number.NEGATIVE_INFINITY
    // If every worker searched for a route to each dead node, the hubs would do little else.
    const mayTunnel = (): boolean =>
      (peer.isPermanent || peer.isAnnounced) &&
      clock.monotonicMs() >= noTunnelUntilMs &&
      !this.#isOutOfReach(peer.member)
    const components: LinkComponents = {
      clock,
      random,
      log,
      handlers,
      slots: { take: () => this.#dialSlotsFor(peer).take() },
      dial: (peerId, address, { signal, extend }) => host.dial(address, peerId, signal, extend),
      tunnel: async (nodeId) => (mayTunnel() ? this.#tunnels.open(nodeId) : undefined),
      tunnelSlots: this.#tunnelSlots,
      heartbeatMs: (member) => this.#meteredMs(member),
      busyAllowanceMs: () => (this.peers.size < FULL_MESH_MEMBERS_MAX ? 0 : BUSY_ALLOWANCE_MS),
      disconnect: (peerId, cause) => {
        this.#links.delete(link)
        host.hangUp(peerId, cause)
      },
    }
    const { nodeId } = peer.member
    const events: LinkEvents = {
      onChange: (isNews) => {
        this.#onLinkChanged()
        if (peer.onLinkUp(isNews)) this.#redialOthers()
      },
      onLost: (reason) => {
        if (reason === 'closed' && peer.member.role === 'manager' && this.#topology.hubs.length > 0)
          noTunnelUntilMs = clock.monotonicMs() + CLOSED_MANAGER_WAIT_MS
        this.#onLost(peer, reason)
      },
      onRaftFrame: (body) => this.#components.raft.onFrame(nodeId, body),
      onBusy: () => this.#scheduleTick(),
    }
    const timers = this.#timers
    const waitMs = Math.max(0, timers.newMemberYieldMs - peer.ageMs)
    const link = new Link(peer.member, this.#self, components, { timers, events, waitMs })
    this.#links.add(link)
    return link
  }

  /**
   * Whether the announcements rule out a route. In a sparse mesh, a node that can reach a manager
   * has a link to it and announces that link, even if it is relayed.
   */
  #isOutOfReach({ role, nodeId }: Member): boolean {
    if (role !== 'manager' || !this.#topology.isSparse) return false
    return !this.#tunnels.links.isAnnounced(nodeId)
  }

  #onLinkChanged(): void {
    if (this.#isClosed) return
    this.#tunnels.links.changed()
    this.#topology.onLinkChanged()
  }

  #onLost(peer: Peer, reason: LossReason): void {
    const { nodeId, role } = peer.member
    this.#onLinkChanged()
    const isFailure = peer.onLinkDown(reason)
    this.#components.raft.onLost(nodeId, reason)
    if (!isFailure || role !== 'worker') return
    for (const hub of this.#topology.announcersOf(peer)) void this.#reportLoss(hub, nodeId)
  }

  /** Never rejects. If the report is lost, the hub notices the failure by itself, only later. */
  async #reportLoss(hub: Peer, nodeId: string): Promise<void> {
    try {
      await hub.link?.control?.request(SUSPECT_METHOD, nodeId)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      const fields = { peer: hub.member.nodeId, err: error }
      this.#components.log.debug(fields, 'could not report a lost link')
    }
  }

  #onRelease(nodeId: string): boolean {
    const peer = this.peers.get(nodeId)
    if (peer === undefined || !this.#topology.isUnneeded(peer)) return false
    peer.expectRelease()
    return true
  }

  #onAnnouncement(nodeId: string): void {
    const peer = this.peers.get(nodeId)
    if (peer !== undefined) this.#topology.onAnnouncement(peer)
    for (const link of this.#links) if (link.session === undefined) link.dialler.retryTunnelSoon()
  }

  /**
   * Redials the other members early when one peer returns, because those behind the same uplink may
   * have returned too.
   */
  #redialOthers(): void {
    const links = [...this.#links].filter((link) => link.direct === undefined)
    if (links.length > EARLY_REDIAL_LINKS_MAX) return
    for (const link of links) link.dialler.retrySoon()
  }

  #tunnelTransport(): TunnelTransport {
    const components = this.#components
    const existing = <T>(nodeId: string, connection: T | undefined): T => {
      if (connection !== undefined) return connection
      throw this.peers.has(nodeId) ? unreachableError(nodeId) : notMemberError(nodeId)
    }
    return {
      members: () => [...this.peers.keys()],
      peerIdOf: (nodeId) => this.peers.get(nodeId)?.member.peerId,
      neighbours: () =>
        [...this.#links]
          .flatMap((link) => link.neighbour ?? [])
          .filter(({ via }) => via === undefined || this.#topology.isSparse),
      request: async (nodeId, method, body, options) =>
        existing(nodeId, this.linkTo(nodeId)?.session?.control).request(method, body, options),
      openStream: async (nodeId, method, header, options = {}) => {
        const session = existing(nodeId, this.linkTo(nodeId)?.direct)
        return components.openStream(session, { method: method.name, header }, options)
      },
      handle: (method, handler) => components.handle(method, handler),
      handleStream: (method, handler) => components.handleStream(method, handler),
    }
  }

  /** Schedules the next check of the links. The checks repeat until every connection is idle. */
  #scheduleTick(): void {
    if (this.#tickTimer !== undefined || this.#isClosed) return
    const { clock } = this.#components
    const intervalMs = this.#timers.deadAfterMs / TICKS_PER_DEADLINE
    const dueMs = clock.monotonicMs() + intervalMs
    this.#tickTimer = clock.after(intervalMs, () => {
      this.#tickTimer = undefined
      const stalledMs = Math.max(0, clock.monotonicMs() - dueMs)
      const links = [...this.#links]
      for (const link of links) link.tick(stalledMs)
      if (links.some((link) => !link.isIdle)) this.#scheduleTick()
    })
  }
}

export function notMemberError(nodeId: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `node ${nodeId} is not a member`)
}
