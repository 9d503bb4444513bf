/**
 * An HTTP server that owns the connections and serialises replies. The caller decides where it
 * listens and supplies the replies.
 *
 * Invariants: when a client disconnects, its request is aborted; `close` ends open streams, gives
 * requests in flight `CLOSE_GRACE_MS` to finish, and leaves no open handles.
 */
import { once } from 'node:events'
import type { IncomingMessage, Server, ServerResponse as Response } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Clock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import type { Reply } from './reply.ts'
import { FRAMED_HEADER } from './stream-frames.ts'
import { runSession, writeReply, type ReplyTarget } from './write-reply.ts'

/**
 * Loaded without `import`, which would evaluate every export of the module. Some exports of
 * `node:http` load an entire WebSocket client, 17 MB that Skein never uses.
 */
const { createServer, ServerResponse } = process.getBuiltinModule('node:http')

/** How long `close` waits for requests in flight before it closes their connections. */
const CLOSE_GRACE_MS = 3000

/**
 * There is no request timeout, so that uploads can take any time. The keep-alive timeout lets
 * clients keep connections open between polls. Filters that list many objects produce long URLs,
 * hence the large header limit (in bytes).
 */
const HTTP_OPTIONS = {
  requestTimeout: 0,
  keepAliveTimeout: 60_000,
  maxHeaderSize: 256 * 1024,
  // Docker upgrades to `tcp` to carry a process's streams. No other protocol is supported.
  shouldUpgradeCallback: ({ headers }: IncomingMessage) => headers.upgrade === 'tcp',
} as const

/** Supplies the server's replies. */
interface HttpHandler {
  /** Returns the headers that every reply includes. */
  headers(): Readonly<Record<string, string>>
  /**
   * Returns the reply to a request, and must handle operational errors itself. The signal aborts
   * when the client disconnects or the server closes.
   */
  handle(message: IncomingMessage, signal: AbortSignal): Promise<Reply>
  /**
   * Takes over a connection that asks for an upgrade, or returns the reply that refuses it. If this
   * is omitted, `handle` receives such requests.
   */
  upgrade?(message: IncomingMessage, connection: Duplex, signal: AbortSignal): Reply | undefined
}

/** Serves HTTP on whichever address its {@link listener} is bound to. */
export class HttpServer implements AsyncDisposable {
  readonly listener: Server
  readonly #components: { readonly clock: Clock; readonly log: Logger }
  readonly #handler: HttpHandler
  readonly #closing = new AbortController()
  /** Upgraded connections, which the listener does not close by itself. */
  readonly #upgraded = new Set<Duplex>()
  #closed: Promise<void> | undefined

  /** The default `listener` suits local clients. Pass another one for TLS or stricter limits. */
  constructor(
    components: { readonly clock: Clock; readonly log: Logger },
    handler: HttpHandler,
    listener: Server = createServer(HTTP_OPTIONS),
  ) {
    this.#components = components
    this.#handler = handler
    this.listener = listener
    this.listener.on('request', (request, response) => {
      void this.#serve(request, response)
    })
    this.listener.on('upgrade', (request, connection, head) => {
      // Keep any bytes that the client sent after its request without waiting for the reply.
      if (head.length > 0) connection.unshift(head)
      void this.#upgrade(request, connection)
    })
  }

  /** Listens on a TCP port, by default on all addresses. A failed attempt can be repeated. */
  async listen({
    host,
    port,
  }: {
    readonly host: string | undefined
    readonly port: number
  }): Promise<void> {
    await once(this.listener.listen({ host, port }), 'listening')
  }

  /** Ends streams and waits briefly for requests in flight. Idempotent. */
  close(): Promise<void> {
    this.#closed ??= this.#close()
    return this.#closed
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  async #close(): Promise<void> {
    const stopped = new Promise<void>((resolve) => {
      this.listener.close(() => resolve())
    })
    this.#closing.abort(new SwarmError('SHUTTING_DOWN', 'api: the daemon is stopping'))
    this.listener.closeIdleConnections()
    const timer = this.#components.clock.after(CLOSE_GRACE_MS, () => {
      this.listener.closeAllConnections()
      for (const connection of this.#upgraded) connection.destroy()
    })
    await stopped
    timer.cancel()
  }

  async #serve(message: IncomingMessage, response: Response): Promise<void> {
    const disconnect = new AbortController()
    response.once('close', () => {
      if (!response.writableFinished)
        disconnect.abort(new SwarmError('ABORTED', 'api: the client disconnected'))
    })
    const signal = AbortSignal.any([disconnect.signal, this.#closing.signal])
    for (const [name, value] of Object.entries(this.#handler.headers())) {
      response.setHeader(name, value)
    }
    const reply = await this.#handler.handle(message, signal)
    if (this.#closing.signal.aborted) response.setHeader('Connection', 'close')
    await writeReply(reply, { message, response, ...this.#replyContext(disconnect) })
  }

  async #upgrade(message: IncomingMessage, connection: Duplex): Promise<void> {
    const disconnect = new AbortController()
    this.#upgraded.add(connection)
    connection.once('close', () => {
      this.#upgraded.delete(connection)
      disconnect.abort(new SwarmError('ABORTED', 'api: the client disconnected'))
    })
    // Errors can be ignored, because a `close` event always follows.
    connection.on('error', () => {})
    const signal = AbortSignal.any([disconnect.signal, this.#closing.signal])
    const headers = this.#handler.headers()
    const reply =
      this.#handler.upgrade === undefined
        ? await this.#handler.handle(message, signal)
        : this.#handler.upgrade(message, connection, signal)
    if (reply === undefined) return
    if (reply.type === 'session') {
      const format = {
        'Content-Type': reply.contentType,
        ...(reply.isFramed && { [FRAMED_HEADER]: '1' }),
      }
      connection.write(formatUpgradeResponse({ ...headers, ...format }))
      // A session must read the input that it needs before it returns. If the request body arrived
      // after the headers, Node drops unread input as soon as both sides have ended.
      await runSession(reply, connection, this.#replyContext(disconnect))
      connection.end()
      return
    }
    const response = new ServerResponse(message)
    // The cast is safe: `ServerResponse` uses only the methods that every duplex stream has.
    response.assignSocket(connection as Socket)
    response.once('finish', () => connection.end())
    for (const [name, value] of Object.entries(headers)) response.setHeader(name, value)
    response.setHeader('Connection', 'close')
    await writeReply(reply, { message, response, ...this.#replyContext(disconnect) })
  }

  #replyContext(
    disconnect: AbortController,
  ): Pick<ReplyTarget, 'disconnected' | 'closing' | 'log'> {
    return {
      disconnected: disconnect.signal,
      closing: this.#closing.signal,
      log: this.#components.log,
    }
  }
}

function formatUpgradeResponse(headers: Readonly<Record<string, string>>): string {
  const all = { Connection: 'Upgrade', Upgrade: 'tcp', ...headers }
  const lines = Object.entries(all).map(([name, value]) => `${name}: ${value}\r\n`)
  return `HTTP/1.1 101 UPGRADED\r\n${lines.join('')}\r\n`
}
