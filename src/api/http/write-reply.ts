/**
 * Puts a reply on the wire. A stream's headers are sent before its first chunk (clients wait for
 * them), chunks wait for the client to read, and a client that is gone ends the stream's source.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import { Duplex, Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { errorText } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Reply } from './reply.ts'
import { failureNotice } from './stream-frames.ts'

/** Where a reply goes. */
export interface ReplyTarget {
  readonly message: IncomingMessage
  readonly response: ServerResponse
  /** Aborts when the client is gone. A closing server ends streams at their source instead. */
  readonly gone: AbortSignal
  /** Aborts when the server closes. */
  readonly closing: AbortSignal
  readonly log: Logger
}

/** Writes the whole reply; resolves when it is handed over or the client is gone. */
export async function writeReply(reply: Reply, target: ReplyTarget): Promise<void> {
  const { response } = target
  // A session has already started its program, which only `carry` releases.
  if (response.destroyed && reply.type !== 'session') return
  switch (reply.type) {
    case 'json':
      writeBody(target, reply.status, `${JSON.stringify(reply.body)}\n`, 'application/json')
      return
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
      await carryReply(reply, bothWays(target.message, response), target)
      endReply(target)
      return
    case 'bytes':
      response.writeHead(reply.status, reply.headers)
      response.flushHeaders()
      if (reply.chunks === undefined) endReply(target)
      else await writeStream(reply.chunks, target)
      return
    default:
      reply satisfies never
  }
}

function writeBody(target: ReplyTarget, status: number, text: string, contentType: string): void {
  target.response.writeHead(status, {
    'Content-Type': contentType,
    'Content-Length': Buffer.byteLength(text),
  })
  endReply(target, text)
}

/**
 * Most bytes of a request body that are read to no end, so that its sender, who may read only when
 * it has sent everything, gets the answer: 1 GiB, about a second. Then the connection is cut.
 */
const DISCARDED_BYTES_MAX = 2 ** 30

function discard(message: IncomingMessage): void {
  let sizeBytes = 0
  message.on('data', (chunk: Uint8Array) => {
    sizeBytes += chunk.byteLength
    if (sizeBytes > DISCARDED_BYTES_MAX) message.destroy()
  })
}

/**
 * Ends the reply; a request body that nobody read is discarded, so that the connection stays
 * usable.
 */
function endReply({ message, response }: ReplyTarget, text?: string): void {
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
 * Carries a session to its end. Closing the connection looks the same to a client whether or not
 * the program has finished, so a session that is cut short ends with a notice that says why.
 */
export async function carryReply(
  { carry, contentType }: Extract<Reply, { readonly type: 'session' }>,
  connection: Duplex,
  { gone, closing, log }: Pick<ReplyTarget, 'gone' | 'closing' | 'log'>,
): Promise<void> {
  try {
    await carry(connection)
    closing.throwIfAborted()
  } catch (error) {
    if (gone.aborted) return
    if (!closing.aborted) log.warn({ err: errorText(error) }, 'a session of the api failed')
    connection.write(failureNotice(contentType, errorText(error)))
    // Unread input would keep the connection from closing.
    connection.unpipe().resume()
  }
}

/** A client that did not ask for an upgrade goes on with the body of its request. */
function bothWays(message: IncomingMessage, response: ServerResponse): Duplex {
  const connection = new Duplex({
    read: () => void message.resume(),
    write: (chunk: Uint8Array, _encoding, done) => void response.write(chunk, done),
    final: (done) => void response.end(done),
  })
  message.on('data', (chunk: Uint8Array) => connection.push(chunk) || message.pause())
  message.once('end', () => connection.push(null))
  response.once('close', () => connection.destroy())
  // `close` follows.
  connection.on('error', () => {})
  return connection
}

async function writeStream(
  chunks: AsyncIterable<string | Uint8Array> | Iterable<string | Uint8Array>,
  { message, response, gone, log }: ReplyTarget,
): Promise<void> {
  try {
    await pipeline(Readable.from(chunks), response, { signal: gone })
    if (!message.complete) discard(message)
  } catch (error) {
    // The status is sent: all that is left is to cut the stream, so that the client does not take a
    // broken answer for a whole one.
    if (!gone.aborted) log.warn({ err: errorText(error) }, 'api stream failed')
    response.destroy()
  }
}
