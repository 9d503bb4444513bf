/**
 * An HTTP client for one repository of a registry (OCI distribution-spec 1.1).
 *
 * Invariants: credentials are sent only to the registry and to the token server that it names,
 * never to a redirect target. Plain HTTP is used only for hosts that allow it (`endpoints.ts`), and
 * never when an HTTPS registry redirects to it.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { MAX_DOCUMENT_BYTES } from '../storage/content-store.ts'
import { isDigest, sha256 } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { abortError } from '../single-flight.ts'
import { StallWatchdog } from '../stall-watchdog.ts'
import { basicAuthorization, parseChallenge, parseToken, tokenRequest } from './credentials.ts'
import type { RegistryCredentials } from '../ports.ts'
import { allowsPlainHttp } from './endpoints.ts'
import type { Endpoint, RegistrySettings } from './endpoints.ts'
import { isCertificateError, responseError, unreachableError } from './registry-errors.ts'

/** Sends one request. This is `fetch`, or a fake in tests. */
export type Fetcher = (url: string, init: RequestInit) => Promise<Response>

export interface ClientComponents {
  readonly clock: Clock
  readonly fetch: Fetcher
}

/** Identifies a repository and the credentials to use for it. */
interface RepositoryConfig {
  readonly endpoint: Endpoint
  /** For example `library/web`. */
  readonly path: string
  /** Prefix for error messages, such as `image "web:1"`. */
  readonly subject: string
  readonly credentials: RegistryCredentials | undefined
  readonly options: RegistrySettings
}

/** An index or manifest as returned by a registry. */
export interface RemoteManifest {
  readonly digest: Digest
  readonly mediaType: string
  readonly bytes: Uint8Array
}

interface RegistryRequest {
  readonly method?: string
  readonly headers?: Readonly<Record<string, string>>
  /** Creates the body for each attempt, since an authentication challenge causes a retry. */
  readonly body?: () => NonNullable<RequestInit['body']>
  /** Error statuses that are returned instead of thrown. */
  readonly tolerates?: readonly number[]
  readonly signal: AbortSignal
}

const INCONCLUSIVE_HEAD_STATUSES = [400, 403, 404, 405, 501]
const REDIRECTS_MAX = 5
/** Maximum size of an error response or token response. */
const TEXT_BYTES_MAX = 64 << 10

/** Accept both OCI and Docker types, so that the registry does not convert the manifest. */
const MANIFEST_TYPES = [
  'application/vnd.oci.image.index.v1+json',
  'application/vnd.oci.image.manifest.v1+json',
  'application/vnd.docker.distribution.manifest.list.v2+json',
  'application/vnd.docker.distribution.manifest.v2+json',
].join(', ')

/** A client for one repository. It caches the registry's origin and the authorization header. */
export class Repository {
  readonly config: RepositoryConfig
  readonly #components: ClientComponents
  #origin: Promise<string> | undefined
  #authorization: string | undefined

  constructor(components: ClientComponents, config: RepositoryConfig) {
    this.#components = components
    this.config = config
  }

  get host(): string {
    return this.config.endpoint.host
  }

  /**
   * Fetches the index or manifest with the given tag or digest.
   * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, INVALID_ARGUMENT
   */
  async manifest(reference: string, signal: AbortSignal): Promise<RemoteManifest> {
    using watch = this.#watchdog(signal)
    const headers = { Accept: MANIFEST_TYPES }
    const response = await this.request(`manifests/${reference}`, { headers, signal: watch.signal })
    const bytes = await this.#readBytes(response, MAX_DOCUMENT_BYTES, signal)
    const digest = sha256(bytes)
    if (isDigest(reference) && digest !== reference) {
      throw this.#error(`sent the wrong content for ${reference}`)
    }
    const mediaType = response.headers.get('content-type')?.replace(/;.*/, '') ?? ''
    return { digest, mediaType, bytes }
  }

