/** Finds images in registries and their mirrors, with or without credentials. */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Digest } from '../oci/digest.ts'
import { decodeConfig, decodeImageDocument, mayReferenceImage } from '../oci/oci-document.ts'
import type { ConfigDocument } from '../oci/oci-document.ts'
import { isImagePlatform, normalisePlatform, type Platform } from '../oci/platform.ts'
import { DEFAULT_TAG, parseReference } from '../oci/reference.ts'
import type { ProgressHandler, RegistryCredentials } from '../interfaces.ts'
import type { ContentStore } from '../storage/content-store.ts'
import { parseServerAddress, endpointsFor, maySendCredentials, splitName } from './endpoints.ts'
import type { Endpoint, RegistrySettings } from './endpoints.ts'
import { findDocument, findManifest, type LookupComponents } from './manifest-lookup.ts'
import { Repository, type RemoteManifest } from './registry-client.ts'
import { UnreachableError } from './registry-errors.ts'
import type { ClientComponents } from './registry-session.ts'

/** An image that a registry has. */
export interface RemoteImage {
  readonly manifest: RemoteManifest
  /** The repository that holds the image's other content. */
  readonly repository: Repository
}

interface RequestOptions {
  readonly signal: AbortSignal
  readonly credentials?: RegistryCredentials | undefined
}

interface LookupOptions extends RequestOptions {
  /** Receives a message before each retry. */
  readonly onStep?: ProgressHandler
  /** Time limit for retries after temporary failures. */
  readonly retryMs?: number
}

const PULL_RETRY_MS = 60_000
/** Short, because `service create` waits for the lookup, and a task repeats it anyway. */
const SERVICE_RETRY_MS = 1_000

interface RegistryComponents extends ClientComponents {
  readonly content: ContentStore
}

/** The registries that this node may contact. */
export class Registries {
  readonly #components: RegistryComponents
  readonly #options: RegistrySettings

  constructor(components: RegistryComponents, options: RegistrySettings) {
    this.#components = components
    this.#options = options
  }

  /**
   * Finds an image that a user requested.
   * @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE, INVALID_ARGUMENT
   */
  async find(reference: string, options: LookupOptions): Promise<RemoteImage> {
    const { host } = splitName(parseReference(reference).name)
    try {
      return await this.#findFirst(endpointsFor(host, this.#options), reference, options)
    } catch (error) {
      throw error instanceof UnreachableError ? error.forImage({ isOnNoNode: false }) : error
    }
  }

  /** Like {@link find}, for a pull that the node starts on behalf of a service. */
  async findForService(
    reference: string,
    options: RequestOptions & { readonly isMirrorOnly: boolean },
  ): Promise<RemoteImage> {
    const endpoints = this.#serviceEndpoints(reference, options.isMirrorOnly)
    try {
      return await this.#findFirst(endpoints, reference, { ...options, retryMs: SERVICE_RETRY_MS })
    } catch (error) {
      if (!isSwarmError(error, 'PERMISSION_DENIED')) throw error
      const advice = 'then create or update the service with --with-registry-auth'
      throw new SwarmError(error.code, `${error.message}, ${advice}`)
    }
  }

