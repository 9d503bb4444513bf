/** A Workload API client for tests. */
import { X509Certificate, createPrivateKey } from 'node:crypto'
import {
  connect,
  type ClientHttp2Session,
  type ClientHttp2Stream,
  type IncomingHttpHeaders,
  type OutgoingHttpHeaders,
} from 'node:http2'
import { createConnection } from 'node:net'
import { at } from '../../../../base/assert.ts'
import { firstMessage, frameMessage } from '../../../../formats/grpc-frames.ts'
import { messages } from '../messages.ts'

/** An identity, with PEM-encoded options for `node:tls`. */
export interface FetchedSvid {
  readonly spiffeId: string
  readonly certificate: X509Certificate
  readonly tls: { readonly cert: string; readonly key: string; readonly ca: string[] }
}

type RawSvid = { spiffeId: string } & Record<'certificate' | 'privateKey' | 'bundle', Buffer>

/** A failed call throws an error whose `code` is the gRPC status. */
export class WorkloadClient implements Disposable {
  readonly session: ClientHttp2Session

  constructor(socket: string) {
    this.session = connect('http://localhost', { createConnection: () => createConnection(socket) })
    // Each stream of the session reports the same error.
    this.session.on('error', () => {})
  }

  /** Starts a call without sending its request. */
  open(method: string, headers: OutgoingHttpHeaders = {}): ClientHttp2Stream {
    return this.session.request({
      ':method': 'POST',
      ':path': `/SpiffeWorkloadAPI/${method}`,
      'content-type': 'application/grpc',
      'workload.spiffe.io': 'true',
      ...headers,
    })
  }

  /** @yields the responses to a framed request */
  async *call(
    method: string,
    request: Uint8Array = frameMessage(new Uint8Array()),
    headers: OutgoingHttpHeaders = {},
  ): AsyncGenerator<Buffer> {
    let status: IncomingHttpHeaders = {}
    const onHeaders = (received: IncomingHttpHeaders): void => void (status = received)
    const stream = this.open(method, headers).on('response', onHeaders).on('trailers', onHeaders)
    stream.end(request)
    let pending = Buffer.alloc(0)
    for await (const chunk of stream) {
      pending = Buffer.concat([pending, chunk as Buffer])
      for (let message = firstMessage(pending); message; message = firstMessage(pending)) {
        pending = pending.subarray(frameMessage(message).length)
        yield message
      }
    }
    const code = Number(status['grpc-status'] ?? -1)
    if (code === 0) return
    throw Object.assign(new Error(decodeURI(String(status['grpc-message']))), { code })
  }

  /** @yields the task's identity, and then each update */
  async *watchSvid(): AsyncGenerator<FetchedSvid> {
    for await (const response of this.call('FetchX509SVID')) {
      const { svids } = messages.decode<{ svids: RawSvid[] }>('X509Response', response)
      const { spiffeId, privateKey, bundle, ...raw } = at(svids, 0)
      const certificate = new X509Certificate(raw.certificate)
      const key = createPrivateKey({ key: privateKey, format: 'der', type: 'pkcs8' })
      const pem = key.export({ format: 'pem', type: 'pkcs8' })
      yield {
        spiffeId,
        certificate,
        tls: { cert: String(certificate), key: pem, ca: split(bundle) },
      }
    }
  }

  fetchSvid(): Promise<FetchedSvid> {
    return first(this.watchSvid())
  }

  async fetchToken(audience: readonly string[], spiffeId?: string): Promise<string> {
    const request = frameMessage(messages.encode('JwtRequest', { audience, spiffeId }))
    const response = await only(this.call('FetchJWTSVID', request))
    return at(messages.decode<{ svids: { token: string }[] }>('JwtResponse', response).svids, 0)
      .token
  }

  /** Returns the token's SPIFFE ID. */
  async validate(token: string, audience: string): Promise<string> {
    const request = frameMessage(messages.encode('ValidateRequest', { audience, token }))
    const response = await only(this.call('ValidateJWTSVID', request))
    return messages.decode<{ spiffeId: string }>('ValidateResponse', response).spiffeId
  }

  [Symbol.dispose](): void {
    this.session.destroy()
  }
}

/** Returns the first item, and ends the stream. */
export async function first<T>(items: AsyncIterable<T>): Promise<T> {
  for await (const item of items) return item
  throw new Error('the stream ended without a response')
}

/** Returns the next item that satisfies `accepts`, and leaves the stream open. */
export async function next<T>(
  items: AsyncIterator<T>,
  accepts: (item: T) => boolean = () => true,
): Promise<T> {
  for (;;) {
    const result = await items.next()
    if (result.done === true) throw new Error('the stream ended')
    if (accepts(result.value)) return result.value
  }
}

/** Returns a call's response once its status has arrived. */
async function only(responses: AsyncIterable<Buffer>): Promise<Buffer> {
  const all: Buffer[] = []
  for await (const response of responses) all.push(response)
  return at(all, 0)
}

function split(bundle: Buffer): string[] {
  if (bundle.length === 0) return []
  const root = new X509Certificate(bundle)
  return [String(root), ...split(bundle.subarray(root.raw.length))]
}
