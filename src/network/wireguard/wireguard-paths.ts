/**
 * Determines which nodes are reached over WireGuard. Whenever their link or a key changes, two
 * nodes exchange public keys over the mesh, which authenticates both nodes. A tunnel counts as open
 * once large packets have crossed it in both directions, and stays open as long as small packets
 * still cross it (`../paths/tunnel-prober.ts`). While a tunnel is not open, the mesh carries the
 * packets. Each node decides independently and accepts packets on both paths.
 *
 * Metered links get no tunnel, because a tunnel's handshakes and probes would exceed such a link's
 * entire traffic budget.
 */
import * as z from 'zod'
import { isSwarmError } from '../../base/errors.ts'
import type { DataPlanePeer } from '../plane/desired-peers.ts'
import type { DesiredDataPlane, WireguardPeers } from '../plane/desired-plane.ts'
import type { EchoSocket, EchoReply } from '../paths/echo-socket.ts'
import type { PathComponents } from '../paths/overlay-paths.ts'
import { TunnelProber } from '../paths/tunnel-prober.ts'
import type { Tunnels } from './kernel-tunnels.ts'
import { wireguardAddress } from './layout.ts'
import { meshMethod } from '../../base/mesh-method.ts'

/**
 * The key exchange method. The request and the response are each a public key, or an empty string
 * if the sender has no key to offer.
 */
export const KEYS_METHOD = meshMethod({
  name: 'network.wireguard',
  callers: 'members',
  request: () => z.string(),
  response: () => z.string(),
})

