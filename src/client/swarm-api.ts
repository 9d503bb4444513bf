/**
 * Typed wrappers for the API calls that commands make. The daemon is trusted to respond in Docker's
 * format, so its JSON is cast to the types that the daemon builds it with.
 */
import type { StatusReport } from '../api/problems/status-report.ts'
import type { RotationJson } from '../api/secrets/rotation.ts'
import type { NetworkSpec, NodeSpec, ServiceSpec } from '../store/specs/spec.ts'
import { ignoreStatus } from './connection-errors.ts'
import { ApiError, type ApiClient, type CallOptions, type Query } from './connection.ts'
import type { Declared } from '../http/skein-routes.ts'
import type { TransferEstimateJson } from '../api/images/image-plan.ts'
import type { PrefetchJson, PrefetchStatusJson } from '../api/images/prefetch.ts'
import type { VolumeJson } from '../api/volumes/volume-json.ts'
import type { NodeJson } from '../api/nodes/node-json.ts'
import type { ServiceJson } from '../api/services/service-json.ts'
import type { TaskJson } from '../api/services/task-json.ts'
import type { SwarmJson } from '../api/swarm/swarm-json.ts'
import type { InfoJson } from '../api/system/info-json.ts'
import type { VersionJson } from '../api/system/version-json.ts'
import type { DiskUsageJson } from '../api/system/disk-usage.ts'
import type { SecretOrConfigBody, SecretOrConfigJson } from '../api/secrets/secret-json.ts'
import type { ImageJson, ImageInspectJson, ImageHistoryJson } from '../api/images/image-json.ts'
import type { RemovalJson } from '../api/images/image-routes.ts'
import type { NetworkJson } from '../api/networks/network-json.ts'
import type { ContainerJson } from '../api/containers/container-list-json.ts'
import type { ContainerDetailsJson } from '../api/containers/container-json.ts'

/** Encodes filters as Docker clients do. */
export function filterQuery(filters: Readonly<Record<string, readonly string[]>>): Query {
  const entries = Object.entries(filters).filter(([, values]) => values.length > 0)
  if (entries.length === 0) return {}
  const encoded = entries.map(([key, values]) => [
    key,
    Object.fromEntries(values.map((value) => [value, true])),
  ])
  return { filters: JSON.stringify(Object.fromEntries(encoded)) }
}

export class SwarmApi {
  readonly client: ApiClient

  constructor(client: ApiClient) {
    this.client = client
  }

  nodes(query: Query = {}): Promise<NodeJson[]> {
    return this.#get('/nodes', query)
  }

  node(reference: string): Promise<NodeJson> {
    return this.#get(`/nodes/${encodeURIComponent(reference)}`)
  }

  services(query: Query = {}): Promise<ServiceJson[]> {
    return this.#get('/services', query)
  }

  service(reference: string, query: Query = {}): Promise<ServiceJson> {
    return this.#get(`/services/${encodeURIComponent(reference)}`, query)
  }

  task(reference: string): Promise<TaskJson> {
    return this.#get(`/tasks/${encodeURIComponent(reference)}`)
  }

  tasks(query: Query = {}): Promise<TaskJson[]> {
    return this.#get('/tasks', query)
  }

  containers(query: Query = {}): Promise<ContainerJson[]> {
    return this.#get('/containers/json', query)
  }

  container(reference: string, query: Query = {}): Promise<ContainerDetailsJson> {
    return this.#get(`/containers/${encodeURIComponent(reference)}/json`, query)
  }

  version(): Promise<VersionJson> {
    return this.#get('/version')
  }

  diskUsage(): Promise<DiskUsageJson> {
    return this.#get('/system/df')
  }

  swarm(): Promise<SwarmJson> {
    return this.#get('/swarm')
  }

  /**
   * Returns the daemon's system information. The daemon reports a Docker version in
   * `ServerVersion`, because Docker clients expect one. This method replaces that value with
   * Skein's own version.
   */
  async info(signal?: AbortSignal): Promise<InfoJson> {
    const response = await castResponse<InfoJson>(this.client.get('/info', {}, signal))
    return { ...response, ServerVersion: response.SkeinVersion ?? response.ServerVersion }
  }

  /** Resolves to undefined if the daemon is older than release 0.3.0. */
  async status(
    query: { readonly confirm?: string } = {},
    signal?: AbortSignal,
  ): Promise<StatusReport | undefined> {
    return await this.client
      .request('GET /skein/status', { query, signal })
      .catch(ignoreStatus(404))
  }

