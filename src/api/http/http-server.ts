/**
 * An HTTP server: it owns connections, and turns replies into bytes. Its user says where it listens
 * and what the answers are.
 *
 * Invariants: a client that goes away aborts its request; `close` ends open streams, lets running
 * requests finish for `CLOSE_GRACE_MS`, and leaves no handle.
 */
import type { IncomingMessage, Server, ServerResponse as Response } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Reply } from './reply.ts'
import { carryReply, writeReply } from './write-reply.ts'
import type { ReplyTarget } from './write-reply.ts'

/**
 * Not imported: an `import` evaluates every export of the module, and `node:http` has some that
 * load a whole WebSocket client, 17 MB that nothing here uses.
 */
const { createServer, ServerResponse } = process.getBuiltinModule('node:http')

/** How long `close` waits for running requests, in milliseconds; then their connections are cut. */
const CLOSE_GRACE_MS = 3000

/**
 * An upload may take as long as it takes; clients keep connections between their polls; filters
 * that name many objects make long paths (the limit is in bytes).
 */
const HTTP_OPTIONS = {
  requestTimeout: 0,
  keepAliveTimeout: 60_000,
  maxHeaderSize: 256 * 1024,
  // Docker's word for a connection that carries a program's streams; other protocols are not here.
  shouldUpgradeCallback: ({ headers }: IncomingMessage) => headers.upgrade === 'tcp',
} as const

/** What a server says. */
interface HttpAnswers {
  /** Those of every reply. */
  headers(): Readonly<Record<string, string>>
  /** Handles operating errors itself. The signal aborts when the client or the server goes. */
  answer(message: IncomingMessage, signal: AbortSignal): Promise<Reply>
}

/** Serves HTTP on whatever its {@link listener} is told to listen. */
export class HttpServer implements AsyncDisposable {
  readonly listener: Server
  readonly #components: { readonly clock: Clock; readonly log: Logger }
  readonly #answers: HttpAnswers
  readonly #closing = new AbortController()
  /** Connections that carry a session: the listener does not end these. */
  readonly #upgraded = new Set<Duplex>()
  #closed: Promise<void> | undefined

  constructor(components: { readonly clock: Clock; readonly log: Logger }, answers: HttpAnswers) {
    this.#components = components
    this.#answers = answers
    this.listener = createServer(HTTP_OPTIONS, (request, response) => {
      void this.#serve(request, response)
    })
    this.listener.on('upgrade', (request, connection, head) => {
      // What the client sent behind its request, without waiting for the answer.
      if (head.length > 0) connection.unshift(head)
      void this.#upgrade(request, connection)
    })
  }

  /** Ends streams, waits briefly for running requests. Idempotent. */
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
    const gone = new AbortController()
    response.once('close', () => {
      if (!response.writableFinished)
        gone.abort(new SwarmError('ABORTED', 'api: the client disconnected'))
    })
    const signal = AbortSignal.any([gone.signal, this.#closing.signal])
    for (const [name, value] of Object.entries(this.#answers.headers())) {
      response.setHeader(name, value)
    }
    const reply = await this.#answers.answer(message, signal)
    if (this.#closing.signal.aborted) response.setHeader('Connection', 'close')
    await writeReply(reply, { message, response, ...this.#replyContext(gone) })
  }

  async #upgrade(message: IncomingMessage, connection: Duplex): Promise<void> {
    const gone = new AbortController()
    this.#upgraded.add(connection)
    connection.once('close', () => {
      this.#upgraded.delete(connection)
      gone.abort(new SwarmError('ABORTED', 'api: the client disconnected'))
    })
    // `close` follows.
    connection.on('error', () => {})
    const signal = AbortSignal.any([gone.signal, this.#closing.signal])
    const headers = this.#answers.headers()
    const reply = await this.#answers.answer(message, signal)
    if (reply.type === 'session') {
      connection.write(upgradedHead({ ...headers, 'Content-Type': reply.contentType }))
      await carryReply(reply, connection, this.#replyContext(gone))
      connection.end()
      return
    }
    const response = new ServerResponse(message)
    // It uses no more of it than any stream has.
    response.assignSocket(connection as Socket)
    response.once('finish', () => connection.end())
    for (const [name, value] of Object.entries(headers)) response.setHeader(name, value)
    response.setHeader('Connection', 'close')
    await writeReply(reply, { message, response, ...this.#replyContext(gone) })
  }

  #replyContext(gone: AbortController): Pick<ReplyTarget, 'gone' | 'closing' | 'log'> {
    return { gone: gone.signal, closing: this.#closing.signal, log: this.#components.log }
  }
}

function upgradedHead(headers: Readonly<Record<string, string>>): string {
  const all = { Connection: 'Upgrade', Upgrade: 'tcp', ...headers }
  const lines = Object.entries(all).map(([name, value]) => `${name}: ${value}\r\n`)
  return `HTTP/1.1 101 UPGRADED\r\n${lines.join('')}\r\n`
}
