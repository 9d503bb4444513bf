/**
 * Writes replies to the connection. A stream's headers are sent before its first chunk, because
 * clients wait for them. Chunks respect backpressure, and a disconnect ends the stream's source.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import { Duplex, Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { errorText } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { encodeList } from './json-list.ts'
import type { Reply } from './reply.ts'
import { failureNotice } from './stream-frames.ts'

export interface ReplyTarget {
  readonly message: IncomingMessage
  readonly response: ServerResponse
  /**
   * Aborts when the client disconnects, but not when the server closes. In that case streams are
   * ended at their source.
   */
  readonly disconnected: AbortSignal
  /** Aborts when the server closes. */
  readonly closing: AbortSignal
  readonly log: Logger
}

/** Writes the reply. Resolves once it has been handed to the socket or the client disconnects. */
export async function writeReply(reply: Reply, target: ReplyTarget): Promise<void> {
  const { response } = target
  // A session's process is already running and only `proxy` cleans it up, so a session must proceed
  // even if the client has disconnected.
  if (response.destroyed && reply.type !== 'session') return
  switch (reply.type) {
    case 'json': {
      const { body } = reply
      const text = Array.isArray(body) ? await encodeList(body) : `${JSON.stringify(body)}\n`
      writeBody(target, reply.status, text, 'application/json')
      return
    }
    case 'empty':
      response.writeHead(reply.status, reply.status === 204 ? {} : { 'Content-Length': 0 })
      endReply(target)
      return
    case 'text':
      for (const [name, value] of Object.entries(reply.headers ?? {})) {
        response.setHeader(name, value)
      }
      writeBody(target, reply.status, reply.text, 'text/plain; charset=utf-8')
      return
    case 'stream':
      response.writeHead(reply.status, { 'Content-Type': reply.contentType })
      response.flushHeaders()
      await writeStream(reply.chunks, target)
      return
    case 'session':
      response.writeHead(200, { 'Content-Type': reply.contentType, Connection: 'close' })
      response.flushHeaders()
      await runSession(reply, toDuplex(target.message, response), target)
      endReply(target)
      return
    case 'bytes':
      response.writeHead(reply.status, reply.headers)
      response.flushHeaders()
      if (reply.chunks === undefined) endReply(target)
      else await writeStream(reply.chunks, target)
      return
    case 'buffer':
      response.writeHead(reply.status, { ...reply.headers, 'Content-Length': reply.body.length })
      endReply(target, reply.body)
      return
    default:
      reply satisfies never
  }
}

function writeBody(
  target: ReplyTarget,
  status: number,
  text: string | Buffer,
  contentType: string,
): void {
  target.response.writeHead(status, {
    'Content-Type': contentType,
    'Content-Length': Buffer.byteLength(text),
  })
  endReply(target, text)
}

/**
 * Maximum number of unread request bytes to discard before closing the connection. Discarding 1 GiB
 * takes about a second. A client that sends its whole request before it reads only gets the reply
 * if the body is consumed.
 */
const DISCARDED_BYTES_MAX = 2 ** 30

function discard(message: IncomingMessage): void {
  let sizeBytes = 0
  message.on('data', (chunk: Uint8Array) => {
    sizeBytes += chunk.byteLength
    if (sizeBytes > DISCARDED_BYTES_MAX) message.destroy()
  })
}

/** Ends the reply, and discards any unread request body so that the connection stays usable. */
function endReply({ message, response }: ReplyTarget, text?: string | Uint8Array): void {
  if (!message.complete) discard(message)
  if (text === undefined) response.end()
  else if (message.complete || response.shouldKeepAlive) response.end(text)
  else {
    // Ending now would close the connection on a client that is still sending.
    response.write(text)
    message.once('end', () => response.end())
  }
}

/**
 * Runs a session to its end. A closed connection looks the same to the client whether or not the
 * process has finished, so an interrupted session ends with a notice that gives the reason.
 */
export async function runSession(
  { proxy, isFramed }: Extract<Reply, { readonly type: 'session' }>,
  connection: Duplex,
  { disconnected, closing, log }: Pick<ReplyTarget, 'disconnected' | 'closing' | 'log'>,
): Promise<void> {
  try {
    await proxy(connection)
    closing.throwIfAborted()
  } catch (error) {
    if (disconnected.aborted) return
    if (!closing.aborted) log.warn({ err: error }, 'api session failed')
    connection.write(failureNotice(isFramed, errorText(error)))
    // Unread input would keep the connection from closing.
    connection.unpipe().resume()
  }
}

/**
 * Builds a duplex stream for a client that did not request an upgrade. Its input is the rest of the
 * request body.
 */
function toDuplex(message: IncomingMessage, response: ServerResponse): Duplex {
  const connection = new Duplex({
    read: () => void message.resume(),
    write: (chunk: Uint8Array, _encoding, done) => void response.write(chunk, done),
    final: (done) => void response.end(done),
  })
  message.on('data', (chunk: Uint8Array) => connection.push(chunk) || message.pause())
  message.once('end', () => connection.push(null))
  response.once('close', () => connection.destroy())
  // Errors can be ignored here, because a `close` event always follows.
  connection.on('error', () => {})
  return connection
}

async function writeStream(
  chunks: AsyncIterable<string | Uint8Array> | Iterable<string | Uint8Array>,
  { message, response, disconnected, log }: ReplyTarget,
): Promise<void> {
  // Log before the pipeline closes the connection, which looks the same as a client that has left.
  const source = Readable.from(chunks).once('error', (error) => {
    if (!disconnected.aborted) log.warn({ err: error }, 'api stream failed')
  })
  try {
    await pipeline(source, response, { signal: disconnected })
    if (!message.complete) discard(message)
  } catch {
    // The status has already been sent. Destroying the stream is the only way to keep the client
    // from mistaking a truncated response for a complete one.
    response.destroy()
  }
}
