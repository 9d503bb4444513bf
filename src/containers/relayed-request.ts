/**
 * The manager's side of the relay: sends one HTTP request over its own mesh stream.
 *
 * Invariant: the stream is closed when the response has been read, when a session has ended in both
 * directions, when the request fails, and when the client disconnects, even if the reply is unread.
 */
import type { IncomingMessage } from 'node:http'
import { Readable, type Duplex } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import type { RemoteRequest } from './remote-containers.ts'
import type { Reply } from '../http/reply.ts'
import { readBody } from '../http/request.ts'
import { FRAMED_HEADER, FRAMED_TYPE, completeFrames } from '../http/stream-frames.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Duplex as MeshStream } from '../mesh/interfaces.ts'
import { toDuplex } from '../network/userspace/remote-stream.ts'

/** Loaded without `import`, for the reason given in `http/http-server.ts`. */
const { request: httpRequest } = process.getBuiltinModule('node:http')

/** The response of a node that lacks a route, which the relaying manager has. */
const UNKNOWN_ROUTE = '{"message":"page not found"}'

/** Hop-by-hop headers, which must not be forwarded. */
const HOP_BY_HOP_HEADERS = new Set([
  'connection',
  'transfer-encoding',
  'keep-alive',
  'upgrade',
  'date',
])

/**
 * Sends the request over `stream` and returns the reply. Takes ownership of `stream`.
 * @throws UNAVAILABLE, or the error that the other node sent
 */
export async function relayRequest(stream: MeshStream, request: RemoteRequest): Promise<Reply> {
  const connection = toDuplex(stream)
  const { signal } = request
  const cancel = (): void => {
    // A session that has ended in both directions closes by itself once its last input is sent.
    if (!connection.readableEnded || !connection.writableEnded) connection.destroy(signal.reason)
  }
  signal.addEventListener('abort', cancel, { once: true })
  connection.once('close', () => signal.removeEventListener('abort', cancel))
  const { nodeName } = request
  const subject = `node ${nodeName ?? `${stream.nodeId}, which runs this container`}`
  const translateError = (error: unknown): unknown =>
    signal.aborted ? signal.reason : toRelayError(subject, error)
  try {
    signal.throwIfAborted()
    const { message, isUpgraded } = await exchange(connection, request)
    if (isUpgraded) return sessionReply(connection, message, translateError)
    message.once('close', () => connection.destroy())
    const reply = bytesReply(message)
    if (reply.status !== 404) return reply
    const body = await readBody(message)
    if (Buffer.from(body).includes(UNKNOWN_ROUTE)) {
      throw tooOldError(nodeName === undefined ? `${subject},` : subject)
    }
    return { ...reply, chunks: Readable.from([body]) }
  } catch (error) {
    connection.destroy()
    throw translateError(error)
  }
}

/** Sends the request and waits for the response headers. */
function exchange(
  connection: Duplex,
  { method, path, headers, body }: RemoteRequest,
): Promise<{ readonly message: IncomingMessage; readonly isUpgraded: boolean }> {
  return new Promise((resolve, reject) => {
    const createConnection = (): Duplex => connection
    const outgoing = httpRequest({ createConnection, method, path, headers: { ...headers } })
    // This listener stays attached, because errors are also emitted after the response has begun.
    outgoing.on('error', reject)
    outgoing.once('response', (message) => resolve({ message, isUpgraded: false }))
    outgoing.once('upgrade', (message, _connection, head) => {
      if (head.length > 0) connection.unshift(head)
      resolve({ message, isUpgraded: true })
    })
    body.pipe(outgoing)
    // Drain the rest of the body, because some clients only read the response after sending it all.
    connection.once('close', () => body.unpipe(outgoing).resume())
  })
}

function sessionReply(
  connection: Duplex,
  { headers }: IncomingMessage,
  translateError: (error: unknown) => unknown,
): Reply {
  const contentType = headers['content-type'] ?? ''
  // Older releases do not send the header.
  const isFramed = FRAMED_HEADER.toLowerCase() in headers || contentType === FRAMED_TYPE
  const proxy = async (client: Duplex): Promise<void> => {
    // The two directions end independently: input may outlast output, and output may outlast input.
    client.pipe(connection)
    connection.once('close', () => client.unpipe(connection).resume())
    const output = connection.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>
    try {
      await pipeline(isFramed ? completeFrames(output) : output, client, {
        end: false,
      })
    } catch (error) {
      connection.destroy()
      // Prefer the client's own error: a write to a disconnected client can fail before its request
      // is aborted.
      throw client.errored ?? translateError(error)
    }
  }
  return { type: 'session', contentType, isFramed, proxy }
}

function bytesReply(message: IncomingMessage): Extract<Reply, { type: 'bytes' }> {
  const headers = Object.entries(message.headers).flatMap(([name, value]) => {
    return HOP_BY_HOP_HEADERS.has(name) || value === undefined
      ? []
      : [[name, String(value)] as const]
  })
  const status = message.statusCode ?? 502
  return { type: 'bytes', status, headers: Object.fromEntries(headers), chunks: message }
}

function tooOldError(subject: string): SwarmError {
  const message = `${subject} is too old to accept this command from a manager: upgrade it`
  return new SwarmError('UNIMPLEMENTED', message)
}

function toRelayError(subject: string, cause: unknown): SwarmError {
  if (isSwarmError(cause) && cause.code !== 'UNAVAILABLE') return cause
  const message = `lost the connection to ${subject} (check it with \`skein node ls\`)`
  return new SwarmError('UNAVAILABLE', message, { cause })
}