  /**
   * Looks up a tag or digest without downloading the manifest. Returns undefined if only a GET can
   * tell: some registries do not support HEAD, and only a GET's response explains an error.
   * @throws PERMISSION_DENIED, UNAVAILABLE
   */
  async describeManifest(
    reference: string,
    signal: AbortSignal,
  ): Promise<Omit<RemoteManifest, 'bytes'> | undefined> {
    using watch = this.#watchdog(signal)
    const { ok, headers } = await this.request(`manifests/${reference}`, {
      method: 'HEAD',
      headers: { Accept: MANIFEST_TYPES },
      tolerates: INCONCLUSIVE_HEAD_STATUSES,
      signal: watch.signal,
    })
    const digest = isDigest(reference) ? reference : headers.get('docker-content-digest')
    if (!ok || !isDigest(digest)) return undefined
    return { digest, mediaType: headers.get('content-type')?.replace(/;.*/, '') ?? '' }
  }

  /**
   * Fetches and verifies a small blob.
   * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE
   */
  async fetchSmallBlob(digest: Digest, signal: AbortSignal): Promise<Uint8Array> {
    using watch = this.#watchdog(signal)
    const response = await this.request(`blobs/${digest}`, { signal: watch.signal })
    const bytes = await this.#readBytes(response, MAX_DOCUMENT_BYTES, signal)
    if (sha256(bytes) !== digest) throw this.#error(`sent the wrong content for ${digest}`)
    return bytes
  }

  /**
   * Sends a request. `target` is relative to `/v2/<path>/`, or is an absolute path or a URL that
   * the registry returned. The result is a 2xx response whose body must be read or cancelled.
   * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, ABORTED
   */
  async request(target: string, request: RegistryRequest): Promise<Response> {
    const origin = await this.#findOrigin(request.signal)
    const isRelative = !target.startsWith('/') && !URL.canParse(target)
    const url = new URL(isRelative ? `/v2/${this.config.path}/${target}` : target, origin)
    let response = await this.#sendWithRedirects(url, request)
    if (response.status === 401) {
      const header = response.headers.get('www-authenticate') ?? ''
      if (await this.#authorise(header, request.signal)) {
        await response.body?.cancel()
        response = await this.#sendWithRedirects(url, request)
      }
    }
    if (response.ok || request.tolerates?.includes(response.status) === true) return response
    throw responseError(
      this.#errorContext,
      response,
      await this.#readText(response, request.signal),
    )
  }

