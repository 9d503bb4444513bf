/**
 * Chooses the path by which this node's kernel reaches the tasks on each other node. The default is
 * the overlay tunnel. If the tunnel is blocked (by NAT, by a firewall, or because two sites use the
 * same private range), packets are sent over the mesh instead. A tunnel is probed
 * (`tunnel-prober.ts`) only while the mesh can reach the node. Otherwise there is no
 * alternative to the tunnel, so the path is left unchanged.
 *
 * This class wraps the mesh's links, and reports a path change to their listeners as a link change.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { PeerLinks } from '../network.ts'
import type { PeerRelays } from '../plane/plane-reconciler.ts'
import type { DesiredDataPlane } from '../plane/desired-plane.ts'
import type { LinkState } from '../servers/usable-links.ts'
import type { EchoSocket, EchoReply } from './echo-socket.ts'
import { LinkChecks } from './link-checks.ts'
import { OPEN_CHECK_MS, TunnelProber, type TunnelReachability } from './tunnel-prober.ts'

/**
 * A node with more unconfirmed peers than this is probably behind NAT. A link to each would need a
 * relay, and the relays cannot carry one for every pair of nodes.
 */
export const UNCONFIRMED_PEERS_MAX = 16

/** On a metered link, a tunnel is probed at most once in this many keepalive intervals. */
const METERED_PROBE_INTERVALS = 8

/** Time for both ends to set up the fallback path, because the peer's probes may end later. */
export const FALLBACK_SETUP_MS = 3_000

/** Well below the minute after which the mesh releases an unused link. */
export const KEEP_LINK_MS = 20_000

/** The mesh's links. */
export interface PathLinks extends PeerLinks, PeerRelays {
  /**
   * Whether the peer answers echo requests through the tunnel, whichever path it otherwise uses.
   */
  answersEcho(nodeId: string): boolean
  /** The keepalive interval of an idle metered link, or 0 if the link is not metered. */
  meteredMs(nodeId: string): number
  /** Makes sure that there is a link to the peer, which shows whether it needs a relay. */
  checkLink(nodeId: string): void
}

export interface PathComponents {
  readonly clock: Pick<Clock, 'after' | 'monotonicMs'>
  readonly log: Logger
  readonly links: PathLinks
  /** Whether the mesh can carry the packets to a node if its tunnel is blocked. */
  readonly hasFallback: (nodeId: string) => boolean
  /** Opens an echo socket that sends from `address`. @throws NetlinkError */
  readonly openEcho: (address: string, onReply: (reply: EchoReply) => void) => Promise<EchoSocket>
}

/** The part of the desired data plane that tunnels depend on. */
type DesiredTunnels = Pick<DesiredDataPlane, 'tunnelAddress' | 'vxlan' | 'peers'>

interface Peer {
  readonly prober: TunnelProber
  /**
   * Whether the node joined later than this one and has not replied yet. It may be slow to start,
   * and will check its links by itself, so the whole swarm need not dial it.
   */
  isNew: boolean
  /** Whether the tunnel has yet to answer, after a join, a lost link or unanswered probes. */
  isSilent: boolean
  /** Set for `FALLBACK_SETUP_MS` after the tunnel was found to be blocked. */
  fallbackTimer?: Timer | undefined
  tunnelAddress: string
  /**
   * A key for everything that the tunnel depends on. When it changes, the tunnel is probed again.
   */
  pathKey: string
}

/** The paths to all other nodes. */
export class OverlayPaths implements PeerLinks, PeerRelays {
  /** The links as balancers and DNS see them, which includes whether each tunnel answers. */
  readonly tested: PeerLinks = {
    linkTo: (nodeId) => this.#testedLinkTo(nodeId),
    reachabilityOf: (nodeId) => this.reachabilityOf(nodeId),
    onChange: (listener) => {
      this.#silenceListeners.add(listener)
      const unsubscribe = this.onChange(listener)
      return () => {
        this.#silenceListeners.delete(listener)
        unsubscribe()
      }
    },
  }
  readonly #silenceListeners = new Set<() => void>()
  readonly #components: PathComponents
  readonly #peers = new Map<string, Peer>()
  /** The peers that have neither answered a probe nor sent packets over the mesh. */
  readonly #unconfirmed = new Set<string>()
  readonly #listeners = new Set<() => void>()
  readonly #unsubscribe: () => void
  readonly #linkChecks: LinkChecks
  #echo: { readonly address: string; readonly opened: Promise<EchoSocket | undefined> } | undefined
  #openedEcho: EchoSocket | undefined
  #dataPlane: { readonly desired: DesiredTunnels; readonly mtu: number } | undefined
  #usesMeshCarrier = false
  #checkedAllMs = Number.NEGATIVE_INFINITY
  #keepTimer: Timer | undefined
  #isClosed = false

