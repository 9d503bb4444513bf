/**
 * Sends requests to one registry. It chooses the protocol, follows redirects and authenticates.
 *
 * Invariants: credentials go only to the registry and to the token server that it names. Any other
 * host is answered anonymously, and a token goes only to the host that asked for it. Plain HTTP is
 * used only if both the registry and the target host are insecure (`endpoints.ts`).
 */
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { RegistryCredentials } from '../interfaces.ts'
import { abortError } from '../single-flight.ts'
import type { StallWatchdog } from '../stall-watchdog.ts'
import { parseChallenge } from './challenges.ts'
import { Authenticator, type TokenRequest } from './credentials.ts'
import { isInsecure, type Endpoint, type RegistrySettings } from './endpoints.ts'
import {
  connectionError,
  isCertificateError,
  loginError,
  parseRetryAfter,
  responseError,
} from './registry-errors.ts'
import { TransientError } from './retry.ts'
import type { Fetcher, HttpRequest } from './transport/fetcher.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { LOGIN_PAGE, isWebPage } from './transport/login-page.ts'

export interface ClientComponents extends ClockAndLog {
  readonly fetch: Fetcher
}

/** Identifies a repository and the credentials to use for it. */
export interface RepositoryConfig {
  readonly endpoint: Endpoint
  /** For example `library/web`. Empty for a login. */
  readonly path: string
  /** Prefix for error messages, such as `image "web:1"`. */
  readonly subject: string
  readonly credentials: RegistryCredentials | undefined
  readonly options: RegistrySettings
}

export interface RegistryRequest {
  readonly method?: string
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: RequestBody
  /** Error statuses that are returned instead of thrown. */
  readonly tolerates?: readonly number[]
  /** Aborts the request. It is reset whenever data is sent or received. */
  readonly watch: StallWatchdog
}

interface RequestBody {
  readonly sizeBytes: number
  /** Called again after each challenge or redirect. */
  readonly read: () => AsyncIterable<Uint8Array> | Iterable<Uint8Array>
}

/** A response, and the URL that it came from after redirects. */
export interface Reply {
  readonly response: Response
  readonly url: URL
}

interface Origin {
  /** For example `https://registry.example`. */
  readonly origin: string
  readonly isInsecure: boolean
}

const REDIRECTS_MAX = 10
/** Timeout for checking whether an insecure registry speaks TLS. */
const PROBE_TIMEOUT_MS = 10_000
/**
 * Until a registry has responded, a TCP handshake fails after this time. It takes one round trip,
 * and a request needs at least two, so this is half of a request's timeout. A name lookup has no
 * such limit, because the resolver may wait for dead servers before it gets an answer.
 */
const CONNECT_TIMEOUT_MS = 10_000
/** Maximum size of an error response or token response. */
const TEXT_BYTES_MAX = 64 << 10

export class RegistrySession {
  readonly #components: ClientComponents
  readonly #config: RepositoryConfig
  /** By origin. */
  readonly #authenticators = new Map<string, Authenticator>()
  /**
   * Final once the registry has responded. Until then it is chosen again after each failure, since
   * an outage looks like a lack of TLS.
   */
  #origin: Origin | undefined
  /** The hosts that have sent a response. */
  readonly #responders = new Set<string>()

  constructor(components: ClientComponents, config: RepositoryConfig) {
    this.#components = components
    this.#config = config
  }

  /** The identity token that the registry's own token server has issued, or an empty string. */
  get identityToken(): string {
    return this.#authenticators.get(this.#origin?.origin ?? '')?.identityToken ?? ''
  }

