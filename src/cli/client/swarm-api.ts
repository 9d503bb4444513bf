/**
 * Typed wrappers for the API calls that commands make. The types list only the response fields that
 * the CLI reads. The daemon is trusted to respond in Docker's format, and this is the only place
 * where its JSON is cast to a type.
 */
import type { StatusReport } from '../../api/problems/status-report.ts'
import type {
  ClusterSpec,
  Labels,
  NetworkSpec,
  NodeSpec,
  ServiceSpec,
  TemplatingSpec,
} from '../../store/specs/spec.ts'
import type { RebalanceJson } from './rebalance-json.ts'
import { ApiError } from './connection.ts'
import type { ApiClient, CallOptions, Query } from './connection.ts'

/** Fields common to all swarm objects. */
interface ObjectJson {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly CreatedAt: string
}

export interface NodeJson extends ObjectJson {
  readonly Spec: NodeSpec
  readonly Description: {
    readonly Hostname: string
    readonly Engine: {
      readonly EngineVersion: string
      readonly Labels?: Readonly<Record<string, string>>
    }
    readonly Platform: { readonly OS: string; readonly Architecture: string }
    readonly Resources: { readonly NanoCPUs: number; readonly MemoryBytes: number }
    readonly TLSInfo?: { readonly TrustRoot?: string }
  }
  readonly Status: {
    readonly State: string
    readonly Addr: string
    readonly Message?: string
    /**
     * The node's protocol version. Set only if the node is alive but that version is incompatible.
     */
    readonly ForeignVersion?: number
    /**
     * Set if the node rejects some tasks. Explains which tasks, why, and how to fix the problem.
     */
    readonly Refuses?: string
  }
  readonly ManagerStatus?: {
    readonly Leader?: boolean
    readonly Reachability: string
    readonly Addr: string
  }
}

export interface PortJson {
  readonly Protocol: string
  readonly TargetPort: number
  readonly PublishedPort: number
  readonly PublishMode: string
}

export interface ServiceJson extends ObjectJson {
  readonly Spec: ServiceSpec
  readonly Endpoint: { readonly Ports?: readonly PortJson[] }
  readonly ServiceStatus?: {
    readonly RunningTasks: number
    readonly DesiredTasks: number
    readonly CompletedTasks: number
  }
  readonly UpdateStatus?: { readonly State: string; readonly Message: string }
  readonly JobStatus?: { readonly JobIteration: { readonly Index?: number } }
  /** Present while a restored service waits for its volumes. */
  readonly SkeinHold?: { readonly Reason: string; readonly Advice: string }
  /** Present if a rebalance has been requested, or one has run since the last update. */
  readonly SkeinRebalance?: RebalanceJson
}

export interface TaskJson extends ObjectJson {
  readonly Spec: ServiceSpec['TaskTemplate']
  readonly ServiceID: string
  readonly Slot?: number
  readonly NodeID?: string
  readonly DesiredState: string
  readonly JobIteration?: { readonly Index?: number }
  /**
   * Present if an earlier task in this slot left volume data behind. `NodeID` is the node that has
   * the data.
   */
  readonly SkeinVolumeMove?: { readonly Message: string; readonly NodeID: string }
  /** Present while the task's node is fetching its image. */
  readonly SkeinImageFetch?: {
    readonly CurrentBytes: number
    readonly TotalBytes: number
    readonly Sources: readonly string[]
  }
  readonly Status: {
    readonly Timestamp: string
    readonly State: string
    readonly Message: string
    readonly Err?: string
    /** Present once the task's program has started. */
    readonly ContainerStatus?: { readonly ExitCode: number }
    readonly PortStatus: { readonly Ports?: readonly PortJson[] }
  }
}

interface SwarmJson extends ObjectJson {
  readonly Spec: ClusterSpec
  readonly JoinTokens: { readonly Worker: string; readonly Manager: string }
  readonly TLSInfo: { readonly TrustRoot: string }
}