  constructor(components: PathComponents) {
    this.#components = components
    this.#linkChecks = new LinkChecks(components.clock, (id) => components.links.checkLink(id))
    this.#unsubscribe = components.links.onChange(() => this.#probeChangedPaths())
  }

  /**
   * Whether this node sends or accepts overlay packets over the mesh. Once true, it stays true
   * until the daemon restarts, because connections that started on that path must stay on it.
   */
  get carries(): boolean {
    return this.#usesMeshCarrier
  }

  linkTo(nodeId: string): LinkState {
    return this.#components.links.linkTo(nodeId)
  }

  relayTo(nodeId: string): string | undefined {
    return this.#components.links.relayTo(nodeId)
  }

  /** Returns which packet sizes the tunnel to a node delivers, according to the probes. */
  reachabilityOf(nodeId: string): TunnelReachability {
    return this.#peers.get(nodeId)?.prober.reachability ?? 'all'
  }

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener)
    const unsubscribe = this.#components.links.onChange(listener)
    return () => {
      this.#listeners.delete(listener)
      unsubscribe()
    }
  }

  /** Whether a link to the node should be opened only once there are packets for it. */
  defersLink(nodeId: string): boolean {
    if (this.#unconfirmed.size <= UNCONFIRMED_PEERS_MAX) return false
    return this.#unconfirmed.has(nodeId) && this.#components.hasFallback(nodeId)
  }

  /** Records that a node is sending packets over the mesh, so this node must accept them. */
  onMeshPackets(nodeId: string): void {
    this.#peers.get(nodeId)?.prober.assumeBlocked()
    this.#confirm(nodeId)
    if (this.#usesMeshCarrier) return
    this.#usesMeshCarrier = true
    this.#notify()
  }

  /** Records the data plane state that was applied to the kernel, and the overlay's MTU. */
  follow(desired: DesiredTunnels, mtu: number): void {
    // The data plane may finish applying a change after this object was closed.
    if (this.#isClosed) return
    const isFirst = this.#dataPlane === undefined
    this.#dataPlane = { desired, mtu }
    const current = new Set(desired.peers.map(({ nodeId }) => nodeId))
    for (const nodeId of this.#peers.keys()) if (!current.has(nodeId)) this.#removePeer(nodeId)
    this.#probeChangedPaths()
    this.#keepRoutedLinks()
    if (!isFirst) return
    // Tunnels outlive the daemon, so a restart must not move any traffic.
    for (const peer of this.#peers.values()) Object.assign(peer, { isNew: false, isSilent: false })
  }

  close(): void {
    this.#isClosed = true
    this.#unsubscribe()
    this.#linkChecks.close()
    this.#keepTimer?.cancel()
    for (const nodeId of this.#peers.keys()) this.#removePeer(nodeId)
    this.#dataPlane = undefined
    this.#closeEcho()
  }

  /**
   * The kernel sends packets through the relay of a link without using the link itself. The mesh
   * must not release such a link, because the route would go with it.
   */
  #keepRoutedLinks(): void {
    if (this.#routedPeers().length === 0) return
    const { clock, links } = this.#components
    this.#keepTimer ??= clock.after(KEEP_LINK_MS, () => {
      this.#keepTimer = undefined
      for (const { nodeId } of this.#routedPeers()) links.checkLink(nodeId)
      this.#keepRoutedLinks()
    })
  }

  #routedPeers(): DesiredTunnels['peers'] {
    return (this.#dataPlane?.desired.peers ?? []).filter(
      ({ nodeId, nextHop, tunnelAddress }) =>
        nextHop !== tunnelAddress && this.reachabilityOf(nodeId) === 'all',
    )
  }

  #testedLinkTo(nodeId: string): LinkState {
    const peer = this.#peers.get(nodeId)
    if (peer?.isSilent !== true || peer.pathKey === '') return this.linkTo(nodeId)
    const hasFallback = peer.prober.reachability !== 'all' && peer.fallbackTimer === undefined
    if (hasFallback) return this.linkTo(nodeId)
    return peer.isNew ? 'joining' : 'silent'
  }

  #setSilent(peer: Peer, isSilent: boolean): void {
    if (peer.isSilent === isSilent) return
    peer.isSilent = isSilent
    for (const listener of this.#silenceListeners) listener()
  }

  #confirm(nodeId: string): void {
    const wasDeferring = this.#unconfirmed.size > UNCONFIRMED_PEERS_MAX
    if (!this.#unconfirmed.delete(nodeId) || !wasDeferring) return
    for (const listener of this.#silenceListeners) listener()
  }

  /** Starts probing each tunnel whose path has changed. */
  #probeChangedPaths(): void {
    if (this.#dataPlane === undefined) return
    const { desired, mtu } = this.#dataPlane
    const { links } = this.#components
    for (const { nodeId, tunnelAddress, underlayAddress, nextHop } of desired.peers) {
      const link = links.linkTo(nodeId)
      const canProbe = underlayAddress !== undefined && links.answersEcho(nodeId)
      const endpoints = [desired.vxlan.underlayAddress, underlayAddress, nextHop, mtu]
      const pathKey =
        link === 'none' || !canProbe ? '' : [link, tunnelAddress, ...endpoints].join(' ')
      const peer = this.#peers.get(nodeId) ?? this.#addPeer(nodeId, tunnelAddress)
      if (pathKey === peer.pathKey) continue
      Object.assign(peer, { pathKey, tunnelAddress })
      // The node may be rebooting, in which case its link returns before its tunnel does.
      if (link === 'none' || peer.isNew) this.#setSilent(peer, true)
      if (pathKey === '') peer.prober.pause()
      else void this.#startProbing(peer, desired.tunnelAddress, mtu)
    }
  }

  #removePeer(nodeId: string): void {
    const peer = this.#peers.get(nodeId)
    if (peer === undefined) return
    peer.pathKey = ''
    peer.prober.pause()
    peer.fallbackTimer?.cancel()
    this.#linkChecks.cancel(nodeId)
    this.#peers.delete(nodeId)
    this.#unconfirmed.delete(nodeId)
  }

  #addPeer(nodeId: string, tunnelAddress: string): Peer {
    const prober = new TunnelProber({
      clock: this.#components.clock,
      sendProbe: (bytes) => this.#openedEcho?.send(peer.tunnelAddress, bytes),
      changed: () => this.#onProbeResult(nodeId, peer),
      onSilence: (isSilent) => this.#setSilent(peer, isSilent),
      onDoubt: () => {
        if (!peer.isNew) this.#onDoubt(nodeId)
      },
      position: this.#peers.size,
      tunnelCount: () => this.#peers.size,
      minIntervalMs: () => METERED_PROBE_INTERVALS * this.#components.links.meteredMs(nodeId),
    })
    const peer: Peer = { prober, isNew: true, isSilent: false, tunnelAddress, pathKey: '' }
    this.#peers.set(nodeId, peer)
    this.#unconfirmed.add(nodeId)
    return peer
  }

  /**
   * Faults seldom affect only one tunnel, so the others are checked too, unless they are metered.
   */
  #onDoubt(nodeId: string): void {
    const { clock, links } = this.#components
    if (!this.defersLink(nodeId)) this.#linkChecks.request(nodeId)
    if (clock.monotonicMs() - this.#checkedAllMs < OPEN_CHECK_MS) return
    this.#checkedAllMs = clock.monotonicMs()
    for (const [id, { prober, pathKey }] of this.#peers) {
      if (pathKey !== '' && links.meteredMs(id) === 0) prober.checkNow()
    }
  }

  /**
   * Opens the echo socket if necessary and starts probing a peer. Never rejects: a node that cannot
   * send probes assumes that its tunnels work.
   */
  async #startProbing(peer: Peer, address: string, mtu: number): Promise<void> {
    const { pathKey } = peer
    if (this.#echo?.address !== address) {
      this.#closeEcho()
      this.#echo = { address, opened: this.#openEchoSocket(address) }
    }
    this.#openedEcho = await this.#echo.opened
    if (this.#openedEcho === undefined) this.#setSilent(peer, false)
    else if (peer.pathKey === pathKey) peer.prober.begin(mtu)
  }

  async #openEchoSocket(address: string): Promise<EchoSocket | undefined> {
    const { openEcho, log } = this.#components
    try {
      return await openEcho(address, ({ from, bytes }) => this.#onReply(from, bytes))
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.warn({ err: error }, 'cannot probe the overlay tunnels to other nodes')
      return undefined
    }
  }

  #closeEcho(): void {
    const echo = this.#echo
    this.#echo = undefined
    this.#openedEcho = undefined
    void echo?.opened.then((opened) => opened?.close())
  }

  #onReply(from: string, bytes: number): void {
    for (const [nodeId, peer] of this.#peers) {
      if (peer.tunnelAddress !== from || peer.pathKey === '') continue
      this.#linkChecks.cancel(nodeId)
      peer.isNew = false
      peer.prober.onReply(bytes)
      this.#confirm(nodeId)
    }
  }

  #onProbeResult(nodeId: string, peer: Peer): void {
    const passing = this.reachabilityOf(nodeId)
    if (passing !== 'all') this.#usesMeshCarrier = true
    if (passing !== 'all' && peer.isSilent) {
      peer.fallbackTimer ??= this.#components.clock.after(FALLBACK_SETUP_MS, () => {
        peer.fallbackTimer = undefined
        this.#setSilent(peer, false)
      })
    }
    this.#components.log.info({ peer: nodeId, passing }, 'overlay path to a node changed')
    this.#keepRoutedLinks()
    this.#notify()
  }

  #notify(): void {
    for (const listener of this.#listeners) listener()
  }
}
