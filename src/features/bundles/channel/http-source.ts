/** Reads a channel from a web server, with the daemon's proxy and certificates. */
import type { Clock } from '../../../base/clock.ts'
import { deadline, rejectOnAbort } from '../../../base/deadline.ts'
import { hasErrno } from '../../../base/errors.ts'
import { connectionErrorText } from '../../../image/registry/transport/connection-errors.ts'
import type { Fetcher } from '../../../image/registry/transport/fetcher.ts'
import { LOGIN_PAGE, isWebPage } from '../../../image/registry/transport/login-page.ts'
import { INDEX_NAME, type ChannelIndex } from './channel-index.ts'
import { Setback } from './setback.ts'
import type { Access } from './settings.ts'
import { collectIndex, type Piece, type Source } from './source.ts'

/** A server has stalled if it sends less than this many bytes in this time. */
const STALL_BYTES = 8 * 1024
export const STALL_MS = 60_000

const REDIRECTS_MAX = 5
const REDIRECT_STATUSES = new Set([301, 302, 303, 307, 308])

const WORDING = { peer: 'server', timeoutMs: STALL_MS, trustAdvice: 'give its CA with --ca-file' }

interface Components {
  readonly clock: Clock
  readonly fetch: Fetcher
}

export class HttpSource implements Source {
  readonly #components: Components
  readonly #base: URL
  readonly #access: Access

  /** `url` must end with a slash. */
  constructor(components: Components, url: string, access: Access) {
    this.#components = components
    this.#base = new URL(url)
    this.#access = access
  }

  index(signal: AbortSignal): Promise<ChannelIndex> {
    return collectIndex(this.read(INDEX_NAME, 0, signal))
  }

  async *read(name: string, from: number, signal: AbortSignal): AsyncGenerator<Piece> {
    using limit = deadline(this.#components.clock, STALL_MS, name, signal)
    try {
      const { response, start } = await this.#open(name, from, limit.signal)
      let [offset, extendedAt] = [start, start]
      for await (const data of response.body ?? []) {
        if (offset === 0 && isWebPage(response, data))
          throw new Setback('unreachable', `${name}: the server returned ${LOGIN_PAGE}`)
        yield { offset, data }
        offset += data.length
        if (offset - extendedAt < STALL_BYTES) continue
        extendedAt = offset
        limit.extend()
      }
    } catch (error) {
      signal.throwIfAborted()
      if (error instanceof Setback) throw error
      const cause: unknown = limit.signal.aborted ? limit.signal.reason : error
      const isCut = hasErrno(cause, 'ECONNRESET')
      const reason = isCut ? 'the connection was lost' : connectionErrorText(cause, WORDING)
      throw new Setback('unreachable', `${name}: ${reason}`)
    }
  }

  async #open(
    name: string,
    from: number,
    signal: AbortSignal,
  ): Promise<{ readonly response: Response; readonly start: number }> {
    const response = await this.#request(name, signal, {
      ...(from > 0 && { Range: `bytes=${from}-` }),
      ...(name === INDEX_NAME && { 'Cache-Control': 'no-cache' }),
    })
    const { status, headers, body } = response
    if (status === 200) return { response, start: 0 }
    const isRest = headers.get('content-range')?.startsWith(`bytes ${from}-`) === true
    if (status === 206 && isRest) return { response, start: from }
    await Promise.allSettled([body?.cancel()])
    if (from > 0 && (status === 206 || status === 416)) return await this.#open(name, 0, signal)
    const isDenied = status === 401 || status === 403
    const advice = isDenied ? '; check --credentials-file or --token-file' : ''
    const kind = status === 404 || isDenied ? 'missing' : 'unreachable'
    throw new Setback(kind, `${name}: the server returned status ${status}${advice}`)
  }

  /** Follows redirects. Only the channel's own origin gets the credentials. */
  async #request(
    name: string,
    signal: AbortSignal,
    common: Readonly<Record<string, string>>,
  ): Promise<Response> {
    const { authorization, authorities } = this.#access
    let url = new URL(name, this.#base)
    for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
      const isOwn = url.origin === this.#base.origin && authorization !== undefined
      const headers = { ...common, ...(isOwn && { Authorization: authorization }) }
      const registry = { host: url.host, isInsecure: false }
      const request = { method: 'GET', headers, registry, authorities, signal }
      const response = await rejectOnAbort(signal, this.#components.fetch(url.href, request))
      if (!REDIRECT_STATUSES.has(response.status)) return response
      await Promise.allSettled([response.body?.cancel()])
      const next = URL.parse(response.headers.get('location') ?? '', url.href)
      if (next === null || !['https:', this.#base.protocol].includes(next.protocol))
        throw new Setback('unreachable', `${name}: the server redirects to an unsafe address`)
      url = next
    }
    throw new Setback('unreachable', `${name}: the server redirects too often`)
  }
}