const KEY_PATTERN = /^[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=$/

export interface WireguardComponents extends Omit<PathComponents, 'links' | 'hasFallback'> {
  readonly links: Pick<PathComponents['links'], 'linkTo' | 'meteredMs' | 'onChange'>
  /** Whether a key exchange must wait, because it would open a link that nothing else needs. */
  readonly defersLink: (nodeId: string) => boolean
  /** Calls {@link WireguardPaths.handleKeyExchange} on another node. @throws UNAVAILABLE, … */
  readonly exchangeKeys: (nodeId: string, key: string) => Promise<string>
  /** Called when {@link WireguardPaths.peers} changes. */
  readonly changed: () => void
}

interface Peer {
  readonly key: string | undefined
  readonly prober: TunnelProber
  /**
   * Identifies the inputs of the running probe (the peer's address and the MTU). When it changes,
   * probing restarts.
   */
  probeKey: string
}

/** The tunnels to all other nodes. */
export class WireguardPaths {
  readonly #components: WireguardComponents
  readonly #unsubscribe: () => void
  readonly #peers = new Map<string, Peer>()
  /** The key that was last sent to each linked node. */
  readonly #sentKeys = new Map<string, string>()
  /** The peers' WireGuard addresses, by node ID. */
  #addresses: ReadonlyMap<string, string> = new Map()
  #own: { readonly key: string; readonly echo: EchoSocket } | undefined
  #appliedTunnels: Pick<Tunnels, 'key'> | undefined

  constructor(components: WireguardComponents) {
    this.#components = components
    this.#unsubscribe = components.links.onChange(() => this.#exchangeAll())
  }

  /** The desired peer state for the kernel. */
  get peers(): WireguardPeers {
    return new Map([...this.#peers].map(([id, { key }]) => [id, { key, isOpen: this.isOpen(id) }]))
  }

  /** Whether packets to the node use WireGuard. */
  isOpen(nodeId: string): boolean {
    return this.#peers.get(nodeId)?.prober.reachability === 'all'
  }

  /**
   * Records another node's key and returns this node's key. If this node has no key yet, it starts
   * an exchange of its own once it has one.
   */
  handleKeyExchange(nodeId: string, key: string): string {
    this.#recordKey(nodeId, key)
    return this.#keyFor(nodeId)
  }

  /**
   * Records the desired state and the tunnels that were applied to the kernel. Calls must not
   * overlap.
   * @throws NetlinkError
   */
  async follow(
    desired: Pick<DesiredDataPlane, 'tunnelAddress' | 'peers'>,
    tunnels: Omit<Tunnels, 'inner'> | undefined,
  ): Promise<void> {
    if (tunnels === this.#appliedTunnels) return
    if (tunnels?.key !== this.#own?.key) this.#reset()
    if (tunnels === undefined) return
    const { key } = tunnels
    const onReply = (reply: EchoReply): void => this.#onReply(reply)
    this.#own ??= {
      key,
      echo: await this.#components.openEcho(wireguardAddress(desired), onReply),
    }
    this.#appliedTunnels = tunnels
    this.#addresses = new Map(desired.peers.map((peer) => [peer.nodeId, wireguardAddress(peer)]))
    for (const id of this.#peers.keys()) if (!this.#addresses.has(id)) this.#forget(id)
    for (const peer of desired.peers) this.#maybeStartProbing(peer, tunnels)
    this.#exchangeAll()
  }

  /** Stops probing and leaves the tunnels in place. No `follow` call may be running. */
  close(): void {
    this.#unsubscribe()
    this.#reset()
  }

  /** Starts probing once the kernel has the peer's key, and again whenever the path changes. */
  #maybeStartProbing(
    { nodeId, underlayAddress }: DataPlanePeer,
    { peers, mtu }: Omit<Tunnels, 'inner'>,
  ): void {
    const configured = peers.get(nodeId)
    const peer = this.#peers.get(nodeId) ?? this.#add(nodeId, configured?.key, configured?.isOpen)
    const probeKey = `${underlayAddress} ${mtu}`
    if (peer.key === undefined || peer.key !== configured?.key || peer.probeKey === probeKey) return
    peer.probeKey = probeKey
    peer.prober.begin(mtu)
  }

  #reset(): void {
    const hadPeers = this.#peers.size > 0
    for (const id of this.#peers.keys()) this.#forget(id)
    this.#own?.echo.close()
    this.#own = undefined
    this.#appliedTunnels = undefined
    if (hadPeers) this.#components.changed()
  }

  #forget(nodeId: string): void {
    this.#peers.get(nodeId)?.prober.pause()
    this.#peers.delete(nodeId)
    this.#sentKeys.delete(nodeId)
  }

  #add(nodeId: string, key: string | undefined, isOpen = false): Peer {
    const { clock, log, changed } = this.#components
    const components = {
      clock,
      sendProbe: (bytes: number) => this.#own?.echo.send(this.#addresses.get(nodeId) ?? '', bytes),
      changed: () => {
        log.info({ peer: nodeId, isOpen: this.isOpen(nodeId) }, 'WireGuard tunnel state changed')
        changed()
      },
      position: this.#peers.size,
      tunnelCount: () => this.#peers.size,
      minIntervalMs: () => 0,
    }
    const peer: Peer = {
      key,
      prober: new TunnelProber(components, isOpen ? 'all' : 'none'),
      probeKey: '',
    }
    this.#peers.set(nodeId, peer)
    return peer
  }

  #keyFor(nodeId: string): string {
    return this.#components.links.meteredMs(nodeId) > 0 ? '' : (this.#own?.key ?? '')
  }

  #exchangeAll(): void {
    const { links, defersLink } = this.#components
    for (const nodeId of this.#peers.keys()) {
      const key = this.#keyFor(nodeId)
      const isDeferred = defersLink(nodeId) && !this.isOpen(nodeId)
      if (links.linkTo(nodeId) === 'none') this.#sentKeys.delete(nodeId)
      else if (!isDeferred && this.#sentKeys.get(nodeId) !== key)
        void this.#exchangeKeys(nodeId, key)
    }
  }

  /**
   * Exchanges keys with a node. A failed exchange is retried at the data plane's next full resync
   * with the kernel.
   */
  async #exchangeKeys(nodeId: string, key: string): Promise<void> {
    const { exchangeKeys, log } = this.#components
    this.#sentKeys.set(nodeId, key)
    try {
      const peerKey = await exchangeKeys(nodeId, key)
      // A daemon that has just started has no key yet, although its kernel still has the tunnel.
      if (peerKey !== '' || key === '') this.#recordKey(nodeId, peerKey)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#sentKeys.delete(nodeId)
      log.debug({ peer: nodeId, err: error }, 'cannot exchange WireGuard keys')
    }
  }

  #recordKey(nodeId: string, received: string): void {
    const existing = this.#peers.get(nodeId)
    const isUsable = KEY_PATTERN.test(received) && this.#keyFor(nodeId) !== ''
    const key = isUsable ? received : undefined
    if (existing === undefined || existing.key === key) return
    // The kernel identifies peers by key, so accepting a duplicate would hijack another node's
    // tunnel.
    if (key !== undefined && this.#peers.values().some((peer) => peer.key === key)) return
    existing.prober.pause()
    this.#add(nodeId, key)
    this.#components.changed()
  }

  #onReply({ from, bytes }: EchoReply): void {
    for (const [nodeId, { prober, probeKey }] of this.#peers) {
      if (this.#addresses.get(nodeId) === from && probeKey !== '') prober.onReply(bytes)
    }
  }
}
