/**
 * Sends datagrams to one task, either through a local socket or framed on a stream to the task's
 * node. A link queues a bounded number of datagrams while it is connecting or the stream is full,
 * and drops the rest, as UDP allows.
 */
import { createSocket, type Socket } from 'node:dgram'
import { isIPv6 } from 'node:net'
import type { RemoteConnection } from '../interfaces.ts'
import { encodeFrame, readFrames } from './datagram-frame.ts'
import type { SocketAddress } from './dial.ts'

/** The link from one client to one task. */
export interface DatagramLink {
  send(datagram: Uint8Array): void
  close(): void
}

/**
 * A link's callbacks. `onEnd` is called at most once, and no callback follows it. It is not called
 * when the owner calls `close`.
 */
interface DatagramEvents {
  onDatagram(datagram: Uint8Array): void
  /** Called if the task refused a datagram or the link broke. */
  onEnd(): void
}

/** A link over a local socket. The socket is connected so that ECONNREFUSED is reported. */
export class SocketLink implements DatagramLink {
  readonly #socket: Socket
  readonly #pendingMax: number
  readonly #events: DatagramEvents
  /** Datagrams queued until the socket connects; undefined afterwards. */
  #pending: Uint8Array[] | undefined = []
  #closed = false

  constructor(target: SocketAddress, pendingMax: number, events: DatagramEvents) {
    this.#pendingMax = pendingMax
    this.#events = events
    this.#socket = createSocket({ type: isIPv6(target.address) ? 'udp6' : 'udp4' })
    this.#socket.on('error', () => this.#end())
    this.#socket.on('message', (datagram) => events.onDatagram(datagram))
    this.#socket.once('connect', () => this.#onConnected())
    this.#socket.connect(target.port, target.address)
  }

  send(datagram: Uint8Array): void {
    if (this.#closed) return
    if (this.#pending === undefined) {
      this.#socket.send(datagram, (error) => {
        if (error !== null) this.#end()
      })
    } else if (this.#pending.length < this.#pendingMax) this.#pending.push(datagram)
  }

  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#socket.close()
  }

  #onConnected(): void {
    const waiting = this.#pending ?? []
    this.#pending = undefined
    for (const datagram of waiting) this.send(datagram)
  }

  #end(): void {
    if (this.#closed) return
    this.close()
    this.#events.onEnd()
  }
}

/** A link that sends frames on a stream, which may still be opening. */
export class StreamLink implements DatagramLink {
  readonly #events: DatagramEvents
  readonly #pendingMax: number
  /** Datagrams waiting to be written to the stream. */
  readonly #pending: Uint8Array[] = []
  #connection: RemoteConnection | undefined
  #writing = false
  #closed = false

  /** The owner must abort `connecting` when it closes the link. */
  constructor(connecting: Promise<RemoteConnection>, pendingMax: number, events: DatagramEvents) {
    this.#events = events
    this.#pendingMax = pendingMax
    void this.#run(connecting)
  }

  send(datagram: Uint8Array): void {
    if (this.#closed || this.#pending.length >= this.#pendingMax) return
    this.#pending.push(datagram)
    void this.#write()
  }

  close(): void {
    this.#closed = true
    this.#pending.length = 0
    this.#connection?.abort(new Error('datagrams: session closed'))
  }

  /** Reads until the stream ends, and reports the end unless `close` caused it. */
  async #run(connecting: Promise<RemoteConnection>): Promise<void> {
    try {
      const connection = await connecting
      this.#connection = connection
      if (this.#closed) this.close()
      void this.#write()
      for await (const datagram of readFrames(connection.source)) this.#events.onDatagram(datagram)
    } catch {
      // The cause does not matter for datagrams. The end of the link is reported below.
    }
    this.#end()
  }

  async #write(): Promise<void> {
    const connection = this.#connection
    if (connection === undefined || this.#writing) return
    this.#writing = true
    try {
      for (;;) {
        const datagram = this.#pending.shift()
        if (datagram === undefined) break
        await connection.write(encodeFrame(datagram))
      }
    } catch {
      // The reader usually sees the same failure. Ending the link here covers a stream that breaks
      // in only one direction.
      this.#end()
    }
    this.#writing = false
  }

  #end(): void {
    if (this.#closed) return
    this.close()
    this.#events.onEnd()
  }
}

/** Relays datagrams between a stream and a local task until either ends or `signal` aborts. */
export function relayDatagrams(
  connection: RemoteConnection,
  target: SocketAddress,
  options: { readonly signal: AbortSignal; readonly pendingMax: number },
): Promise<void> {
  const { signal, pendingMax } = options
  return new Promise((resolve) => {
    const finish = (): void => {
      signal.removeEventListener('abort', finish)
      socket.close()
      stream.close()
      resolve()
    }
    const socket: DatagramLink = new SocketLink(target, pendingMax, {
      onDatagram: (datagram) => stream.send(datagram),
      onEnd: finish,
    })
    const stream: DatagramLink = new StreamLink(Promise.resolve(connection), pendingMax, {
      onDatagram: (datagram) => socket.send(datagram),
      onEnd: finish,
    })
    signal.addEventListener('abort', finish, { once: true })
    if (signal.aborted) finish()
  })
}
