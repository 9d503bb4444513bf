/** The API of one repository in a registry (OCI distribution-spec 1.1). */
import { isSwarmError, type SwarmError } from '../../base/errors.ts'
import { MAX_DOCUMENT_BYTES } from '../storage/staged-blob.ts'
import { isDigest, sha256, type Digest } from '../oci/digest.ts'
import { stallWatchdog, type StallWatchdog } from '../stall-watchdog.ts'
import { Failover } from './failover.ts'
import { RegistrySession, discardBody } from './registry-session.ts'
import type {
  ClientComponents,
  RegistryRequest,
  Reply,
  RepositoryConfig,
} from './registry-session.ts'
import type { RetryOptions } from './retry.ts'
import { LOGIN_PAGE, skipBody } from './transport/login-page.ts'

/** An index or manifest as returned by a registry. */
export interface RemoteManifest {
  readonly digest: Digest
  readonly mediaType: string
  readonly bytes: Uint8Array
}

interface ChainedConfig extends RepositoryConfig {
  /** For a mirror, the repository at the next endpoint. */
  readonly fallback?: Repository | undefined
}

interface SendOptions extends Omit<RegistryRequest, 'watch'> {
  readonly signal: AbortSignal
}

/** A blob that is being downloaded. */
interface BlobDownload {
  /** The position of the first byte. It is 0 if the registry does not support ranges. */
  readonly offset: number
  readonly chunks: AsyncIterable<Uint8Array>
}

/** Time without data after which a request fails. */
const TIMEOUT_MS = 20_000
/**
 * The timeout for requests that write. A slow link needs minutes to drain the socket's buffer, and
 * a registry may copy a whole layer before it answers.
 */
const WRITE_TIMEOUT_MS = 5 * 60_000
const INCONCLUSIVE_HEAD_STATUSES = [400, 403, 404, 405, 501]
/** The specification says 404, but registries and proxies reject unknown paths in many ways. */
const NO_REFERRERS_STATUSES = [400, 401, 403, 404, 405, 406, 501]

/** Accept both OCI and Docker types, so that the registry does not convert the manifest. */
const MANIFEST_HEADERS = {
  Accept: [
    'application/vnd.oci.image.index.v1+json',
    'application/vnd.oci.image.manifest.v1+json',
    'application/vnd.docker.distribution.manifest.list.v2+json',
    'application/vnd.docker.distribution.manifest.v2+json',
  ].join(', '),
}

/** Each method makes one attempt. @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, ABORTED */
export class Repository {
  readonly config: ChainedConfig
  readonly #components: ClientComponents
  readonly #session: RegistrySession

  constructor(components: ClientComponents, config: ChainedConfig) {
    this.#components = components
    this.config = config
    this.#session = new RegistrySession(components, config)
  }

  get host(): string {
    return this.config.endpoint.host
  }

  /** Verifies the credentials. Returns the identity token, which is empty if none was issued. */
  async login(signal: AbortSignal): Promise<string> {
    await this.send('/v2/', { signal })
    return this.#session.identityToken
  }