  /** Returns the repositories that {@link findForService} tries, in the same order. */
  repositories(
    reference: string,
    options: Pick<RequestOptions, 'credentials'> & { readonly isMirrorOnly: boolean },
  ): readonly Repository[] {
    return this.#serviceEndpoints(reference, options.isMirrorOnly).map((endpoint) =>
      this.#openRepository(endpoint, reference, options.credentials),
    )
  }

  /** The repository that an image is pushed to. */
  pushRepository(reference: string, credentials: RegistryCredentials | undefined): Repository {
    const { host } = splitName(parseReference(reference).name)
    const [endpoint] = endpointsFor(host, { ...this.#options, mirrors: [] })
    if (endpoint === undefined) throw new SwarmError('INTERNAL', `${host}: no registry endpoint`)
    return this.#openRepository(endpoint, reference, credentials)
  }

  /**
   * Verifies credentials and returns the identity token, if any. `address` is a host or one of the
   * names that clients use for Docker Hub.
   * @throws PERMISSION_DENIED, UNAVAILABLE, INVALID_ARGUMENT
   */
  async login(address: string, { signal, credentials }: RequestOptions): Promise<string> {
    const endpoint = parseServerAddress(address)
    if (endpoint === undefined) {
      const problem = `login: ${JSON.stringify(address)} is not a registry address`
      throw new SwarmError('INVALID_ARGUMENT', `${problem}; use HOST or HOST:PORT`)
    }
    const config = { endpoint, path: '', subject: 'login', credentials, options: this.#options }
    return await new Repository(this.#components, config).login(signal)
  }

  #serviceEndpoints(reference: string, isMirrorOnly: boolean): readonly Endpoint[] {
    const { host } = splitName(parseReference(reference).name)
    return endpointsFor(host, this.#options).filter(
      (endpoint) => !isMirrorOnly || !endpoint.allowsCredentials,
    )
  }

  /**
   * Tries each endpoint in turn, and starts over while one of them fails only temporarily. If none
   * has the image, throws the last one's error.
   */
  async #findFirst(
    endpoints: readonly Endpoint[],
    reference: string,
    { signal, credentials, onStep, retryMs = PULL_RETRY_MS }: LookupOptions,
  ): Promise<RemoteImage> {
    const { tag = DEFAULT_TAG, digest } = parseReference(reference)
    const repository = endpoints.reduceRight<Repository | undefined>(
      (fallback, endpoint) => this.#openRepository(endpoint, reference, credentials, fallback),
      undefined,
    )
    if (repository === undefined) {
      throw new SwarmError('NOT_FOUND', `image "${reference}": no registry to pull from`)
    }
    const onRetry = (status: string, { message }: Error): void =>
      onStep?.({ status: `${status}: ${message}` })
    const failover = repository.failover({ limitMs: retryMs, signal, onRetry })
    return await failover.run(async (candidate) => ({
      manifest: await findManifest(this.#components, candidate, digest ?? tag, signal),
      repository: candidate,
    }))
  }

  #openRepository(
    endpoint: Endpoint,
    reference: string,
    credentials: RegistryCredentials | undefined,
    fallback?: Repository,
  ): Repository {
    const { path } = splitName(parseReference(reference).name)
    return new Repository(this.#components, {
      endpoint,
      path,
      subject: `image "${reference}"`,
      credentials:
        credentials && maySendCredentials(endpoint, credentials) ? credentials : undefined,
      options: this.#options,
      fallback,
    })
  }
}

/**
 * Returns the platforms of an image in a registry.
 * @throws the same errors as `Repository`
 */
export async function remotePlatforms(
  components: LookupComponents,
  { manifest, repository }: RemoteImage,
  signal: AbortSignal,
): Promise<readonly Platform[]> {
  const document = decodeImageDocument(manifest.bytes, `manifest ${manifest.digest}`)
  if (document.type === 'index') {
    return document.index.manifests.flatMap((entry) =>
      mayReferenceImage(entry) && entry.platform && isImagePlatform(entry.platform)
        ? [normalisePlatform(entry.platform)]
        : [],
    )
  }
  const { digest } = document.manifest.config
  return [normalisePlatform(await fetchConfig(components, repository, digest, signal))]
}

/**
 * Returns the config of an image in a registry. For an index, it is that of the first Linux image.
 * @throws the same errors as `Repository`
 */
export async function remoteConfig(
  components: LookupComponents,
  { manifest, repository }: RemoteImage,
  signal: AbortSignal,
): Promise<ConfigDocument | undefined> {
  let document = decodeImageDocument(manifest.bytes, `manifest ${manifest.digest}`)
  if (document.type === 'index') {
    const digest = document.index.manifests.find(({ platform }) => platform?.os === 'linux')?.digest
    if (digest === undefined) return undefined
    const download = async () => (await repository.manifest(digest, signal)).bytes
    const bytes = await findDocument(components, digest, download)
    document = decodeImageDocument(bytes, `manifest ${digest}`)
  }
  if (document.type === 'index') return undefined
  return await fetchConfig(components, repository, document.manifest.config.digest, signal)
}

async function fetchConfig(
  components: LookupComponents,
  repository: Repository,
  digest: Digest,
  signal: AbortSignal,
): Promise<ConfigDocument> {
  const bytes = await findDocument(components, digest, () =>
    repository
      .failover({ limitMs: SERVICE_RETRY_MS, signal })
      .run((candidate) => candidate.fetchSmallBlob(digest, signal)),
  )
  return decodeConfig(bytes, `config ${digest}`)
}
