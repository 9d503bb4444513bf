/** Typed wrappers for the API calls about builds, like those in `swarm-api.ts`. */
import type { Readable } from 'node:stream'
import { ConnectionError } from '../../../client/connection.ts'
import type { ApiClient, CallOptions, Query } from '../../../client/connection.ts'
import { hasErrno } from '../../../base/errors.ts'
import type { BuildSettings } from '../../../compose/builds.ts'

/** The settings of a build, apart from its context and Dockerfile. */
export interface BuildOptions extends BuildSettings {
  readonly tags: readonly string[]
}

/** One line of the response to `POST /build`. */
export interface BuildMessage {
  /** Output of the build, which may end in the middle of a line. */
  readonly stream?: string
  /** Progress of the pull of a base image. */
  readonly status?: string
  readonly aux?: { readonly ID?: string }
  readonly error?: string
  readonly errorDetail?: { readonly message?: string }
}

interface PruneJson {
  readonly CachesDeleted: readonly string[] | null
  readonly SpaceReclaimed: number
}

export class BuildApi {
  readonly #client: ApiClient

  constructor(client: ApiClient) {
    this.#client = client
  }

  /**
   * Sends a build context, which is a tar archive.
   * @yields the daemon's messages as they arrive
   * @throws ApiError, ConnectionError
   */
  async *build(
    archive: Readable,
    options: BuildOptions & { readonly dockerfile: string | undefined },
    { signal, headers }: Pick<CallOptions, 'signal' | 'headers'>,
  ): AsyncGenerator<BuildMessage> {
    const query = {
      t: options.tags,
      dockerfile: options.dockerfile,
      buildargs: JSON.stringify(options.args),
      labels: JSON.stringify(options.labels),
      platform: options.platforms.length === 0 ? undefined : options.platforms.join(','),
      extrahosts: options.extraHosts,
      target: options.target,
      networkmode: options.network,
      shmsize: options.sharedMemoryBytes?.toString(),
      ulimits: options.ulimits.length === 0 ? undefined : JSON.stringify(options.ulimits),
      nocache: options.noCache ? '1' : undefined,
      pull: options.pull ? '1' : undefined,
    }
    const call = { query, signal, headers: { ...headers, 'Content-Type': 'application/x-tar' } }
    try {
      yield* this.#client.upload('/build', archive, call) as AsyncGenerator<BuildMessage>
    } catch (error) {
      if (!hasErrno(error, 'ECONNRESET')) throw error
      const message = `lost the connection to ${this.#client.host} during the build`
      throw new ConnectionError(message, { cause: error })
    }
  }

  async imageId(image: string): Promise<string> {
    const response = await this.#client.get(`/images/${encodeURIComponent(image)}/json`)
    return (response as { readonly Id: string }).Id
  }

  /** Returns the digests under which this node has an image. */
  async localDigests(image: string): Promise<readonly string[]> {
    const response = await this.#client.get(`/images/${encodeURIComponent(image)}/json`)
    const { RepoDigests: references } = response as { readonly RepoDigests: readonly string[] }
    return references.map((reference) => reference.replace(/^.*@/, ''))
  }

  /** Returns the digest that a service would get for this image name. */
  async resolveDigest(name: string): Promise<string> {
    const response = await this.#client.get(`/distribution/${encodeURIComponent(name)}/json`)
    return (response as { readonly Descriptor: { readonly digest: string } }).Descriptor.digest
  }

  async pruneCache(query: Query): Promise<PruneJson> {
    return (await this.#client.call('POST', '/build/prune', { query })) as PruneJson
  }
}