/** The fields of `GET /info` that the CLI reads. `info --format json` prints the whole response. */
export interface InfoJson {
  readonly Name: string
  readonly ServerVersion: string
  /** Missing in release 0.1.0, which reports its version in `ServerVersion`. */
  readonly SkeinVersion?: string
  readonly Containers: number
  readonly ContainersRunning: number
  readonly ContainersPaused: number
  readonly ContainersStopped: number
  readonly Images: number
  readonly DriverStatus: readonly (readonly [string, string])[]
  readonly KernelVersion: string
  readonly OperatingSystem: string
  readonly OSType: string
  readonly Architecture: string
  readonly NCPU: number
  readonly MemTotal: number
  readonly CgroupVersion: string
  readonly DockerRootDir: string
  readonly Warnings: readonly string[] | null
  readonly Swarm: {
    readonly NodeID: string
    readonly NodeAddr: string
    readonly LocalNodeState: string
    readonly ControlAvailable: boolean
    readonly Error: string
    readonly RemoteManagers: readonly { readonly Addr: string }[] | null
    readonly Nodes?: number
    readonly Managers?: number
    readonly Cluster?: ObjectJson & { readonly TLSInfo: { readonly TrustRoot?: string } }
  }
}

export interface ImageJson {
  readonly Id: string
  readonly Created: number
  readonly Size: number
  readonly RepoTags: readonly string[]
  readonly RepoDigests: readonly string[]
  /** Number of live nodes that have the image. Older daemons omit it. */
  readonly Copies?: number
}

/** An image that is being prefetched. */
export interface PrefetchJson {
  /** The image reference, pinned to a digest. */
  readonly Image: string
  /** IDs of the target nodes. */
  readonly Nodes: readonly string[]
}

/** How much of an image a node would have to download. */
export interface TransferEstimateJson {
  readonly NodeID: string
  readonly Hostname: string
  /** Null if unknown, in which case `Message` gives the reason. */
  readonly Bytes: number | null
  /**
   * Host names of the node that the image would come from (`From`) and of the node that relays the
   * link (`Via`). Each is empty if there is no such node.
   */
  readonly From: string
  readonly Via: string
  /** Round-trip time in milliseconds. */
  readonly RoundTrip: number | null
  readonly Message: string
}

/** The prefetch status of an image on one node. */
export interface PrefetchStatusJson {
  readonly NodeID: string
  readonly Hostname: string
  readonly NodeState: string
  readonly State: 'wanted' | 'present' | 'full'
  readonly Message: string
}

/** A tag or an image that was removed. */
export interface RemovalJson {
  readonly Untagged?: string
  readonly Deleted?: string
}

/** An entry in an image's history. */
interface ImageHistoryJson {
  readonly Id: string
  readonly Created: number
  readonly CreatedBy: string
  readonly Comment: string
  readonly Size: number
}

export interface NetworkJson {
  readonly Id: string
  readonly Name: string
  readonly Driver: string
  readonly Scope: string
  readonly Internal: boolean
  readonly Created: string
  readonly EnableIPv6: boolean
  readonly Labels: Labels | null
  readonly IPAM: { readonly Config?: readonly { readonly Subnet: string }[] | null }
}

/** A standalone container on this node. */
export interface ContainerJson {
  readonly Id: string
  /** Each name starts with a slash. */
  readonly Names: readonly string[]
  readonly Image: string
  readonly Command: string
  /** Unix time in seconds. */
  readonly Created: number
  readonly Labels: Labels
  readonly State: string
  readonly Status: string
  readonly Ports: readonly {
    readonly IP?: string
    readonly PrivatePort: number
    readonly PublicPort?: number
    readonly Type: string
  }[]
}

/** The request body for a secret or config. `Data` is base64-encoded. */
interface SecretOrConfigBody {
  readonly Name: string
  readonly Labels: Labels
  readonly Data: string
  readonly Templating?: TemplatingSpec
}

/** A secret or config. Secrets have no `Data`. */
export interface SecretOrConfigJson extends ObjectJson {
  readonly UpdatedAt: string
  readonly Spec: Omit<SecretOrConfigBody, 'Data'> & { readonly Data?: string }
}