  /** Sends a request and follows redirects. */
  async #sendWithRedirects(
    url: URL,
    { signal, method = 'GET', headers, body }: RegistryRequest,
  ): Promise<Response> {
    const origin = await this.#findOrigin(signal)
    let next = url
    for (let hops = 0; hops <= REDIRECTS_MAX; hops++) {
      this.#assertAllowedProtocol(next, origin)
      const isSameOrigin = next.origin === new URL(origin).origin
      const authorization = isSameOrigin && this.#authorization
      const response = await this.#send(next, {
        method,
        headers: { ...headers, ...(authorization && { Authorization: authorization }) },
        ...(body && { body: body(), duplex: 'half' }),
        signal,
      })
      if (!isSameOrigin) await this.#assertNoChallenge(response, next)
      const location = response.headers.get('location')
      const isRedirect = response.status >= 300 && response.status < 400 && location !== null
      if (!isRedirect || (method !== 'GET' && method !== 'HEAD')) return response
      await response.body?.cancel()
      if (!URL.canParse(location, next)) throw this.#error('redirects to an invalid URL')
      next = new URL(location, next)
    }
    throw this.#error('redirects too many times')
  }

  /**
   * Rejects an authentication challenge from another host. Only the registry itself may specify a
   * token server.
   * @throws PERMISSION_DENIED if the response asks for credentials
   */
  async #assertNoChallenge(response: Response, { host }: URL): Promise<void> {
    if (response.status !== 401) return
    await response.body?.cancel()
    const problem = `redirects to ${host}, which requires credentials`
    const rule = `they are sent only to ${this.host} and its token server`
    throw new SwarmError('PERMISSION_DENIED', `${this.#describe(problem)}; ${rule}`)
  }

  async #send(url: URL, init: RequestInit): Promise<Response> {
    try {
      return await this.#components.fetch(url.href, { ...init, redirect: 'manual' })
    } catch (error) {
      throw this.#toSwarmError(error, init.signal ?? undefined)
    }
  }

  /**
   * Returns `https://host`, or `http://host` if that is allowed and the host does not speak TLS.
   */
  #findOrigin(signal: AbortSignal): Promise<string> {
    const { endpoint, options } = this.config
    const { host, protocol } = endpoint
    if (protocol !== undefined) return Promise.resolve(`${protocol}//${host}`)
    if (!allowsPlainHttp(host, options)) return Promise.resolve(`https://${host}`)
    this.#origin ??= this.#probeOrigin(signal)
    return this.#origin
  }

  async #probeOrigin(signal: AbortSignal): Promise<string> {
    const { host } = this
    try {
      const init: RequestInit = { signal, redirect: 'manual' }
      const response = await this.#components.fetch(`https://${host}/v2/`, init)
      await response.body?.cancel()
      return `https://${host}`
    } catch (error) {
      if (signal.aborted || isCertificateError(error)) {
        this.#origin = undefined
        throw this.#toSwarmError(error, signal)
      }
      return `http://${host}`
    }
  }

  /** Responds to an authentication challenge. Returns false if it cannot be satisfied. */
  async #authorise(header: string, signal: AbortSignal): Promise<boolean> {
    const { credentials } = this.config
    const challenge = parseChallenge(header)
    if (challenge === undefined) return false
    if (credentials !== undefined && credentials.registryToken !== '') {
      this.#authorization = `Bearer ${credentials.registryToken}`
      return true
    }
    if (challenge.type === 'basic') {
      if (credentials === undefined) return false
      this.#authorization = basicAuthorization(credentials)
      return true
    }
    const { url, init } = tokenRequest(challenge, credentials)
    this.#assertAllowedProtocol(url, await this.#findOrigin(signal))
    const response = await this.#send(url, { ...init, signal })
    const text = await this.#readText(response, signal)
    if (!response.ok) throw responseError(this.#errorContext, response, text)
    this.#authorization = `Bearer ${parseToken(text, this.#errorContext.subject)}`
    return true
  }

  /** @throws PERMISSION_DENIED if the registry points to a plain HTTP URL that is not allowed */
  #assertAllowedProtocol({ protocol, host }: URL, origin: string): void {
    if (protocol === 'https:' || (protocol === 'http:' && `http://${host}` === origin)) return
    const isPlainHttp = protocol === 'http:' && origin.startsWith('http:')
    if (isPlainHttp && allowsPlainHttp(host, this.config.options)) return
    const problem = `redirects to ${protocol}//${host}, which is not encrypted`
    const advice = `if you trust the network, use --insecure-registry ${host}`
    throw new SwarmError('PERMISSION_DENIED', `${this.#describe(problem)}; ${advice}`)
  }

  get #errorContext(): { readonly subject: string; readonly host: string } {
    return { subject: this.config.subject, host: this.host }
  }

  #watchdog(signal: AbortSignal): StallWatchdog {
    return new StallWatchdog(this.#components.clock, signal, { subject: this.host })
  }

  async #readText(response: Response, signal: AbortSignal): Promise<string> {
    return Buffer.from(await this.#readBytes(response, TEXT_BYTES_MAX, signal)).toString()
  }

  async #readBytes(response: Response, limit: number, signal: AbortSignal): Promise<Uint8Array> {
    const parts: Uint8Array[] = []
    let length = 0
    try {
      for await (const part of response.body ?? []) {
        parts.push(part)
        length += part.length
        if (length > limit) throw this.#error(`sent more than ${limit} bytes`)
      }
    } catch (error) {
      throw this.#toSwarmError(error, signal)
    }
    return Buffer.concat(parts)
  }

  /** Converts a transport error into a `SwarmError`. */
  #toSwarmError(error: unknown, signal: AbortSignal | undefined): SwarmError {
    if (isSwarmError(error)) return error
    if (signal?.aborted === true) return abortError(this.config.subject, signal)
    return unreachableError(this.#errorContext, error)
  }

  #describe(problem: string): string {
    return `${this.config.subject}: ${this.host} ${problem}`
  }

  #error(problem: string): SwarmError {
    return new SwarmError('UNAVAILABLE', this.#describe(problem))
  }
}
