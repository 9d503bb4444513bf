/** Finds images in registries: by name, through mirrors, with or without an account. */
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Digest } from '../oci/digest.ts'
import { decodeConfig, decodeImageDocument, leadsToImage } from '../oci/oci-document.ts'
import { isImagePlatform, normalisePlatform } from '../oci/platform.ts'
import type { Platform } from '../oci/platform.ts'
import { DEFAULT_TAG, parseReference } from '../oci/reference.ts'
import type { RegistryCredentials } from '../ports.ts'
import { endpointAt, endpointsForService, endpointsOf, mayReceive, splitName } from './endpoints.ts'
import type { Endpoint, RegistrySettings } from './endpoints.ts'
import { Repository } from './registry-client.ts'
import type { ClientComponents, RemoteManifest } from './registry-client.ts'

/** An image that a registry has. */
export interface RemoteImage {
  readonly manifest: RemoteManifest
  /** Where the rest of it is. */
  readonly repository: Repository
}

/** Who asks, and for how long. */
interface AskOptions {
  readonly signal: AbortSignal
  readonly credentials?: RegistryCredentials | undefined
}

/** The registries that this node may ask. */
export class Registries {
  readonly #components: ClientComponents & { readonly log: Logger }
  readonly #options: RegistrySettings

  constructor(components: ClientComponents & { readonly log: Logger }, options: RegistrySettings) {
    this.#components = components
    this.#options = options
  }

  /**
   * What a user asks for by name. @throws NOT_FOUND, PERMISSION_DENIED, UNAVAILABLE,
   * INVALID_ARGUMENT
   */
  find(reference: string, options: AskOptions): Promise<RemoteImage> {
    const { host } = splitName(parseReference(reference).name)
    return this.#ask(endpointsOf(host, this.#options), reference, options)
  }

  /** Whether this node looks for the image of a service in a registry by itself. */
  serves(reference: string): boolean {
    return endpointsForService(reference, this.#options).length > 0
  }

  /** As {@link find}, where the node asks by itself. */
  async findForService(reference: string, options: AskOptions): Promise<RemoteImage> {
    try {
      return await this.#ask(endpointsForService(reference, this.#options), reference, options)
    } catch (error) {
      if (!isSwarmError(error, 'PERMISSION_DENIED')) throw error
      const advice = 'then create or update the service with --with-registry-auth'
      throw new SwarmError(error.code, `${error.message}, ${advice}`)
    }
  }

  /** The repository that an image is pushed to. */
  target(reference: string, credentials: RegistryCredentials | undefined): Repository {
    const { host } = splitName(parseReference(reference).name)
    const [endpoint] = endpointsOf(host, { ...this.#options, mirrors: [] })
    if (endpoint === undefined) throw new SwarmError('INTERNAL', `${host}: has no registry`)
    return this.#open(endpoint, reference, credentials)
  }

  /**
   * Tries an account. `address` is a host, or what clients call Docker Hub.
   * @throws PERMISSION_DENIED, UNAVAILABLE, INVALID_ARGUMENT
   */
  async login(address: string, { signal, credentials }: AskOptions): Promise<void> {
    const endpoint = endpointAt(address)
    if (endpoint === undefined) {
      const what = `login: ${JSON.stringify(address)} is not a registry address`
      throw new SwarmError('INVALID_ARGUMENT', `${what}; use HOST or HOST:PORT`)
    }
    const place = { endpoint, path: '', subject: 'login', credentials, options: this.#options }
    const repository = new Repository(this.#components, place)
    const answer = await repository.ask('/v2/', { signal })
    await answer.body?.cancel()
  }

  /** The first place that has it; else what the last one says. */
  async #ask(
    endpoints: readonly Endpoint[],
    reference: string,
    { signal, credentials }: AskOptions,
  ): Promise<RemoteImage> {
    const { tag = DEFAULT_TAG, digest } = parseReference(reference)
    let failure = new SwarmError('NOT_FOUND', `image "${reference}": no registry to ask`)
    for (const endpoint of endpoints) {
      const repository = this.#open(endpoint, reference, credentials)
      try {
        return { manifest: await repository.manifest(digest ?? tag, signal), repository }
      } catch (error) {
        if (signal.aborted || !isSwarmError(error)) throw error
        this.#components.log.debug({ host: endpoint.host, err: errorText(error) }, 'not pulled')
        failure = error
      }
    }
    throw failure
  }

  #open(
    endpoint: Endpoint,
    reference: string,
    credentials: RegistryCredentials | undefined,
  ): Repository {
    const { path } = splitName(parseReference(reference).name)
    return new Repository(this.#components, {
      endpoint,
      path,
      subject: `image "${reference}"`,
      credentials: credentials && mayReceive(endpoint, credentials) ? credentials : undefined,
      options: this.#options,
    })
  }
}

/** What an image in a registry runs on. @throws as `Repository` does */
export async function remotePlatforms(
  { manifest, repository }: RemoteImage,
  signal: AbortSignal,
): Promise<readonly Platform[]> {
  const document = decodeImageDocument(manifest.bytes, `manifest ${manifest.digest}`)
  if (document.type === 'index') {
    return document.index.manifests.flatMap((entry) =>
      leadsToImage(entry) && entry.platform && isImagePlatform(entry.platform)
        ? [normalisePlatform(entry.platform)]
        : [],
    )
  }
  const digest: Digest = document.manifest.config.digest
  const config = decodeConfig(await repository.smallBlob(digest, signal), `config ${digest}`)
  return [normalisePlatform(config)]
}
