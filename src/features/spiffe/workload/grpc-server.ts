/**
 * A gRPC server for an untrusted client. Every call has one request, and either one response or a
 * stream of them. Source: gRPC `doc/PROTOCOL-HTTP2.md`.
 */
import { once } from 'node:events'
import { createServer, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2'
import { Server, type Socket } from 'node:net'
import { deadline, rejectOnAbort } from '../../../base/deadline.ts'
import { SwarmError, errorText, isSwarmError, type ErrorCode } from '../../../base/errors.ts'
import { firstMessage, frameMessage, isCompressed } from '../../../formats/grpc-frames.ts'
import { COSTS, InputBudget } from './input-budget.ts'
import type { ClockAndLog } from '../../../base/components.ts'

/** @limit access Connections to a task's Workload API. Further ones are closed. */
export const CONNECTIONS_MAX = 64
/** @limit access Open calls to a task's Workload API. Further ones fail. */
export const CALLS_MAX = 128
/** @limit access Request to the Workload API. The largest token fits. */
export const REQUEST_BYTES_MAX = 32 << 10
/** A call whose request takes longer fails with DeadlineExceeded. */
export const REQUEST_TIMEOUT_MS = 10_000

const STREAMS_PER_CONNECTION_MAX = 32
const HEADER_BYTES_MAX = 8 << 10
/** Node refuses new streams on a connection that holds more, such as unread responses. */
const CONNECTION_MEGABYTES_MAX = 1

const INTERNAL = 13
const STATUS_BY_ERROR: Readonly<Partial<Record<ErrorCode, number>>> = {
  INVALID_ARGUMENT: 3,
  TIMED_OUT: 4,
  PERMISSION_DENIED: 7,
  RESOURCE_EXHAUSTED: 8,
  UNIMPLEMENTED: 12,
  UNAVAILABLE: 14,
}

const RESPONSE_HEADERS = { ':status': 200, 'content-type': 'application/grpc' } as const

export interface Call {
  readonly path: string
  readonly headers: IncomingHttpHeaders
  readonly request: Uint8Array
  /** Aborts when the client cancels the call or disconnects. */
  readonly signal: AbortSignal
}

/**
 * Yields a call's responses. The next one is requested only when the client has accepted the last,
 * so a client that does not read holds at most one. A `SwarmError` becomes the call's status.
 */
export type CallHandler = (call: Call) => AsyncIterable<Uint8Array>

interface Components extends ClockAndLog {
  readonly handle: CallHandler
}

export class GrpcServer {
  readonly #components: Components
  readonly #server = new Server()
  readonly #connections = new Set<Socket>()
  #callCount = 0

  constructor(components: Components) {
    this.#components = components
    const budget = new InputBudget(components.clock)
    const http2 = createServer({
      maxSessionMemory: CONNECTION_MEGABYTES_MAX,
      settings: {
        maxConcurrentStreams: STREAMS_PER_CONNECTION_MAX,
        maxHeaderListSize: HEADER_BYTES_MAX,
      },
    })
    this.#server.maxConnections = CONNECTIONS_MAX
    this.#server.on('connection', (socket: Socket) => {
      this.#connections.add(socket)
      socket.once('close', () => this.#connections.delete(socket))
      budget.spend(COSTS.connection)
      http2.emit('connection', budget.throttle(socket))
    })
    http2.on('stream', (stream: ServerHttp2Stream, headers) => {
      budget.spend(COSTS.call)
      void this.#serve(stream, headers)
    })
  }

  async listen(path: string): Promise<void> {
    await once(this.#server.listen(path), 'listening')
    this.#server.on('error', (error) => {
      this.#components.log.warn({ err: error }, 'cannot accept a connection to the Workload API')
    })
  }

  /** Ends all calls without waiting for their clients. */
  close(): void {
    this.#server.close()
    for (const socket of this.#connections) socket.destroy()
  }

  /** Never rejects. */
  async #serve(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): Promise<void> {
    const gone = new AbortController()
    const { signal } = gone
    // A stream's errors are caused by the client, and each is followed by `close`.
    stream.on('error', () => gone.abort()).once('close', () => gone.abort())
    this.#callCount += 1
    try {
      if (this.#callCount > CALLS_MAX) {
        throw new SwarmError('RESOURCE_EXHAUSTED', `a task can have ${CALLS_MAX} open calls`)
      }
      const request = await this.#receive(stream, signal)
      const path = headers[':path'] ?? ''
      for await (const response of this.#components.handle({ path, headers, request, signal })) {
        await rejectOnAbort(signal, send(stream, response))
      }
      finish(stream, { 'grpc-status': 0 })
    } catch (error) {
      // Discard the rest of a refused request.
      stream.resume()
      if (!signal.aborted && !hasEnded(stream)) finish(stream, this.#statusOf(error))
    } finally {
      this.#callCount -= 1
    }
  }

  async #receive(stream: ServerHttp2Stream, signal: AbortSignal): Promise<Uint8Array> {
    using timeout = deadline(this.#components.clock, REQUEST_TIMEOUT_MS, 'request', signal)
    return await rejectOnAbort(timeout.signal, readRequest(stream))
  }

  #statusOf(error: unknown): Status {
    const status = isSwarmError(error) ? STATUS_BY_ERROR[error.code] : undefined
    if (status === undefined) {
      this.#components.log.error({ err: error }, 'a Workload API call failed')
      return { 'grpc-status': INTERNAL, 'grpc-message': "internal error; see the node's log" }
    }
    return { 'grpc-status': status, 'grpc-message': encodeURI(errorText(error).toWellFormed()) }
  }
}

