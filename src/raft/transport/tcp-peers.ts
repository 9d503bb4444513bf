/**
 * Whom this member calls: the members of the configuration, or those whom its owner names instead;
 * and strangers that called. One of these may be a leader that is about to add this member, and who
 * left the configuration still has to learn of it; they are forgotten when they hang up.
 */
import { NON_MEMBERS_MAX } from '../runtime/options.ts'
import type { ServerId } from '../runtime/ports.ts'
import type { CloseReason } from './tcp-connection.ts'
import type { Caller } from './tcp-dial.ts'
import { TcpPeer, type PeerComponents } from './tcp-peer.ts'

/** Who calls, and who is told when a connection is lost. */
interface PeersSettings {
  readonly caller: Caller
  readonly onUnreachable: (id: ServerId, reason: CloseReason) => void
}

/** Connections to others, by their ids. */
export class TcpPeers {
  readonly #components: PeerComponents
  readonly #settings: PeersSettings
  #members = new Map<ServerId, TcpPeer>()
  readonly #strangers = new Map<ServerId, TcpPeer>()
  /** The owner has named whom to call. */
  #isNamed = false

  constructor(components: PeerComponents, settings: PeersSettings) {
    this.#components = components
    this.#settings = settings
  }

  get(id: ServerId): TcpPeer | undefined {
    return this.#members.get(id) ?? this.#strangers.get(id)
  }

  /** The owner names whom to call; from then on the configuration does not. */
  name(addresses: ReadonlyMap<ServerId, string>): void {
    this.#isNamed = true
    for (const [id, peer] of this.#replace(addresses)) this.#drop(id, peer)
  }

  /** The configuration names whom to call. */
  follow(addresses: ReadonlyMap<ServerId, string>): void {
    if (this.#isNamed) return
    for (const [id, peer] of this.#replace(addresses)) {
      if (addresses.has(id)) peer.close()
      else this.#keep(id, peer)
    }
  }

  /** `id` called, and says where it can be called. */
  onCall(id: ServerId, address: string | undefined): void {
    const known = this.get(id)
    known?.nudge()
    if (known === undefined && address !== undefined) this.#keep(id, this.#call(id, address))
  }

  tick(): void {
    for (const peer of this.#all()) peer.tick()
  }

  close(): void {
    for (const peer of this.#all()) peer.close()
    this.#members.clear()
    this.#strangers.clear()
  }

  #all(): readonly TcpPeer[] {
    return [...this.#members.values(), ...this.#strangers.values()]
  }

  /** Calls those at `addresses`; returns who was called before and is not any more. */
  #replace(addresses: ReadonlyMap<ServerId, string>): ReadonlyMap<ServerId, TcpPeer> {
    const before = this.#members
    this.#members = new Map()
    for (const [id, address] of addresses) {
      if (id === this.#settings.caller.id) continue
      const known = before.get(id) ?? this.#strangers.get(id)
      if (known?.address === address) {
        this.#members.set(id, known)
        before.delete(id)
      } else {
        this.#strangers.get(id)?.close()
        this.#members.set(id, this.#call(id, address))
      }
      this.#strangers.delete(id)
    }
    return before
  }

  #call(id: ServerId, address: string): TcpPeer {
    const { caller, onUnreachable } = this.#settings
    return new TcpPeer(this.#components, {
      caller,
      id,
      address,
      onUnreachable: (reason) => {
        const stranger = this.#strangers.get(id)
        if (stranger !== undefined) this.#drop(id, stranger)
        onUnreachable(id, reason)
      },
    })
  }

  #keep(id: ServerId, peer: TcpPeer): void {
    const [oldest] = this.#strangers
    if (oldest !== undefined && this.#strangers.size >= NON_MEMBERS_MAX) this.#drop(...oldest)
    this.#strangers.set(id, peer)
  }

  #drop(id: ServerId, peer: TcpPeer): void {
    peer.close()
    this.#strangers.delete(id)
  }
}
