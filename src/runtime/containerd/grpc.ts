/**
 * A gRPC client for calls with one request and one response, over a Unix socket. It connects on
 * demand, so it survives a restart of the server. Source: gRPC `doc/PROTOCOL-HTTP2.md`.
 */
import { connect, constants } from 'node:http2'
import type { ClientHttp2Session, ClientHttp2Stream, IncomingHttpHeaders } from 'node:http2'
import { createConnection } from 'node:net'
import { rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError, hasErrno } from '../../base/errors.ts'
import { firstMessage, frameMessage } from '../../formats/grpc-frames.ts'
import { statusError } from './call-status.ts'

/** Each running task holds two streams, and Node's default would queue all calls beyond 100. */
const STREAMS_MAX = 100_000

export class GrpcClient {
  readonly #address: string
  readonly #metadata: Readonly<Record<string, string>>
  #session: ClientHttp2Session | undefined

  constructor(address: string, metadata: Readonly<Record<string, string>>) {
    this.#address = address
    this.#metadata = metadata
  }

  /**
   * Resolves with the first message of the response, and cancels any that would follow.
   * @throws UNAVAILABLE, the server's error, or the signal's reason
   */
  async call(path: string, request: Uint8Array, signal: AbortSignal): Promise<Uint8Array> {
    signal.throwIfAborted()
    const stream = this.#connect().request({
      ':method': 'POST',
      ':path': path,
      'content-type': 'application/grpc',
      te: 'trailers',
      ...this.#metadata,
    })
    stream.end(frameMessage(request))
    try {
      return await rejectOnAbort(signal, this.#receive(stream))
    } finally {
      stream.close(constants.NGHTTP2_CANCEL)
    }
  }

  close(): void {
    this.#session?.destroy()
  }

  #connect(): ClientHttp2Session {
    if (this.#session?.closed === false && !this.#session.destroyed) return this.#session
    this.#session = connect('http://localhost', {
      createConnection: () => createConnection(this.#address),
      peerMaxConcurrentStreams: STREAMS_MAX,
    })
    // Each stream of the session reports the same error.
    return this.#session.on('error', () => {})
  }

  #receive(stream: ClientHttp2Stream): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      let received = Buffer.alloc(0)
      const onHeaders = (headers: IncomingHttpHeaders): void => {
        const status = Number(headers['grpc-status'] ?? 0)
        if (status !== 0) reject(statusError(status, unescapeText(headers['grpc-message'])))
      }
      stream.on('response', onHeaders).on('trailers', onHeaders)
      stream.on('data', (chunk: Buffer) => {
        received = Buffer.concat([received, chunk])
        const message = firstMessage(received)
        if (message !== undefined) resolve(message)
      })
      stream.on('error', (error: Error) => reject(this.#unreachable(error.cause ?? error)))
      stream.on('close', () => reject(this.#unreachable('the connection was closed')))
    })
  }

  #unreachable(cause: unknown): SwarmError {
    const advice = 'start it, or name its socket with --containerd'
    const message = `cannot reach containerd at ${this.#address} (${advice})`
    return new SwarmError('UNAVAILABLE', message, { cause })
  }
}

/** Whether a call failed without a connection, so that the server cannot have acted on it. */
export function wasNeverSent(error: unknown): boolean {
  return error instanceof Error && hasErrno(error.cause, 'ENOENT', 'ECONNREFUSED')
}

/** Undoes percent-encoding. Unlike `decodeURIComponent`, it accepts malformed text. */
function unescapeText(header: string | string[] | undefined): string {
  return process.getBuiltinModule('node:querystring').unescape(String(header ?? ''))
}
