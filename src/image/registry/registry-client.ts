/**
 * One repository of a registry, over HTTP (OCI distribution-spec 1.1).
 *
 * Invariants: an account is sent to the registry and to the token server that it names, never to
 * where it redirects; nothing goes by plain HTTP but to hosts that may be asked so
 * (`endpoints.ts`), and never from an encrypted registry on.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { MAX_DOCUMENT_BYTES } from '../storage/content-store.ts'
import { isDigest, sha256 } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { abortError } from '../single-flight.ts'
import { StallWatch } from '../stall-watch.ts'
import { basicAuthorization, challengeOf, tokenOf, tokenRequest } from './credentials.ts'
import type { RegistryCredentials } from '../ports.ts'
import { mayBePlain } from './endpoints.ts'
import type { Endpoint, RegistrySettings } from './endpoints.ts'
import { isCertificateError, refusalOf, unreachable } from './registry-errors.ts'

/** Sends one request; `fetch` itself, or a test's. */
export type Fetcher = (url: string, init: RequestInit) => Promise<Response>

/** What a client is built from. */
export interface ClientComponents {
  readonly clock: Clock
  readonly fetch: Fetcher
}

/** Which repository, and for whom. */
interface RepositoryPlace {
  readonly endpoint: Endpoint
  /** `library/web` */
  readonly path: string
  /** Begins messages: `image "web:1"`. */
  readonly subject: string
  readonly credentials: RegistryCredentials | undefined
  readonly options: RegistrySettings
}

/** An index or a manifest, as a registry has it. */
export interface RemoteManifest {
  readonly digest: Digest
  readonly mediaType: string
  readonly bytes: Uint8Array
}

/** One request below the repository. */
interface Question {
  readonly method?: string
  readonly headers?: Readonly<Record<string, string>>
  /** Made anew for each attempt: an account may be asked for in between. */
  readonly body?: () => NonNullable<RequestInit['body']>
  readonly signal: AbortSignal
}

const REDIRECTS_MAX = 5
/** Of a refusal or a token. */
const TEXT_BYTES_MAX = 64 << 10

/** Both families, so that no registry converts anything. */
const MANIFEST_TYPES = [
  'application/vnd.oci.image.index.v1+json',
  'application/vnd.oci.image.manifest.v1+json',
  'application/vnd.docker.distribution.manifest.list.v2+json',
  'application/vnd.docker.distribution.manifest.v2+json',
].join(', ')

/** Talks to one repository; keeps what it was told about addresses and tokens. */
export class Repository {
  readonly place: RepositoryPlace
  readonly #components: ClientComponents
  #origin: Promise<string> | undefined
  #authorization: string | undefined

  constructor(components: ClientComponents, place: RepositoryPlace) {
    this.#components = components
    this.place = place
  }

  get host(): string {
    return this.place.endpoint.host
  }

  /**
   * The index or manifest with this tag or digest.
   * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, INVALID_ARGUMENT
   */
  async manifest(reference: string, signal: AbortSignal): Promise<RemoteManifest> {
    using watch = this.#watch(signal)
    const headers = { Accept: MANIFEST_TYPES }
    const answer = await this.ask(`manifests/${reference}`, { headers, signal: watch.signal })
    const bytes = await this.#bytes(answer, MAX_DOCUMENT_BYTES, signal)
    const digest = sha256(bytes)
    if (isDigest(reference) && digest !== reference) {
      throw this.#error(`sent other content for ${reference}`)
    }
    const mediaType = answer.headers.get('content-type')?.replace(/;.*/, '') ?? ''
    return { digest, mediaType, bytes }
  }

  /** A small blob, checked. @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE */
  async smallBlob(digest: Digest, signal: AbortSignal): Promise<Uint8Array> {
    using watch = this.#watch(signal)
    const answer = await this.ask(`blobs/${digest}`, { signal: watch.signal })
    const bytes = await this.#bytes(answer, MAX_DOCUMENT_BYTES, signal)
    if (sha256(bytes) !== digest) throw this.#error(`sent other content for ${digest}`)
    return bytes
  }