  images(query: Query = {}): Promise<ImageJson[]> {
    return this.#get('/images/json', query)
  }

  image(reference: string): Promise<ImageInspectJson> {
    return this.#get(`/images/${encodeURIComponent(reference)}/json`)
  }

  imageHistory(reference: string): Promise<ImageHistoryJson[]> {
    return this.#get(`/images/${encodeURIComponent(reference)}/history`)
  }

  /** Tags an image and returns any warnings. */
  async tagImage(reference: string, name: string): Promise<readonly string[]> {
    const path = `/images/${encodeURIComponent(reference)}/tag`
    const response = await this.client.call('POST', path, { query: { repo: name } })
    return (response as { readonly Warnings: readonly string[] } | undefined)?.Warnings ?? []
  }

  async createService(
    spec: ServiceSpec,
    headers: CallOptions['headers'] = {},
    query: CallOptions['query'] = {},
  ): Promise<{ readonly ID: string; readonly Warnings?: string[] }> {
    await this.#assertLabelsSupported(spec)
    return castResponse(
      this.client.call('POST', '/services/create', { query, body: spec, headers }),
    )
  }

  async updateService(
    service: ServiceJson,
    spec: ServiceSpec,
    headers: CallOptions['headers'] = {},
    extraQuery: CallOptions['query'] = {},
  ): Promise<{ readonly Warnings: readonly string[] | null }> {
    await this.#assertLabelsSupported(spec, service.Spec)
    const query = { ...extraQuery, version: String(service.Version.Index) }
    const path = `/services/${service.ID}/update`
    return castResponse(this.client.call('POST', path, { query, body: spec, headers }))
  }