  get #isLogin(): boolean {
    return this.#config.path === ''
  }

  /**
   * Sends a request to a path on the registry, or to a URL that the registry returned. The body of
   * the response must be read or cancelled.
   * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, ABORTED
   */
  async request(target: string, request: RegistryRequest): Promise<Reply> {
    const { watch, tolerates = [] } = request
    const { origin } = await this.#findOrigin(watch)
    const reply = await this.#follow(new URL(target, origin), request, (url) =>
      this.#sendAuthenticated(url, request, url.origin === origin),
    )
    const { response, url } = reply
    if (response.ok || tolerates.includes(response.status)) return reply
    throw await this.#responseError(reply, watch, url.origin === origin)
  }

  /**
   * Streams the body of a response.
   * @yields its bytes
   * @throws UNAVAILABLE, ABORTED
   */
  async *stream(response: Response, watch: StallWatchdog): AsyncGenerator<Uint8Array, void> {
    let [isFirst, isLoginPage] = [true, false]
    try {
      for await (const chunk of response.body ?? []) {
        isLoginPage = isFirst && isWebPage(response, chunk)
        if (isLoginPage) break
        isFirst = false
        watch.extend()
        yield chunk
      }
    } catch (error) {
      const failure = this.#toSwarmError(error, watch)
      throw failure.code === 'UNAVAILABLE' ? new TransientError(failure.message) : failure
    }
    if (isLoginPage) throw this.error(`returned ${LOGIN_PAGE}`)
  }

  /** @throws UNAVAILABLE if the body is longer than `limit` */
  async read(response: Response, limit: number, watch: StallWatchdog): Promise<Buffer> {
    const parts: Uint8Array[] = []
    let length = 0
    for await (const part of this.stream(response, watch)) {
      parts.push(part)
      length += part.length
      if (length > limit) throw this.error(`sent more than ${limit} bytes`)
    }
    return Buffer.concat(parts)
  }

  /** Returns an error about the registry, given a predicate such as `sent the wrong content`. */
  error(problem: string, code: SwarmError['code'] = 'UNAVAILABLE'): SwarmError {
    const { subject, endpoint } = this.#config
    return new SwarmError(code, `${subject}: ${endpoint.host} ${problem}`)
  }

  /** Calls `send` for `first` and for each URL that it redirects to. */
  async #follow(
    first: URL,
    { method = 'GET', watch }: RegistryRequest,
    send: (url: URL) => Promise<Response>,
  ): Promise<Reply> {
    // A 303 asks for a GET, whose success would not mean that an upload has succeeded.
    const redirects = [301, 302, 307, 308, ...(/^(GET|HEAD)$/.test(method) ? [303] : [])]
    for (let url = first, hops = 0; hops <= REDIRECTS_MAX; hops++) {
      await this.#assertAllowedProtocol(url, watch)
      const response = await send(url)
      const location = response.headers.get('location')
      if (location === null || !redirects.includes(response.status)) return { response, url }
      await discardBody(response)
      if (!URL.canParse(location, url)) throw this.error('redirects to an invalid URL')
      url = new URL(location, url)
    }
    throw this.error('redirects too many times')
  }

  async #sendAuthenticated(url: URL, request: RegistryRequest, isOwn: boolean): Promise<Response> {
    const { subject, path, credentials } = this.#config
    const authenticator =
      this.#authenticators.get(url.origin) ??
      new Authenticator(this.#components.clock, {
        subject,
        credentials: isOwn ? credentials : undefined,
        defaultScopes: isOwn && !this.#isLogin ? [`repository:${path}:pull`] : [],
        wantsIdentityToken: this.#isLogin,
      })
    this.#authenticators.set(url.origin, authenticator)
    const client = async (tokenRequest: TokenRequest): Promise<string> => {
      const { response } = await this.#requestToken(tokenRequest, request.watch)
      if (!response.ok) throw await this.#responseError({ response, url }, request.watch, isOwn)
      return (await this.read(response, TEXT_BYTES_MAX, request.watch)).toString()
    }
    const response = await this.#send(url, request, await authenticator.authorization(client))
    if (response.status !== 401) return response
    const challenge = parseChallenge(response.headers.get('www-authenticate') ?? '')
    // Reading the body frees the connection for the next request.
    const rejection = new Response(await this.#readErrorText(response, request.watch), response)
    const authorization = challenge && (await authenticator.answer(challenge, client))
    return authorization === undefined ? rejection : await this.#send(url, request, authorization)
  }

  #requestToken({ url, authorization, form }: TokenRequest, watch: StallWatchdog): Promise<Reply> {
    const post = form !== undefined && {
      method: 'POST',
      headers: { 'Content-Type': 'application/x-www-form-urlencoded' },
      body: bytesBody(Buffer.from(form)),
    }
    const request = { ...post, watch }
    return this.#follow(url, request, (next) => {
      if (next.origin === url.origin) return this.#send(next, request, authorization)
      if (form !== undefined) throw this.#foreignDenial(next)
      return this.#send(next, request, undefined)
    })
  }

  async #send(
    url: URL,
    { method = 'GET', headers, body, watch }: RegistryRequest,
    authorization: string | undefined,
  ): Promise<Response> {
    const { host } = this.#config.endpoint
    const { origin, isInsecure: insecure } = await this.#findOrigin(watch)
    const request: HttpRequest = {
      method,
      headers: {
        ...headers,
        ...(authorization !== undefined && { Authorization: authorization }),
        ...(body && { 'Content-Length': String(body.sizeBytes) }),
      },
      ...(body && { body: watched(body, watch) }),
      registry: { host, isInsecure: insecure },
      connectTimeoutMs: this.#responders.size === 0 ? CONNECT_TIMEOUT_MS : undefined,
      signal: watch.signal,
    }
    try {
      const response = await this.#components.fetch(url.href, request)
      this.#responders.add(url.host)
      watch.extend()
      return response
    } catch (error) {
      if (!this.#responders.has(new URL(origin).host)) this.#origin = undefined
      throw this.#toSwarmError(error, watch, url.host)
    }
  }

  /** Uses HTTPS, unless the registry is insecure and does not speak TLS. */
  async #findOrigin(watch: StallWatchdog): Promise<Origin> {
    if (this.#origin !== undefined) return this.#origin
    const { host, protocol } = this.#config.endpoint
    const insecure = protocol === 'http:' || (await this.#isInsecure(host, watch))
    const chosen = protocol ?? (insecure && !(await this.#speaksTls(watch)) ? 'http:' : 'https:')
    this.#origin = { origin: new URL(`${chosen}//${host}`).origin, isInsecure: insecure }
    return this.#origin
  }

  async #isInsecure(host: string, watch: StallWatchdog): Promise<boolean> {
    try {
      return await rejectOnAbort(watch.signal, isInsecure(host, this.#config.options))
    } catch (error) {
      throw this.#toSwarmError(error, watch, host)
    }
  }

  async #speaksTls(watch: StallWatchdog): Promise<boolean> {
    const { host } = this.#config.endpoint
    // A firewall may drop connections to the HTTPS port, so leave time for plain HTTP.
    using probe = deadline(this.#components.clock, PROBE_TIMEOUT_MS, host, watch.signal)
    const registry = { host, isInsecure: true }
    try {
      const request = { method: 'GET', headers: {}, registry, signal: probe.signal }
      const response = await this.#components.fetch(`https://${host}/v2/`, request)
      await discardBody(response)
      return true
    } catch (error) {
      const isMisconfigured = isCertificateError(error) || isSwarmError(error, 'UNAVAILABLE')
      if (watch.signal.aborted || isMisconfigured) throw this.#toSwarmError(error, watch)
      return false
    } finally {
      watch.extend()
    }
  }

  /** @throws PERMISSION_DENIED if the registry points to a plain HTTP URL that is not allowed */
  async #assertAllowedProtocol(url: URL, watch: StallWatchdog): Promise<void> {
    const registry = await this.#findOrigin(watch)
    if (url.protocol === 'https:' || url.origin === registry.origin) return
    if (url.protocol !== 'http:') throw this.error('redirects to an invalid URL')
    const hosts = new Set<string>(registry.isInsecure ? [] : [this.#config.endpoint.host])
    if (!(await this.#isInsecure(url.host, watch))) hosts.add(url.host)
    if (hosts.size === 0) return
    const flags = [...hosts].map((host) => `--insecure-registry ${host}`).join(' ')
    const problem = `redirects to ${url.origin}, which is not encrypted`
    throw this.error(`${problem}; if you trust the network, use ${flags}`, 'PERMISSION_DENIED')
  }

  async #responseError(
    { response, url }: Reply,
    watch: StallWatchdog,
    isOwn: boolean,
  ): Promise<SwarmError> {
    const { status, headers } = response
    const body = await this.#readErrorText(response, watch)
    if (!isOwn && status === 401) return this.#foreignDenial(url)
    if (!isOwn && status === 403) {
      return this.error(`redirects to ${url.host}, which denied access`, 'UNAVAILABLE')
    }
    const retryAfterMs = parseRetryAfter(headers, this.#components.clock.wallMs())
    const context = { subject: this.#config.subject, host: this.#config.endpoint.host }
    return (this.#isLogin ? loginError : responseError)(context, { status, body, retryAfterMs })
  }

  /** Reads the start of an error response. A gateway's error page may be of any size. */
  async #readErrorText(response: Response, watch: StallWatchdog): Promise<string> {
    let text = ''
    const decoder = new TextDecoder()
    for await (const chunk of this.stream(response, watch)) {
      text += decoder.decode(chunk, { stream: true })
      if (text.length > TEXT_BYTES_MAX) break
    }
    return text
  }

  #foreignDenial({ host }: URL): SwarmError {
    const rule = `they are sent only to ${this.#config.endpoint.host} and its token server`
    const problem = `redirects to ${host}, which requires credentials; ${rule}`
    return this.error(problem, 'PERMISSION_DENIED')
  }

  /** Converts a transport error of a request to `host`. */
  #toSwarmError(
    error: unknown,
    { signal, hasExpired }: StallWatchdog,
    host = this.#config.endpoint.host,
  ): SwarmError {
    const { subject } = this.#config
    if (signal.aborted && !hasExpired) return abortError(subject, signal)
    if (!hasExpired && isSwarmError(error)) {
      return new SwarmError(error.code, `${subject}: ${error.message}`)
    }
    const cause = hasExpired ? new Error('timed out waiting for a response') : error
    const wasReachable = hasExpired ? this.#responders.size > 0 : this.#responders.has(host)
    return connectionError({ subject, host }, cause, wasReachable)
  }
}

/** Frees a response's connection. It does not matter if the unwanted body has failed to arrive. */
export async function discardBody({ body }: Response): Promise<void> {
  await body?.cancel().catch(() => undefined)
}

export function bytesBody(bytes: Uint8Array): RequestBody {
  return { sizeBytes: bytes.length, read: () => [bytes] }
}

async function* watched(body: RequestBody, watch: StallWatchdog): AsyncGenerator<Uint8Array, void> {
  for await (const chunk of body.read()) {
    watch.extend()
    yield chunk
  }
}
