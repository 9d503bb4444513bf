/**
 * By which way this node's kernel reaches the tasks of each other node: the overlay's tunnel, or,
 * where that does not get through (address translation, two sites with one private range, a
 * firewall), the mesh. A tunnel is asked whether it does (`tunnel-trial.ts`) while the nodes have a
 * link; without one there is no other way either, and all stays as it is.
 *
 * It stands between the mesh's links and those who follow them: a way that changed is a link that
 * changed.
 */
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { PeerLinks } from '../network.ts'
import type { PeerRelays } from '../plane/plane-reconciler.ts'
import type { DesiredPlane } from '../plane/desired-plane.ts'
import type { LinkState } from '../servers/desired-servers.ts'
import type { Echo, EchoAnswer } from './echo-socket.ts'
import { TunnelTrial } from './tunnel-trial.ts'
import type { Passing } from './tunnel-trial.ts'

/** Where each message costs, a tunnel is looked at once in so many beats of the link. */
const METERED_RESTS = 8

/** Links of the mesh. */
export interface WayLinks extends PeerLinks, PeerRelays {
  /** Whether the other end answers requests by the tunnel, whatever way else it takes. */
  answersEcho(nodeId: string): boolean
  /** Time between two messages of the idle link where each costs; 0 where none does. */
  meteredMs(nodeId: string): number
}

/** What the ways are found with. */
export interface WayComponents {
  readonly clock: Pick<Clock, 'after'>
  readonly log: Logger
  readonly links: WayLinks
  /** Opens what asks from an address. @throws NetlinkError */
  readonly openEcho: (address: string, onAnswer: (answer: EchoAnswer) => void) => Promise<Echo>
}

/** The part of the plane that tunnels depend on. */
type TunnelledPlane = Pick<DesiredPlane, 'tunnelAddress' | 'vxlan' | 'peers'>

interface Peer {
  readonly trial: TunnelTrial
  tunnelAddress: string
  /** What its tunnel depends on; another text: it may be another way. */
  way: string
}

/** The ways to all other nodes. */
export class OverlayWays implements PeerLinks, PeerRelays {
  readonly #components: WayComponents
  readonly #peers = new Map<string, Peer>()
  readonly #listeners = new Set<() => void>()
  readonly #unfollow: () => void
  #echo: { readonly address: string; readonly opened: Promise<Echo | undefined> } | undefined
  #asker: Echo | undefined
  #plane: { readonly wanted: TunnelledPlane; readonly mtu: number } | undefined
  #carries = false
  #isClosed = false

  constructor(components: WayComponents) {
    this.#components = components
    this.#unfollow = components.links.onChange(() => this.#look())
  }

  /**
   * Whether this node carries packets over the mesh. Once it has, it does until it starts again:
   * connections that began by that way end by it.
   */
  get carries(): boolean {
    return this.#carries
  }

  linkTo(nodeId: string): LinkState {
    return this.#components.links.linkTo(nodeId)
  }

  relayTo(nodeId: string): string | undefined {
    return this.#components.links.relayTo(nodeId)
  }

  /** What the tunnel to a node lets through, as far as is known. */
  passingTo(nodeId: string): Passing {
    return this.#peers.get(nodeId)?.trial.passing ?? 'all'
  }

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener)
    const undo = this.#components.links.onChange(listener)
    return () => {
      this.#listeners.delete(listener)
      undo()
    }
  }

  /** A node sends packets by the mesh: this one must take them. */
  carryFrom(nodeId: string): void {
    this.#peers.get(nodeId)?.trial.doubt()
    if (this.#carries) return
    this.#carries = true
    this.#tell()
  }

  /** The kernel has this plane, whose largest packets have `mtu` bytes. */
  follow(wanted: TunnelledPlane, mtu: number): void {
    // The plane may have been in the middle of something.
    if (this.#isClosed) return
    this.#plane = { wanted, mtu }
    const there = new Set(wanted.peers.map(({ nodeId }) => nodeId))
    for (const nodeId of this.#peers.keys()) if (!there.has(nodeId)) this.#forget(nodeId)
    this.#look()
  }

  close(): void {
    this.#isClosed = true
    this.#unfollow()
    for (const nodeId of this.#peers.keys()) this.#forget(nodeId)
    this.#plane = undefined
    this.#closeEcho()
  }

  /** Has each tunnel tried whose way is new. */
  #look(): void {
    if (this.#plane === undefined) return
    const { wanted, mtu } = this.#plane
    const { links } = this.#components
    for (const { nodeId, tunnelAddress, underlayAddress, nextHop } of wanted.peers) {
      const link = links.linkTo(nodeId)
      const isTried = underlayAddress !== undefined && links.answersEcho(nodeId)
      const ends = [wanted.vxlan.underlayAddress, underlayAddress, nextHop, mtu]
      const way = link === 'none' || !isTried ? '' : [link, tunnelAddress, ...ends].join(' ')
      const peer = this.#peers.get(nodeId) ?? this.#added(nodeId, tunnelAddress)
      if (way === peer.way) continue
      Object.assign(peer, { way, tunnelAddress })
      if (way === '') peer.trial.pause()
      else void this.#begin(peer, wanted.tunnelAddress, mtu)
    }
  }

  #forget(nodeId: string): void {
    const peer = this.#peers.get(nodeId)
    if (peer === undefined) return
    peer.way = ''
    peer.trial.pause()
    this.#peers.delete(nodeId)
  }

  #added(nodeId: string, tunnelAddress: string): Peer {
    const trial = new TunnelTrial({
      clock: this.#components.clock,
      ask: (bytes) => this.#asker?.ask(peer.tunnelAddress, bytes),
      changed: () => this.#onPassing(nodeId),
      restMs: () => METERED_RESTS * this.#components.links.meteredMs(nodeId),
    })
    const peer: Peer = { trial, tunnelAddress, way: '' }
    this.#peers.set(nodeId, peer)
    return peer
  }

  /** Never rejects: a node that cannot ask trusts its tunnels. */
  async #begin(peer: Peer, address: string, mtu: number): Promise<void> {
    const { way } = peer
    if (this.#echo?.address !== address) {
      this.#closeEcho()
      this.#echo = { address, opened: this.#open(address) }
    }
    this.#asker = await this.#echo.opened
    if (this.#asker !== undefined && peer.way === way) peer.trial.begin(mtu)
  }

  async #open(address: string): Promise<Echo | undefined> {
    const { openEcho, log } = this.#components
    try {
      return await openEcho(address, ({ from, bytes }) => this.#onAnswer(from, bytes))
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.warn({ err: errorText(error) }, 'cannot find out whether the overlay reaches other nodes')
      return undefined
    }
  }

  #closeEcho(): void {
    const echo = this.#echo
    this.#echo = undefined
    this.#asker = undefined
    void echo?.opened.then((opened) => opened?.close())
  }

  #onAnswer(from: string, bytes: number): void {
    for (const { tunnelAddress, trial, way } of this.#peers.values()) {
      if (tunnelAddress === from && way !== '') trial.onAnswer(bytes)
    }
  }

  #onPassing(nodeId: string): void {
    const passing = this.passingTo(nodeId)
    if (passing !== 'all') this.#carries = true
    this.#components.log.info({ peer: nodeId, passing }, 'the overlay reaches a node otherwise')
    this.#tell()
  }

  #tell(): void {
    for (const listener of this.#listeners) listener()
  }
}