  /** Returns a runner that retries an operation on this repository and its fallbacks. */
  failover(options: RetryOptions): Failover<Repository> {
    return new Failover(this.#components, this.#withFallbacks(), options)
  }

  /** Fetches the index or manifest with the given tag or digest. */
  async manifest(reference: string, signal: AbortSignal): Promise<RemoteManifest> {
    using watch = this.#watchdog(signal)
    const request = { headers: MANIFEST_HEADERS, watch }
    const { response } = await this.#request(`manifests/${reference}`, request)
    const bytes = await this.#session.read(response, MAX_DOCUMENT_BYTES, watch)
    const digest = sha256(bytes)
    if (isDigest(reference) && digest !== reference) {
      throw this.error(`sent the wrong content for ${reference}`)
    }
    return { digest, mediaType: mediaTypeOf(response), bytes }
  }

  /**
   * Looks up a tag or digest without downloading the manifest. Returns undefined if a GET is
   * needed: some registries do not support HEAD, and only a GET's response explains an error.
   */
  async describeManifest(
    reference: string,
    signal: AbortSignal,
  ): Promise<Omit<RemoteManifest, 'bytes'> | undefined> {
    const { response } = await this.#headManifest(reference, signal)
    const digest = isDigest(reference) ? reference : response.headers.get('docker-content-digest')
    if (!response.ok || !isDigest(digest)) return undefined
    return { digest, mediaType: mediaTypeOf(response) }
  }

  /** Whether the registry says that it has no such tag. If not, only a GET can tell. */
  async lacksManifest(tag: string, signal: AbortSignal): Promise<boolean> {
    return (await this.#headManifest(tag, signal)).response.status === 404
  }

  /** Returns the index of a manifest's referrers, or undefined if the registry has no such API. */
  async referrers(digest: Digest, signal: AbortSignal): Promise<Uint8Array | undefined> {
    using watch = this.#watchdog(signal)
    const request = { headers: MANIFEST_HEADERS, tolerates: NO_REFERRERS_STATUSES, watch }
    const { response } = await this.#request(`referrers/${digest}`, request)
    if (response.ok) return await this.#session.read(response, MAX_DOCUMENT_BYTES, watch)
    await discardBody(response)
    return undefined
  }

  /** Fetches and verifies a small blob. */
  async fetchSmallBlob(digest: Digest, signal: AbortSignal): Promise<Uint8Array> {
    using watch = this.#watchdog(signal)
    const response = await this.#requestBlob(digest, { watch })
    const bytes = await this.#session.read(response, MAX_DOCUMENT_BYTES, watch)
    if (sha256(bytes) !== digest) throw this.error(`sent the wrong content for ${digest}`)
    return bytes
  }

  /** Requests a blob from `offset` onwards, and passes the response to `consume`. */
  async downloadBlob(
    { digest, offset }: { readonly digest: Digest; readonly offset: number },
    signal: AbortSignal,
    consume: (download: BlobDownload) => Promise<void>,
  ): Promise<void> {
    using watch = this.#watchdog(signal)
    const range = offset > 0 && { headers: { Range: `bytes=${offset}-` }, tolerates: [416] }
    let response = await this.#requestBlob(digest, { ...range, watch })
    const isResumed =
      response.status === 206 &&
      response.headers.get('content-range')?.startsWith(`bytes ${offset}-`) === true
    if (!isResumed && response.status !== 200) {
      await discardBody(response)
      response = await this.#requestBlob(digest, { watch })
    }
    await consume({ offset: isResumed ? offset : 0, chunks: this.#session.stream(response, watch) })
  }

  /**
   * Sends a request and discards the body of the response. `target` is relative to `/v2/<path>/`,
   * or is an absolute path or a URL that the registry returned.
   */
  async send(target: string, { signal, ...request }: SendOptions): Promise<Reply> {
    using watch = this.#watchdog(signal, request.body ? WRITE_TIMEOUT_MS : TIMEOUT_MS)
    const reply = await this.#request(target, { ...request, watch })
    if ((await skipBody(reply.response)).wasWebPage) throw this.error(`returned ${LOGIN_PAGE}`)
    return reply
  }

  /** Returns an UNAVAILABLE error, given a predicate such as `sent the wrong content`. */
  error(problem: string): SwarmError {
    return this.#session.error(problem)
  }

  #headManifest(reference: string, signal: AbortSignal): Promise<Reply> {
    return this.send(`manifests/${reference}`, {
      method: 'HEAD',
      headers: MANIFEST_HEADERS,
      tolerates: INCONCLUSIVE_HEAD_STATUSES,
      signal,
    })
  }

  #request(target: string, request: RegistryRequest): Promise<Reply> {
    const { endpoint, path } = this.config
    const isRelative = !target.startsWith('/') && !URL.canParse(target)
    const url = isRelative ? `${endpoint.pathPrefix ?? ''}/v2/${path}/${target}` : target
    return this.#session.request(url, request)
  }

  async #requestBlob(digest: Digest, request: RegistryRequest): Promise<Response> {
    try {
      return (await this.#request(`blobs/${digest}`, request)).response
    } catch (error) {
      if (!isSwarmError(error, 'NOT_FOUND')) throw error
      const problem = `lacks the image's blob ${digest}; the image may need to be pushed again`
      throw this.#session.error(problem, 'NOT_FOUND')
    }
  }

  #withFallbacks(): readonly Repository[] {
    const { fallback } = this.config
    return fallback === undefined ? [this] : [this, ...fallback.#withFallbacks()]
  }

  #watchdog(signal: AbortSignal, timeoutMs = TIMEOUT_MS): StallWatchdog {
    return stallWatchdog(this.#components.clock, signal, { subject: this.host, timeoutMs })
  }
}

function mediaTypeOf({ headers }: Response): string {
  return headers.get('content-type')?.replace(/;.*/, '') ?? ''
}