  /**
   * Asks below `/v2/<path>/`, or at a path of the host or a whole URL that it gave. Resolves to an
   * answer with status 2xx, whose body must be read or cancelled.
   * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, ABORTED
   */
  async ask(target: string, question: Question): Promise<Response> {
    const origin = await this.#findOrigin(question.signal)
    const isBelow = !target.startsWith('/') && !URL.canParse(target)
    const url = new URL(isBelow ? `/v2/${this.place.path}/${target}` : target, origin)
    let answer = await this.#follow(url, question)
    if (answer.status === 401) {
      const wanted = answer.headers.get('www-authenticate') ?? ''
      if (await this.#authorise(wanted, question.signal)) {
        await answer.body?.cancel()
        answer = await this.#follow(url, question)
      }
    }
    if (answer.ok) return answer
    throw refusalOf(this.#asked, answer, await this.#text(answer, question.signal))
  }

  /** Sends, and goes where the registry keeps its bytes. */
  async #follow(url: URL, { signal, method = 'GET', headers, body }: Question): Promise<Response> {
    const origin = await this.#findOrigin(signal)
    let next = url
    for (let hops = 0; hops <= REDIRECTS_MAX; hops++) {
      this.#assertSafe(next, origin)
      const isHome = next.origin === new URL(origin).origin
      const authorization = isHome && this.#authorization
      const answer = await this.#send(next, {
        method,
        headers: { ...headers, ...(authorization && { Authorization: authorization }) },
        ...(body && { body: body(), duplex: 'half' }),
        signal,
      })
      if (!isHome) await this.#assertNoChallenge(answer, next)
      const location = answer.headers.get('location')
      const isMoved = answer.status >= 300 && answer.status < 400 && location !== null
      if (!isMoved || (method !== 'GET' && method !== 'HEAD')) return answer
      await answer.body?.cancel()
      if (!URL.canParse(location, next)) throw this.#error('redirects to what is no address')
      next = new URL(location, next)
    }
    throw this.#error('redirects without end')
  }

  /**
   * Only the registry itself may name a token server.
   * @throws PERMISSION_DENIED if `answer`, which came from another host, asks for credentials
   */
  async #assertNoChallenge(answer: Response, { host }: URL): Promise<void> {
    if (answer.status !== 401) return
    await answer.body?.cancel()
    const what = `refers to ${host}, which asks for credentials`
    const rule = `they are sent only to ${this.host} and its token server`
    throw new SwarmError('PERMISSION_DENIED', `${this.#said(what)}; ${rule}`)
  }

  async #send(url: URL, init: RequestInit): Promise<Response> {
    try {
      return await this.#components.fetch(url.href, { ...init, redirect: 'manual' })
    } catch (error) {
      throw this.#failure(error, init.signal ?? undefined)
    }
  }

  /** `https://host`, or `http://host` where that is allowed and nobody answers by TLS. */
  #findOrigin(signal: AbortSignal): Promise<string> {
    const { endpoint, options } = this.place
    const { host, protocol } = endpoint
    if (protocol !== undefined) return Promise.resolve(`${protocol}//${host}`)
    if (!mayBePlain(host, options)) return Promise.resolve(`https://${host}`)
    this.#origin ??= this.#tryTls(signal)
    return this.#origin
  }

  async #tryTls(signal: AbortSignal): Promise<string> {
    const { host } = this
    try {
      const init: RequestInit = { signal, redirect: 'manual' }
      const answer = await this.#components.fetch(`https://${host}/v2/`, init)
      await answer.body?.cancel()
      return `https://${host}`
    } catch (error) {
      if (signal.aborted || isCertificateError(error)) {
        this.#origin = undefined
        throw this.#failure(error, signal)
      }
      return `http://${host}`
    }
  }

  /** Gets what the registry wants to see; false: we have nothing for it. */
  async #authorise(wanted: string, signal: AbortSignal): Promise<boolean> {
    const { credentials } = this.place
    const challenge = challengeOf(wanted)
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
    this.#assertSafe(url, await this.#findOrigin(signal))
    const answer = await this.#send(url, { ...init, signal })
    const text = await this.#text(answer, signal)
    if (!answer.ok) throw refusalOf(this.#asked, answer, text)
    this.#authorization = `Bearer ${tokenOf(text, this.#asked.subject)}`
    return true
  }

  /** @throws PERMISSION_DENIED where the registry leads from encryption to plain HTTP */
  #assertSafe({ protocol, host }: URL, origin: string): void {
    if (protocol === 'https:' || (protocol === 'http:' && `http://${host}` === origin)) return
    const isPlain = protocol === 'http:' && origin.startsWith('http:')
    if (isPlain && mayBePlain(host, this.place.options)) return
    const what = `leads to ${protocol}//${host}, which is not encrypted`
    const advice = `if you trust the network: --insecure-registry ${host}`
    throw new SwarmError('PERMISSION_DENIED', `${this.#said(what)}; ${advice}`)
  }

  get #asked(): { readonly subject: string; readonly host: string } {
    return { subject: this.place.subject, host: this.host }
  }

  #watch(signal: AbortSignal): StallWatch {
    return new StallWatch(this.#components.clock, signal, { subject: this.host })
  }

  async #text(answer: Response, signal: AbortSignal): Promise<string> {
    return Buffer.from(await this.#bytes(answer, TEXT_BYTES_MAX, signal)).toString()
  }

  async #bytes(answer: Response, limit: number, signal: AbortSignal): Promise<Uint8Array> {
    const parts: Uint8Array[] = []
    let length = 0
    try {
      for await (const part of answer.body ?? []) {
        parts.push(part)
        length += part.length
        if (length > limit) throw this.#error(`sent more than ${limit} bytes`)
      }
    } catch (error) {
      throw this.#failure(error, signal)
    }
    return Buffer.concat(parts)
  }

  /** Why nothing came. */
  #failure(error: unknown, signal: AbortSignal | undefined): SwarmError {
    if (isSwarmError(error)) return error
    if (signal?.aborted === true) return abortError(this.place.subject, signal)
    return unreachable(this.#asked, error)
  }

  #said(what: string): string {
    return `${this.place.subject}: ${this.host} ${what}`
  }

  #error(what: string): SwarmError {
    return new SwarmError('UNAVAILABLE', this.#said(what))
  }
}
