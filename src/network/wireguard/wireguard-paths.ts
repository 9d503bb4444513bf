/**
 * Which nodes are reached by WireGuard. Two nodes swap their public keys over the mesh, which
 * proves who speaks, whenever their link or a key is new. A tunnel counts as open once large
 * packets have crossed it both ways, and while small ones do (`../paths/tunnel-trial.ts`); else the
 * mesh carries the packets. Each end decides for itself, and takes packets by either way.
 *
 * Metered links get no tunnel: its handshakes and trials would cost more than their whole budget.
 */
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { PlanePeer, DesiredPlane, WireguardPeers } from '../plane/desired-plane.ts'
import type { Echo, EchoAnswer } from '../paths/echo-socket.ts'
import type { WayComponents } from '../paths/overlay-paths.ts'
import { TunnelTrial } from '../paths/tunnel-trial.ts'
import type { Tunnels } from './kernel-tunnels.ts'
import { endOf } from './layout.ts'

/** Method by which keys are swapped: question and answer are a key, or empty for none. */
export const KEYS_METHOD = 'network.wireguard'

const KEY = /^[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=$/

/** What the ways are found with. */
export interface WireguardComponents extends Omit<WayComponents, 'links'> {
  readonly links: Pick<WayComponents['links'], 'linkTo' | 'meteredMs' | 'onChange'>
  /** Asks {@link WireguardWays.answer} of another node. @throws UNAVAILABLE, … */
  readonly swapKeys: (nodeId: string, key: string) => Promise<unknown>
  /** {@link WireguardWays.peers} has changed. */
  readonly changed: () => void
}

interface Peer {
  readonly key: string | undefined
  readonly trial: TunnelTrial
  /** What the running trial depends on; another text: it begins anew. */
  tried: string
}

/** The tunnels to all other nodes. */
export class WireguardWays {
  readonly #components: WireguardComponents
  readonly #unfollow: () => void
  readonly #peers = new Map<string, Peer>()
  /** The key that each node with a link was told. */
  readonly #told = new Map<string, string>()
  /** Ends of the plane's peers, by node id. */
  #ends: ReadonlyMap<string, string> = new Map()
  #own: { readonly key: string; readonly echo: Echo } | undefined
  #followed: Pick<Tunnels, 'key'> | undefined

  constructor(components: WireguardComponents) {
    this.#components = components
    this.#unfollow = components.links.onChange(() => this.#greetAll())
  }

  /** What the kernel should have. */
  get peers(): WireguardPeers {
    return new Map([...this.#peers].map(([id, { key }]) => [id, { key, isOpen: this.isOpen(id) }]))
  }

  /** Whether packets to this node take WireGuard. */
  isOpen(nodeId: string): boolean {
    return this.#peers.get(nodeId)?.trial.passing === 'all'
  }

  /** Takes a node's key and gives ours. A node that has none yet asks by itself once it has. */
  answer(nodeId: string, key: unknown): string {
    this.#learn(nodeId, key)
    return this.#keyFor(nodeId)
  }

  /** The kernel has this plane and these tunnels. Calls must not overlap. @throws NetlinkError */
  async follow(
    wanted: Pick<DesiredPlane, 'tunnelAddress' | 'peers'>,
    tunnels: Omit<Tunnels, 'inner'> | undefined,
  ): Promise<void> {
    if (tunnels === this.#followed) return
    if (tunnels?.key !== this.#own?.key) this.#reset()
    if (tunnels === undefined) return
    const { key } = tunnels
    const onAnswer = (answer: EchoAnswer): void => this.#onAnswer(answer)
    this.#own ??= { key, echo: await this.#components.openEcho(endOf(wanted), onAnswer) }
    this.#followed = tunnels
    this.#ends = new Map(wanted.peers.map((peer) => [peer.nodeId, endOf(peer)]))
    for (const id of this.#peers.keys()) if (!this.#ends.has(id)) this.#forget(id)
    for (const peer of wanted.peers) this.#maybeTry(peer, tunnels)
    this.#greetAll()
  }

  /** Stops; the tunnels stay. No `follow` may be running. */
  close(): void {
    this.#unfollow()
    this.#reset()
  }

  /** Begins a trial once the kernel has the peer's key, and again when its way is new. */
  #maybeTry({ nodeId, underlayAddress }: PlanePeer, { peers, mtu }: Omit<Tunnels, 'inner'>): void {
    const made = peers.get(nodeId)
    const peer = this.#peers.get(nodeId) ?? this.#add(nodeId, made?.key, made?.isOpen)
    const tried = `${underlayAddress} ${mtu}`
    if (peer.key === undefined || peer.key !== made?.key || peer.tried === tried) return
    peer.tried = tried
    peer.trial.begin(mtu)
  }

  #reset(): void {
    const hadPeers = this.#peers.size > 0
    for (const id of this.#peers.keys()) this.#forget(id)
    this.#own?.echo.close()
    this.#own = undefined
    this.#followed = undefined
    if (hadPeers) this.#components.changed()
  }

  #forget(nodeId: string): void {
    this.#peers.get(nodeId)?.trial.pause()
    this.#peers.delete(nodeId)
    this.#told.delete(nodeId)
  }

  #add(nodeId: string, key: string | undefined, isOpen = false): Peer {
    const { clock, log, changed } = this.#components
    const parts = {
      clock,
      ask: (bytes: number) => this.#own?.echo.ask(this.#ends.get(nodeId) ?? '', bytes),
      changed: () => {
        log.info({ peer: nodeId, isOpen: this.isOpen(nodeId) }, 'a WireGuard tunnel has changed')
        changed()
      },
      restMs: () => 0,
    }
    const peer = { key, trial: new TunnelTrial(parts, isOpen ? 'all' : 'none'), tried: '' }
    this.#peers.set(nodeId, peer)
    return peer
  }

  #keyFor(nodeId: string): string {
    return this.#components.links.meteredMs(nodeId) > 0 ? '' : (this.#own?.key ?? '')
  }

  #greetAll(): void {
    for (const nodeId of this.#peers.keys()) {
      const key = this.#keyFor(nodeId)
      if (this.#components.links.linkTo(nodeId) === 'none') this.#told.delete(nodeId)
      else if (this.#told.get(nodeId) !== key) void this.#greet(nodeId, key)
    }
  }

  /** After a failure it is tried again when the plane is next compared with the kernel. */
  async #greet(nodeId: string, key: string): Promise<void> {
    const { swapKeys, log } = this.#components
    this.#told.set(nodeId, key)
    try {
      const theirs = await swapKeys(nodeId, key)
      // A daemon that has just started has no key yet, while its kernel still has the tunnel.
      if (theirs !== '' || key === '') this.#learn(nodeId, theirs)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#told.delete(nodeId)
      log.debug({ peer: nodeId, err: errorText(error) }, 'cannot swap WireGuard keys')
    }
  }

  #learn(nodeId: string, said: unknown): void {
    const known = this.#peers.get(nodeId)
    const isUsable = typeof said === 'string' && KEY.test(said) && this.#keyFor(nodeId) !== ''
    const key = isUsable ? said : undefined
    if (known === undefined || known.key === key) return
    // The kernel knows a peer by its key: another node's would take that node's tunnel away.
    if (key !== undefined && this.#peers.values().some((peer) => peer.key === key)) return
    known.trial.pause()
    this.#add(nodeId, key)
    this.#components.changed()
  }

  #onAnswer({ from, bytes }: EchoAnswer): void {
    for (const [nodeId, { trial, tried }] of this.#peers) {
      if (this.#ends.get(nodeId) === from && tried !== '') trial.onAnswer(bytes)
    }
  }
}
