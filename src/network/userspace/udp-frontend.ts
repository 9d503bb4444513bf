/**
 * One published UDP port. Each client address and port has a session with its own link to one
 * backend, so that replies can be routed back. A session ends when it is idle, when its backend is
 * dropped, or when the backend refuses a datagram. In the last case the backend is avoided briefly
 * and the next datagram goes elsewhere.
 *
 * Known weakness: on a wildcard address with several interfaces, the kernel chooses the source
 * address of replies.
 */
import { createSocket, type RemoteInfo, type Socket } from 'node:dgram'
import { isIPv6 } from 'node:net'
import { sendDatagram } from '../../base/datagram.ts'
import type { Timer } from '../../base/clock.ts'
import type { VirtualServer } from '../interfaces.ts'
import { BackendSet, type BackendEntry } from './backend-set.ts'
import { SocketLink, StreamLink, type DatagramLink } from './datagram-link.ts'
import { dialDatagrams } from './dial.ts'
import { admitsClient, describeBindError, type Frontend, type FrontendContext } from './frontend.ts'

/** A UDP virtual server. */
export class UdpFrontend implements Frontend {
  readonly #context: FrontendContext
  readonly #backends: BackendSet
  /** Sessions by client, ordered from least to most recently used. */
  readonly #sessions = new Map<string, UdpSession>()
  #server: VirtualServer
  #socket: Socket | undefined
  #binding: Promise<string | undefined> | undefined
  #sweep: Timer | undefined
  #closed = false

  constructor(server: VirtualServer, context: FrontendContext) {
    this.#server = server
    this.#context = context
    const { scheduling, limits } = context
    this.#backends = new BackendSet(context, { scheduling, cooldownMs: limits.cooldownMs })
    this.update(server)
  }

  update(server: VirtualServer): void {
    this.#server = server
    this.#backends.update(server)
  }

  async listen(): Promise<string | undefined> {
    if (this.#socket === undefined && !this.#closed) {
      this.#binding ??= this.#bind().finally(() => {
        this.#binding = undefined
      })
    }
    return await this.#binding
  }

  /** Does nothing. UDP flows have no end to wait for, so they continue until `close`. */
  stopAccepting(): void {}

  async close(): Promise<void> {
    this.#closed = true
    this.#sweep?.cancel()
    for (const session of this.#sessions.values()) session.close()
    this.#sessions.clear()
    const socket = this.#socket
    const stopped = new Promise<void>((resolve) => {
      if (socket === undefined) resolve()
      else socket.close(() => resolve())
    })
    await Promise.all([stopped, this.#binding])
  }

  #bind(): Promise<string | undefined> {
    return new Promise((resolve) => {
      const { address, port } = this.#server
      const socket = createSocket(
        isIPv6(address) ? { type: 'udp6', ipv6Only: true } : { type: 'udp4' },
      )
      socket.once('error', (error) => {
        socket.close()
        resolve(describeBindError(this.#server, error))
      })
      socket.bind({ address, port }, () => {
        socket.removeAllListeners('error')
        socket.on('error', (err) => this.#context.log.warn({ err, port }, 'udp socket failed'))
        socket.on('message', (datagram, client) => this.#onDatagram(socket, datagram, client))
        if (this.#closed) socket.close()
        else this.#socket = socket
        resolve(undefined)
      })
    })
  }

  #onDatagram(socket: Socket, datagram: Buffer, client: RemoteInfo): void {
    const key = `${client.address} ${client.port}`
    const session = this.#sessions.get(key) ?? this.#openSession(socket, key, client)
    if (session === undefined) return
    this.#touch(key, session)
    session.send(datagram)
  }

  #openSession(socket: Socket, key: string, client: RemoteInfo): UdpSession | undefined {
    if (!admitsClient(this.#server, client.address)) return undefined
    const entry = this.#backends.pick(new Set(), { remoteAddress: client.address })
    if (entry === undefined) return undefined
    const { limits } = this.#context
    if (this.#sessions.size >= limits.udpSessionsMax) this.#sessions.values().next().value?.close()
    const session = new UdpSession(entry, this.#context, {
      onReply: (reply) => {
        this.#touch(key, session)
        // A client that has gone away is not an error, and other failures surface on the socket.
        if (!this.#closed) sendDatagram(socket, reply, client, () => {})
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
    const { clock, limits } = this.#context
    const delayMs = oldest.usedMs + limits.udpIdleMs - clock.monotonicMs()
    this.#sweep = clock.after(Math.max(1, delayMs), () => {
      this.#sweep = undefined
      this.#closeIdle()
      this.#scheduleSweep()
    })
  }

  #closeIdle(): void {
    const cutoffMs = this.#context.clock.monotonicMs() - this.#context.limits.udpIdleMs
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
