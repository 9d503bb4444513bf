/**
 * The set of peers that this member connects to. It holds the members of the configuration (or an
 * explicit list from the transport's owner), plus non-members that have connected to us. A
 * non-member may be a leader that is about to add this member, or a removed member that has yet to
 * learn of its removal. Non-members are forgotten when they disconnect.
 */
import { NON_MEMBERS_MAX } from '../runtime/options.ts'
import type { ServerId } from '../runtime/interfaces.ts'
import type { CloseReason } from './tcp-connection.ts'
import type { Dialer } from './tcp-dial.ts'
import { TcpPeer, type PeerComponents } from './tcp-peer.ts'

/** The local identity, and the callback for lost connections. */
interface PeersSettings {
  readonly dialer: Dialer
  readonly onUnreachable: (id: ServerId, reason: CloseReason) => void
}

/** Outgoing connections, by server ID. */
export class TcpPeers {
  readonly #components: PeerComponents
  readonly #settings: PeersSettings
  #members = new Map<ServerId, TcpPeer>()
  readonly #nonMembers = new Map<ServerId, TcpPeer>()
  /** Whether the owner has set the peers explicitly. */
  #isExplicit = false

  constructor(components: PeerComponents, settings: PeersSettings) {
    this.#components = components
    this.#settings = settings
  }

  get(id: ServerId): TcpPeer | undefined {
    return this.#members.get(id) ?? this.#nonMembers.get(id)
  }

  /** Sets the peers explicitly. From then on, the configuration is ignored. */
  setExplicit(addresses: ReadonlyMap<ServerId, string>): void {
    this.#isExplicit = true
    for (const [id, peer] of this.#replace(addresses)) this.#drop(id, peer)
  }

  /** Updates the peers from the configuration, unless they were set explicitly. */
  setFromConfiguration(addresses: ReadonlyMap<ServerId, string>): void {
    if (this.#isExplicit) return
    for (const [id, peer] of this.#replace(addresses)) {
      if (addresses.has(id)) peer.close()
      else this.#addNonMember(id, peer)
    }
  }

  /** Handles an incoming connection from `id`, which listens on `address`. */
  onIncoming(id: ServerId, address: string | undefined): void {
    const existing = this.get(id)
    existing?.resetBackoff()
    if (existing === undefined && address !== undefined)
      this.#addNonMember(id, this.#connect(id, address))
  }

  tick(): void {
    for (const peer of this.#all()) peer.tick()
  }

  close(): void {
    for (const peer of this.#all()) peer.close()
    this.#members.clear()
    this.#nonMembers.clear()
  }

  #all(): readonly TcpPeer[] {
    return [...this.#members.values(), ...this.#nonMembers.values()]
  }

  /** Connects to `addresses` and returns the previous peers that are no longer in use. */
  #replace(addresses: ReadonlyMap<ServerId, string>): ReadonlyMap<ServerId, TcpPeer> {
    const before = this.#members
    this.#members = new Map()
    for (const [id, address] of addresses) {
      if (id === this.#settings.dialer.id) continue
      const existing = before.get(id) ?? this.#nonMembers.get(id)
      if (existing?.address === address) {
        this.#members.set(id, existing)
        before.delete(id)
      } else {
        this.#nonMembers.get(id)?.close()
        this.#members.set(id, this.#connect(id, address))
      }
      this.#nonMembers.delete(id)
    }
    return before
  }

  #connect(id: ServerId, address: string): TcpPeer {
    const { dialer, onUnreachable } = this.#settings
    return new TcpPeer(this.#components, {
      dialer,
      id,
      address,
      onUnreachable: (reason) => {
        const nonMember = this.#nonMembers.get(id)
        if (nonMember !== undefined) this.#drop(id, nonMember)
        onUnreachable(id, reason)
      },
    })
  }

  #addNonMember(id: ServerId, peer: TcpPeer): void {
    const [oldest] = this.#nonMembers
    if (oldest !== undefined && this.#nonMembers.size >= NON_MEMBERS_MAX) this.#drop(...oldest)
    this.#nonMembers.set(id, peer)
  }

  #drop(id: ServerId, peer: TcpPeer): void {
    peer.close()
    this.#nonMembers.delete(id)
  }
}
