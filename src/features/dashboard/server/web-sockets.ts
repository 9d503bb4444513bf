/**
 * Accepts WebSockets, sends with backpressure, and closes those that stop responding.
 *
 * Streams use them because all of a browser's tabs share six HTTP/1.1 connections to a host.
 */
import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { WebSocketServer, type WebSocket } from 'ws'
import type { Clock } from '../../../base/clock.ts'
import { rejectOnAbort } from '../../../base/deadline.ts'
import { SwarmError } from '../../../base/errors.ts'

const PROTOCOL = 'skein'

/** A browser that has not answered a ping by the time of the next one is disconnected. */
export const PING_INTERVAL_MS = 60_000

/** The time that a browser gets to confirm a close. */
const CLOSE_TIMEOUT_MS = 2_000

/** A larger message closes the WebSocket. The largest ones are text pasted into a shell. */
const MESSAGE_BYTES_MAX = 1024 * 1024

const CLOSE_NORMAL = 1000
const CLOSE_FAILED = 1011

/** Returns the session token, which browsers can send only as a subprotocol. */
export function offeredToken({ headers }: IncomingMessage): string | undefined {
  const offers = (headers['sec-websocket-protocol'] ?? '').split(',').map((text) => text.trim())
  return offers.find((offer) => offer !== PROTOCOL)
}

export class WebSockets {
  readonly #clock: Clock
  readonly #server = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    // Browsers send no pings, and the answers to a client that does not read would pile up.
    autoPong: false,
    maxPayload: MESSAGE_BYTES_MAX,
    // The fastest level, because the node's CPU may be slower than its network.
    perMessageDeflate: { zlibDeflateOptions: { level: 1 } },
    handleProtocols: (offers) => offers.has(PROTOCOL) && PROTOCOL,
  })

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Completes the handshake and calls `serve`. An invalid handshake gets an HTTP error instead. */
  accept(message: IncomingMessage, connection: Duplex, serve: (channel: Channel) => void): void {
    this.#server.handleUpgrade(message, connection, Buffer.alloc(0), (socket) => {
      serve(new Channel(this.#clock, socket))
    })
  }
}

/** An open WebSocket. */
export class Channel {
  readonly socket: WebSocket
  readonly #clock: Clock
  readonly #closed = new AbortController()

  constructor(clock: Clock, socket: WebSocket) {
    this.socket = socket
    this.#clock = clock
    let isAlive = true
    const ping = (): void => {
      // While the socket is paused, a pong cannot be read.
      if (isAlive || socket.isPaused) socket.ping()
      else socket.terminate()
      isAlive = false
      timer = clock.after(PING_INTERVAL_MS, ping)
    }
    let timer = clock.after(PING_INTERVAL_MS, ping)
    socket.on('pong', () => (isAlive = true))
    // The library closes the socket after a protocol error.
    socket.on('error', () => this.#closed.abort(disconnected()))
    socket.once('close', () => {
      timer.cancel()
      this.#closed.abort(disconnected())
    })
  }

  get closed(): AbortSignal {
    return this.#closed.signal
  }

  /**
   * Sends each chunk as a binary message, and takes the next only when the kernel has accepted it.
   * @throws the reason of `signal`, even while the browser is not reading
   */
  async sendAll(chunks: AsyncIterable<Uint8Array>, signal: AbortSignal): Promise<void> {
    for await (const chunk of chunks) {
      signal.throwIfAborted()
      const sent = Promise.withResolvers<void>()
      this.socket.send(chunk, (error) => (error ? sent.reject(disconnected()) : sent.resolve()))
      await rejectOnAbort(signal, sent.promise)
    }
  }

  /** Closes the socket, after sending `last` as a text message if it is given. */
  close(outcome: 'done' | 'failed', last?: object): void {
    const { socket } = this
    if (socket.readyState === socket.CLOSED) return
    if (last !== undefined) socket.send(JSON.stringify(last))
    socket.resume()
    socket.close(outcome === 'done' ? CLOSE_NORMAL : CLOSE_FAILED)
    // After a normal end, a slow link may still have output to deliver.
    if (outcome === 'done') return
    const timer = this.#clock.after(CLOSE_TIMEOUT_MS, () => socket.terminate())
    socket.once('close', () => timer.cancel())
  }
}

function disconnected(): SwarmError {
  return new SwarmError('ABORTED', 'the browser disconnected')
}
