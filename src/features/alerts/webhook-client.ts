/**
 * Posts messages to webhooks from this node, through the registry client's transport and therefore
 * through the daemon's proxy. Errors are built from status and error codes alone, because system
 * errors name the host and responses often repeat the path. Response bodies are never read.
 */
import { unescape } from 'node:querystring'
import { Readable } from 'node:stream'
import type { Clock } from '../../base/clock.ts'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError } from '../../base/errors.ts'
import { CERTS_DIRECTORY, type Fetcher } from '../../image/registry/transport/fetcher.ts'
import { connectionErrorText } from '../../image/registry/transport/connection-errors.ts'
import type { WebhookSpec } from '../../store/tables/webhooks.ts'
import { buildBody, type Body } from './bodies.ts'
import type { Message } from './message.ts'
import { HttpStatusError } from './http-status-error.ts'

/** Time for delivering one message. It allows for a TLS handshake on a satellite link. */
export const POST_TIMEOUT_MS = 15_000

/** A larger difference from Alertmanager's clock is corrected. */
const CLOCK_TOLERANCE_MS = 30_000

export interface Destination {
  readonly url: string
  readonly spec: WebhookSpec
  readonly swarmId: string
}

interface Components {
  readonly clock: Clock
  readonly fetch: Fetcher
}

export class WebhookClient {
  readonly #components: Components

  constructor(components: Components) {
    this.#components = components
  }

  /** @throws UNAVAILABLE if the receiver was not reached, HttpStatusError unless it returned 2xx */
  async post(destination: Destination, message: Message, signal?: AbortSignal): Promise<void> {
    const { clock } = this.#components
    using limit = deadline(clock, POST_TIMEOUT_MS, 'webhook', signal)
    const postAt = (nowMs: number): Promise<Response> =>
      this.#exchange(destination.url, buildBody(message, { ...destination, nowMs }), limit.signal)
    const { headers } = await postAt(clock.wallMs())
    if (destination.spec.Type !== 'alertmanager') return
    // Alertmanager compares the times in the body with its own clock, so it would treat every alert
    // as resolved if this node's clock were set to 1970.
    const receiverMs = Date.parse(headers.get('date') ?? '')
    if (Math.abs(receiverMs - clock.wallMs()) > CLOCK_TOLERANCE_MS) await postAt(receiverMs)
  }

  async #exchange(address: string, body: Body, signal: AbortSignal): Promise<Response> {
    const url = new URL(address)
    const bytes = Buffer.from(body.text)
    const request = this.#components.fetch(`${url.origin}${url.pathname}${url.search}`, {
      method: 'POST',
      headers: { ...body.headers, ...authorization(url), 'Content-Length': String(bytes.length) },
      body: Readable.from([bytes]),
      registry: { host: url.host, isInsecure: false },
      signal,
    })
    const response = await rejectOnAbort(signal, request).catch((error: unknown) => {
      throw new SwarmError('UNAVAILABLE', failureText(error, url))
    })
    // Only the status matters, so a truncated body is ignored.
    await Promise.allSettled([response.body?.cancel()])
    if (response.ok) return response
    const { status } = response
    throw new HttpStatusError({ status, retryAfterMs: await this.#retryAfterMs(response) })
  }

  async #retryAfterMs({ status, headers }: Response): Promise<number> {
    if (status !== 429 && status !== 503) return 0
    const { parseRetryAfter } = await import('../../image/registry/registry-errors.ts')
    return Math.ceil(parseRetryAfter(headers, this.#components.clock.wallMs()))
  }
}

function authorization({ username, password }: URL): Readonly<Record<string, string>> {
  if (username === '' && password === '') return {}
  const credentials = Buffer.from(unescape(`${username}:${password}`)).toString('base64')
  return { Authorization: `Basic ${credentials}` }
}

function failureText(error: unknown, url: URL): string {
  const directory = `${CERTS_DIRECTORY}/${url.port === '' ? 'HOST' : 'HOST:PORT'}`
  const trustAdvice = `put its CA in ${directory}/ca.crt`
  return connectionErrorText(error, { peer: 'receiver', timeoutMs: POST_TIMEOUT_MS, trustAdvice })
}
