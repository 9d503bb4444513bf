/**
 * One published UDP port. Each client address and port has a session with its own link to one
 * backend, so that replies can be routed back. A session ends when it is idle, when its backend is
 * dropped, or when the backend refuses a datagram. In the last case the backend is avoided briefly
 * and the next datagram goes elsewhere.
 */
import type { Timer } from '../../base/clock.ts'
import type { VirtualServer } from '../interfaces.ts'
import { BackendSet, type BackendEntry } from './backend-set.ts'
import { SocketLink, StreamLink, type DatagramLink } from './datagram-link.ts'
import { dialDatagrams } from './dial.ts'
import { admitsClient, type Frontend, type FrontendContext } from './frontend.ts'
import { UdpListener, type UdpPeer } from './udp-listener.ts'
import { expectsLateReplies } from '../late-replies.ts'

/** A UDP virtual server. */
export class UdpFrontend implements Frontend {
  readonly #context: FrontendContext
  readonly #backends: BackendSet
  /** Sessions by client, ordered from least to most recently used. */
  readonly #sessions = new Map<string, UdpSession>()
  #server: VirtualServer
  readonly #listener: UdpListener
  readonly #idleMs: number
  #sweep: Timer | undefined
  #closed = false

  constructor(server: VirtualServer, context: FrontendContext) {
    this.#server = server
    this.#context = context
    const { scheduling, limits } = context
    this.#backends = new BackendSet(context, { scheduling, cooldownMs: limits.cooldownMs })
    this.#listener = new UdpListener(server, context, (data, peer) => this.#onDatagram(data, peer))
    this.#idleMs = expectsLateReplies('udp', server.port) ? limits.udpIdleMs : limits.dnsIdleMs
    this.update(server)
  }

  update(server: VirtualServer): void {
    this.#server = server
    this.#backends.update(server)
  }

  listen(): Promise<string | undefined> {
    return this.#listener.listen()
  }

  onHostAddressesChanged(): void {
    this.#listener.followHostAddresses()
  }

  /** Does nothing. UDP flows have no end to wait for, so they continue until `close`. */
  stopAccepting(): void {}

  async close(): Promise<void> {
    this.#closed = true
    this.#sweep?.cancel()
    for (const session of this.#sessions.values()) session.close()
    this.#sessions.clear()
    await this.#listener.close()
  }

  #onDatagram(datagram: Buffer, peer: UdpPeer): void {
    const key = `${peer.client.address} ${peer.client.port} ${peer.localAddress}`
    const session = this.#sessions.get(key) ?? this.#openSession(key, peer)
    if (session === undefined) return
    this.#touch(key, session)
    session.send(datagram)
  }

  #openSession(key: string, peer: UdpPeer): UdpSession | undefined {
    const { client } = peer
    if (!admitsClient(this.#server, client.address)) return undefined
    const entry = this.#backends.pick(new Set(), { remoteAddress: client.address })
    if (entry === undefined) return undefined
    const { limits } = this.#context
    if (this.#sessions.size >= limits.udpSessionsMax) this.#sessions.values().next().value?.close()
    const session = new UdpSession(entry, this.#context, {
      onReply: (reply) => {
        this.#touch(key, session)
        this.#listener.send(reply, peer)
      },
      onClose: (failed) => {
        if (failed) this.#backends.startCooldown(entry)
        if (this.#sessions.get(key) === session) this.#sessions.delete(key)
      },
    })
    this.#sessions.set(key, session)
    return session
  }

  /** Marks a session as the most recently used, and schedules the idle sweep. */
  #touch(key: string, session: UdpSession): void {
    if (session.closed) return
    session.usedMs = this.#context.clock.monotonicMs()
    this.#sessions.delete(key)
    this.#sessions.set(key, session)
    this.#scheduleSweep()
  }

  #scheduleSweep(): void {
    if (this.#sweep !== undefined || this.#closed) return
    const oldest = this.#sessions.values().next().value
    if (oldest === undefined) return
    const { clock } = this.#context
    const delayMs = oldest.usedMs + this.#idleMs - clock.monotonicMs()
    this.#sweep = clock.after(Math.max(1, delayMs), () => {
      this.#sweep = undefined
      this.#closeIdle()
      this.#scheduleSweep()
    })
  }

  #closeIdle(): void {
    const cutoffMs = this.#context.clock.monotonicMs() - this.#idleMs
    for (const session of this.#sessions.values()) {
      if (session.usedMs > cutoffMs) return
      session.close()
    }
  }
}

interface UdpSessionEvents {
  onReply(datagram: Uint8Array): void
  /** `failed` is true if the backend refused a datagram or is unreachable. */
  onClose(failed: boolean): void
}

/** The flow of datagrams between one client and one backend. */
class UdpSession {
  /** Monotonic time of the last datagram in either direction. */
  usedMs = 0
  readonly #entry: BackendEntry
  readonly #abortController = new AbortController()
  readonly #events: UdpSessionEvents
  readonly #link: DatagramLink
  #closed = false

  constructor(entry: BackendEntry, context: FrontendContext, events: UdpSessionEvents) {
    this.#entry = entry
    this.#events = events
    this.#link = this.#openLink(context)
    entry.users.add(this.#abortController)
    this.#abortController.signal.addEventListener('abort', () => this.close(), { once: true })
  }

  get closed(): boolean {
    return this.#closed
  }

  send(datagram: Uint8Array): void {
    this.#link.send(datagram)
  }

  close(): void {
    this.#end(false)
  }

  #openLink({ clock, dialer, limits }: FrontendContext): DatagramLink {
    const { backend } = this.#entry
    const pendingMax = limits.udpPendingMax
    const events = {
      onDatagram: (datagram: Uint8Array) => this.#events.onReply(datagram),
      onEnd: () => this.#end(true),
    }
    if (backend.local) return new SocketLink(backend, pendingMax, events)
    const dialLimits = {
      clock,
      signal: this.#abortController.signal,
      timeoutMs: limits.dialTimeoutMs,
    }
    return new StreamLink(dialDatagrams(backend, dialer, dialLimits), pendingMax, events)
  }

  #end(failed: boolean): void {
    if (this.#closed) return
    this.#closed = true
    this.#entry.users.delete(this.#abortController)
    this.#link.close()
    this.#abortController.abort(new Error('datagrams: session closed'))
    this.#events.onClose(failed)
  }
}