  /** An older daemon would store these labels and ignore them. */
  async #assertLabelsSupported(spec: ServiceSpec, current?: ServiceSpec): Promise<void> {
    const { RECENT_LABELS } = await import('./recent-labels.ts')
    for (const { release, older, labels } of RECENT_LABELS) {
      const label = labels.find((name) => {
        const value = spec.Labels?.[name]
        return value !== undefined && value !== current?.Labels?.[name]
      })
      if (label === undefined) continue
      const { SkeinVersion } = await this.version()
      if (SkeinVersion !== undefined && !older.test(SkeinVersion)) return
      const problem = `this daemon would ignore ${label}=${spec.Labels?.[label]}`
      throw new ApiError(501, `${problem}; upgrade it to Skein ${release} or later`)
    }
  }

  /** Reverts a service to the spec that it had before its last update. */
  rollBackService(service: ServiceJson): ReturnType<SwarmApi['updateService']> {
    const query = { version: String(service.Version.Index), rollback: 'previous' }
    const path = `/services/${service.ID}/update`
    return castResponse(this.client.call('POST', path, { query, body: service.Spec }))
  }

  async updateNode(node: NodeJson, spec: NodeSpec): Promise<void> {
    const query = { version: String(node.Version.Index) }
    await this.client.call('POST', `/nodes/${node.ID}/update`, { query, body: spec })
  }

  networks(query: Query = {}): Promise<NetworkJson[]> {
    return this.#get('/networks', query)
  }

  network(reference: string, query: Query = {}): Promise<NetworkJson> {
    return this.#get(`/networks/${encodeURIComponent(reference)}`, query)
  }

  createNetwork(spec: NetworkSpec): Promise<{ readonly Id: string; readonly Warning?: string }> {
    return castResponse(this.client.call('POST', '/networks/create', { body: spec }))
  }

  /** Returns the names of the removed networks. */
  async pruneNetworks(query: Query = {}): Promise<readonly string[]> {
    const response: { readonly NetworksDeleted: readonly string[] | null } = await castResponse(
      this.client.call('POST', '/networks/prune', { query }),
    )
    return response.NetworksDeleted ?? []
  }

  secretsOrConfigs(table: 'secrets' | 'configs', query: Query = {}): Promise<SecretOrConfigJson[]> {
    return this.#get(`/${table}`, query)
  }

  secretOrConfig(table: 'secrets' | 'configs', reference: string): Promise<SecretOrConfigJson> {
    return this.#get(`/${table}/${encodeURIComponent(reference)}`)
  }

  /** The response is empty unless there are warnings. */
  updateSwarm(body: object, query: Query): Promise<{ readonly Warnings: string[] } | undefined> {
    return castResponse(this.client.call('POST', '/swarm/update', { query, body }))
  }

  createSecretOrConfig(
    table: 'secrets' | 'configs',
    body: SecretOrConfigBody,
  ): Promise<{ readonly ID: string; readonly Warnings?: readonly string[] }> {
    return castResponse(this.client.call('POST', `/${table}/create`, { body }))
  }

  /** Resolves to the daemon's warnings. The content of a rotated object is left as it is. */
  async updateSecretOrConfig(
    table: 'secrets' | 'configs',
    { ID: id, Version: version }: SecretOrConfigJson,
    body: SecretOrConfigBody,
  ): Promise<readonly string[]> {
    const query = { version: String(version.Index), keepRotated: '1' }
    const response = await this.client.call('POST', `/${table}/${id}/update`, { query, body })
    return (response as { readonly Warnings?: readonly string[] } | undefined)?.Warnings ?? []
  }

  /** Like an update, except that other content becomes a new version. No service is updated. */
  deploySecretOrConfig(
    table: 'secrets' | 'configs',
    { ID: id, Version: version }: SecretOrConfigJson,
    body: SecretOrConfigBody,
    rotate: '1' | 'changed',
  ): Promise<{ readonly ID: string; readonly Warnings?: readonly string[] }> {
    const query = { version: String(version.Index), rotate }
    return castResponse(this.client.call('POST', `/${table}/${id}/update`, { query, body }))
  }

  rotateSecretOrConfig(
    table: 'secrets' | 'configs',
    name: string,
    body: Declared<'POST /skein/secrets/{id}/rotate', 'request'>,
  ): Promise<RotationJson> {
    return this.client.request(`POST /skein/${table}/{id}/rotate`, {
      parameters: { id: name },
      body,
    })
  }

  async volumes(query: Query = {}): Promise<readonly VolumeJson[]> {
    const { Volumes: volumes }: { readonly Volumes: readonly VolumeJson[] } = await this.#get(
      '/volumes',
      query,
    )
    return volumes
  }

  volume(name: string): Promise<VolumeJson> {
    return this.#get(`/volumes/${encodeURIComponent(name)}`)
  }

  createVolume(body: object): Promise<VolumeJson> {
    return castResponse(this.client.call('POST', '/volumes/create', { body }))
  }

  async pruneVolumes(
    query: Query,
  ): Promise<{ readonly removed: readonly string[]; readonly freedBytes: number }> {
    const response: {
      readonly VolumesDeleted: readonly string[] | null
      readonly SpaceReclaimed: number
    } = await castResponse(this.client.call('POST', '/volumes/prune', { query }))
    return { removed: response.VolumesDeleted ?? [], freedBytes: response.SpaceReclaimed }
  }

  async pruneImages(
    query: Query,
  ): Promise<{ readonly removed: readonly RemovalJson[]; readonly freedBytes: number }> {
    const response: {
      readonly ImagesDeleted: readonly RemovalJson[] | null
      readonly SpaceReclaimed: number
    } = await castResponse(this.client.call('POST', '/images/prune', { query }))
    return { removed: response.ImagesDeleted ?? [], freedBytes: response.SpaceReclaimed }
  }

  removeImage(reference: string, query: Query): Promise<RemovalJson[]> {
    return castResponse(
      this.client.call('DELETE', `/images/${encodeURIComponent(reference)}`, { query }),
    )
  }

  imageCosts(
    image: string,
    constraint: readonly string[],
  ): Promise<readonly TransferEstimateJson[]> {
    return this.client.request('GET /skein/images/plan', { query: { image, constraint } })
  }

  prefetchImage(reference: string, constraints: readonly string[]): Promise<PrefetchJson> {
    const body = { Image: reference, Constraints: constraints }
    return this.client.request('POST /skein/images/prefetch', { body })
  }

  prefetchStatus(image: string): Promise<readonly PrefetchStatusJson[]> {
    return this.client.request('GET /skein/images/prefetch', { query: { image } })
  }

  async cancelPrefetch(image: string): Promise<void> {
    await this.client.request('DELETE /skein/images/prefetch', { query: { image } })
  }

  /** Resolves `self` to the ID of this daemon's node. */
  async resolveNodeReference(reference: string): Promise<string> {
    if (reference !== 'self') return reference
    const { Swarm: swarm } = await this.info()
    return swarm.NodeID === '' ? reference : swarm.NodeID
  }

  #get<T>(path: string, query: Query = {}): Promise<T> {
    return castResponse(this.client.get(path, query))
  }
}
async function castResponse<T>(response: Promise<unknown>): Promise<T> {
  return (await response) as T
}

/** A rejection handler for a node that is not a manager, and so cannot read the swarm's state. */
export const ignoreNotManager = ignoreStatus(503)