type Status = { readonly 'grpc-status': number; readonly 'grpc-message'?: string }

/** Reads the first message. Anything after it is discarded as it arrives. */
function readRequest(stream: ServerHttp2Stream): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    let buffer = Buffer.alloc(0)
    let length = 0
    const fail = (code: ErrorCode, reason: string): void => {
      stream.off('data', onData)
      reject(new SwarmError(code, `request: ${reason}`))
    }
    const onData = (chunk: Buffer): void => {
      // Double the buffer, or a request in tiny pieces would take quadratic time.
      if (length + chunk.length > buffer.length) {
        buffer = Buffer.concat([buffer], 2 * length + chunk.length)
      }
      length += chunk.copy(buffer, length)
      const received = buffer.subarray(0, length)
      const message = firstMessage(received)
      if (isCompressed(received)) fail('UNIMPLEMENTED', 'compression is not supported')
      else if (received.length > REQUEST_BYTES_MAX) {
        fail('RESOURCE_EXHAUSTED', `larger than ${REQUEST_BYTES_MAX} bytes`)
      } else if (message !== undefined) {
        stream.off('data', onData)
        resolve(message)
      }
    }
    stream.on('data', onData).once('end', () => fail('INVALID_ARGUMENT', 'incomplete message'))
  })
}

function hasEnded(stream: ServerHttp2Stream): boolean {
  // Node ends the response to a HEAD request by itself.
  return stream.closed || stream.destroyed || (stream.headersSent && stream.writableEnded)
}

/** Resolves when the client has accepted the message, or the stream has failed. */
function send(stream: ServerHttp2Stream, message: Uint8Array): Promise<unknown> {
  if (!stream.headersSent) stream.respond(RESPONSE_HEADERS, { waitForTrailers: true })
  return new Promise((resolve) => {
    stream.write(frameMessage(message), resolve)
  })
}

function finish(stream: ServerHttp2Stream, status: Status): void {
  if (hasEnded(stream)) return
  if (stream.headersSent) stream.once('wantTrailers', () => stream.sendTrailers(status)).end()
  else stream.respond({ ...RESPONSE_HEADERS, ...status }, { endStream: true })
}