/** A node-local volume. */
interface VolumeJson {
  readonly Name: string
  readonly Driver: string
  readonly Scope: string
  readonly Mountpoint: string
  readonly Labels: Labels | null
}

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

const PREFETCH_PATH = '/skein/images/prefetch'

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

  container(
    reference: string,
  ): Promise<{ readonly Id: string; readonly Config: { readonly Tty: boolean } }> {
    return this.#get(`/containers/${encodeURIComponent(reference)}/json`)
  }

  swarm(): Promise<SwarmJson> {
    return this.#get('/swarm')
  }

  /**
   * Returns the daemon's system information. The daemon reports a Docker version in
   * `ServerVersion`, because Docker clients expect one. This method replaces that value with
   * Skein's own version.
   */
  async info(): Promise<InfoJson> {
    const response = await this.#get<InfoJson>('/info')
    return { ...response, ServerVersion: response.SkeinVersion ?? response.ServerVersion }
  }

  /** Resolves to undefined if the daemon is older than release 0.3.0. */
  async status(): Promise<StatusReport | undefined> {
    try {
      return await this.#get('/skein/status')
    } catch (error) {
      if (error instanceof ApiError && error.status === 404) return undefined
      throw error
    }
  }

  images(query: Query = {}): Promise<ImageJson[]> {
    return this.#get('/images/json', query)
  }

  image(reference: string): Promise<object> {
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

  createService(
    spec: ServiceSpec,
    headers: CallOptions['headers'] = {},
    query: CallOptions['query'] = {},
  ): Promise<{ readonly ID: string; readonly Warnings?: string[] }> {
    return castResponse(
      this.client.call('POST', '/services/create', { query, body: spec, headers }),
    )
  }

  updateService(
    service: ServiceJson,
    spec: ServiceSpec,
    headers: CallOptions['headers'] = {},
    extraQuery: CallOptions['query'] = {},
  ): Promise<{ readonly Warnings: readonly string[] | null }> {
    const query = { ...extraQuery, version: String(service.Version.Index) }
    const path = `/services/${service.ID}/update`
    return castResponse(this.client.call('POST', path, { query, body: spec, headers }))
  }

  /** Reverts a service to the spec that it had before its last update. */
  async rollBackService(service: ServiceJson): Promise<void> {
    const query = { version: String(service.Version.Index), rollback: 'previous' }
    const path = `/services/${service.ID}/update`
    await this.client.call('POST', path, { query, body: service.Spec })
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

  createNetwork(spec: NetworkSpec): Promise<{ readonly Id: string }> {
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

  createSecretOrConfig(
    table: 'secrets' | 'configs',
    body: SecretOrConfigBody,
  ): Promise<{ readonly ID: string }> {
    return castResponse(this.client.call('POST', `/${table}/create`, { body }))
  }

  async updateSecretOrConfig(
    table: 'secrets' | 'configs',
    { ID: id, Version: version }: SecretOrConfigJson,
    body: SecretOrConfigBody,
  ): Promise<void> {
    const query = { version: String(version.Index) }
    await this.client.call('POST', `/${table}/${id}/update`, { query, body })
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
    return this.#get('/skein/images/plan', { image, constraint })
  }

  prefetchImage(reference: string, constraints: readonly string[]): Promise<PrefetchJson> {
    const body = { Image: reference, Constraints: constraints }
    return castResponse(this.client.call('POST', PREFETCH_PATH, { body }))
  }

  prefetchStatus(image: string): Promise<readonly PrefetchStatusJson[]> {
    return this.#get(PREFETCH_PATH, { image })
  }

  async cancelPrefetch(image: string): Promise<void> {
    await this.client.call('DELETE', PREFETCH_PATH, { query: { image } })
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

/**
 * Resolves to the response, or to undefined if this node is not a manager and so cannot read the
 * swarm's state.
 */
export async function ignoreNotManager<T>(response: Promise<T>): Promise<T | undefined> {
  try {
    return await response
  } catch (error) {
    if (error instanceof ApiError && error.status === 503) return undefined
    throw error
  }
}
