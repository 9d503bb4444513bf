/**
 * The calls that commands make, with the members of the answers that they read. The daemon is
 * trusted to answer in Docker's shape: this is the one place where its JSON gets a type.
 */
import type {
  ClusterSpec,
  Labels,
  NetworkSpec,
  NodeSpec,
  ServiceSpec,
  TemplatingSpec,
} from '../../store/specs/spec.ts'
import { ApiError } from './connection.ts'
import type { ApiClient, CallOptions, Query } from './connection.ts'

/** What all objects of a swarm have. */
interface ObjectJson {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly CreatedAt: string
}

/** A node. */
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
    /** Of a node that lives and cannot be spoken to. */
    readonly ForeignVersion?: number
    /** Of a node that does not take every task: which, why, and what to do. */
    readonly Refuses?: string
  }
  readonly ManagerStatus?: {
    readonly Leader?: boolean
    readonly Reachability: string
    readonly Addr: string
  }
}

/** A published port. */
export interface PortJson {
  readonly Protocol: string
  readonly TargetPort: number
  readonly PublishedPort: number
  readonly PublishMode: string
}

/** A service. */
export interface ServiceJson extends ObjectJson {
  readonly Spec: ServiceSpec
  readonly Endpoint: { readonly Ports?: readonly PortJson[] }
  readonly ServiceStatus?: {
    readonly RunningTasks: number
    readonly DesiredTasks: number
    readonly CompletedTasks: number
  }
  readonly UpdateStatus?: { readonly State: string; readonly Message: string }
  /** Present while a restored service waits for its volumes. */
  readonly SkeinHold?: { readonly Reason: string; readonly Advice: string }
}

/** A task. */
export interface TaskJson extends ObjectJson {
  readonly Spec: ServiceSpec['TaskTemplate']
  readonly ServiceID: string
  readonly Slot?: number
  readonly NodeID?: string
  readonly DesiredState: string
  /** Present if the task's slot left data on the node `NodeID`. */
  readonly SkeinVolumeMove?: { readonly Message: string; readonly NodeID: string }
  readonly Status: {
    readonly Timestamp: string
    readonly State: string
    readonly Message: string
    readonly Err?: string
    readonly PortStatus: { readonly Ports?: readonly PortJson[] }
  }
}

/** The swarm. */
interface SwarmJson extends ObjectJson {
  readonly Spec: ClusterSpec
  readonly JoinTokens: { readonly Worker: string; readonly Manager: string }
  readonly TLSInfo: { readonly TrustRoot: string }
}

/** What is read of `GET /info`; all of it is printed by `info --format json`. */
export interface InfoJson {
  readonly Name: string
  readonly ServerVersion: string
  /** Absent: release 0.1.0, which says its own above. */
  readonly SkeinVersion?: string
  readonly Containers: number
  readonly ContainersRunning: number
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

/** An image. */
export interface ImageJson {
  readonly Id: string
  readonly Created: number
  readonly Size: number
  readonly RepoTags: readonly string[]
  readonly RepoDigests: readonly string[]
  /** How many nodes that are up have it; absent: an older daemon. */
  readonly Copies?: number
}

/** An image that is on its way to nodes. */
export interface PrefetchJson {
  /** With its digest. */
  readonly Image: string
  /** Their ids. */
  readonly Nodes: readonly string[]
}

/** What a node would fetch of an image. */
export interface ImageCostJson {
  readonly NodeID: string
  readonly Hostname: string
  /** Null: unknown, and `Message` says why. */
  readonly Bytes: number | null
  /** Host names; empty: none. */
  readonly From: string
  readonly Via: string
  /** Milliseconds. */
  readonly RoundTrip: number | null
  readonly Message: string
}

/** A node that is to have an image. */
export interface PlaceJson {
  readonly NodeID: string
  readonly Hostname: string
  readonly NodeState: string
  readonly State: 'wanted' | 'present' | 'full'
  readonly Message: string
}

/** A name or an image that was removed. */
export interface RemovalJson {
  readonly Untagged?: string
  readonly Deleted?: string
}

/** A step in the making of an image. */
interface ImageStepJson {
  readonly Id: string
  readonly Created: number
  readonly CreatedBy: string
  readonly Comment: string
  readonly Size: number
}

/** A network. */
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

/** A container of this node. */
export interface ContainerJson {
  readonly Id: string
  /** Each after a slash. */
  readonly Names: readonly string[]
  readonly Image: string
  readonly Command: string
  /** Seconds since 1970. */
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

/** A secret or config as it is sent; `Data` in base64. */
interface FileBody {
  readonly Name: string
  readonly Labels: Labels
  readonly Data: string
  readonly Templating?: TemplatingSpec
}

/** A secret or config; of a secret there is no `Data`. */
export interface FileJson extends ObjectJson {
  readonly UpdatedAt: string
  readonly Spec: Omit<FileBody, 'Data'> & { readonly Data?: string }
}

/** A volume of this node. */
interface VolumeJson {
  readonly Name: string
  readonly Driver: string
  readonly Scope: string
  readonly Mountpoint: string
  readonly Labels: Labels | null
}

/** Filters in the encoding of Docker's clients. */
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

/** Typed calls of one client. */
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

  /** The daemon says Docker's version where Docker's clients look; here Skein's is asked for. */
  async info(): Promise<InfoJson> {
    const answer = await this.#get<InfoJson>('/info')
    return { ...answer, ServerVersion: answer.SkeinVersion ?? answer.ServerVersion }
  }

  images(query: Query = {}): Promise<ImageJson[]> {
    return this.#get('/images/json', query)
  }

  image(reference: string): Promise<object> {
    return this.#get(`/images/${encodeURIComponent(reference)}/json`)
  }

  imageHistory(reference: string): Promise<ImageStepJson[]> {
    return this.#get(`/images/${encodeURIComponent(reference)}/history`)
  }

  /** Warnings for the user. */
  async tagImage(reference: string, name: string): Promise<readonly string[]> {
    const path = `/images/${encodeURIComponent(reference)}/tag`
    const answer = await this.client.call('POST', path, { query: { repo: name } })
    return (answer as { readonly Warnings: readonly string[] } | undefined)?.Warnings ?? []
  }

  createService(
    spec: ServiceSpec,
    headers: CallOptions['headers'] = {},
  ): Promise<{ readonly ID: string; readonly Warnings?: string[] }> {
    return decoded(this.client.call('POST', '/services/create', { body: spec, headers }))
  }

  updateService(
    service: ServiceJson,
    spec: ServiceSpec,
    headers: CallOptions['headers'] = {},
  ): Promise<{ readonly Warnings: readonly string[] | null }> {
    const query = { version: String(service.Version.Index) }
    const path = `/services/${service.ID}/update`
    return decoded(this.client.call('POST', path, { query, body: spec, headers }))
  }

  /** Back to the spec before the last update. */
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
    return decoded(this.client.call('POST', '/networks/create', { body: spec }))
  }

  /** Names of the networks that are gone. */
  async pruneNetworks(query: Query = {}): Promise<readonly string[]> {
    const answer: { readonly NetworksDeleted: readonly string[] | null } = await decoded(
      this.client.call('POST', '/networks/prune', { query }),
    )
    return answer.NetworksDeleted ?? []
  }

  files(table: 'secrets' | 'configs', query: Query = {}): Promise<FileJson[]> {
    return this.#get(`/${table}`, query)
  }

  file(table: 'secrets' | 'configs', reference: string): Promise<FileJson> {
    return this.#get(`/${table}/${encodeURIComponent(reference)}`)
  }

  createFile(table: 'secrets' | 'configs', body: FileBody): Promise<{ readonly ID: string }> {
    return decoded(this.client.call('POST', `/${table}/create`, { body }))
  }

  async updateFile(
    table: 'secrets' | 'configs',
    { ID: id, Version: version }: FileJson,
    body: FileBody,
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
    return decoded(this.client.call('POST', '/volumes/create', { body }))
  }

  async pruneVolumes(
    query: Query,
  ): Promise<{ readonly removed: readonly string[]; readonly freedBytes: number }> {
    const answer: {
      readonly VolumesDeleted: readonly string[] | null
      readonly SpaceReclaimed: number
    } = await decoded(this.client.call('POST', '/volumes/prune', { query }))
    return { removed: answer.VolumesDeleted ?? [], freedBytes: answer.SpaceReclaimed }
  }

  async pruneImages(
    query: Query,
  ): Promise<{ readonly removed: readonly RemovalJson[]; readonly freedBytes: number }> {
    const answer: {
      readonly ImagesDeleted: readonly RemovalJson[] | null
      readonly SpaceReclaimed: number
    } = await decoded(this.client.call('POST', '/images/prune', { query }))
    return { removed: answer.ImagesDeleted ?? [], freedBytes: answer.SpaceReclaimed }
  }

  removeImage(reference: string, query: Query): Promise<RemovalJson[]> {
    return decoded(
      this.client.call('DELETE', `/images/${encodeURIComponent(reference)}`, { query }),
    )
  }

  imageCosts(image: string, constraint: readonly string[]): Promise<readonly ImageCostJson[]> {
    return this.#get('/skein/images/plan', { image, constraint })
  }

  prefetchImage(reference: string, constraints: readonly string[]): Promise<PrefetchJson> {
    const body = { Image: reference, Constraints: constraints }
    return decoded(this.client.call('POST', PREFETCH_PATH, { body }))
  }

  prefetched(image: string): Promise<readonly PlaceJson[]> {
    return this.#get(PREFETCH_PATH, { image })
  }

  async cancelPrefetch(image: string): Promise<void> {
    await this.client.call('DELETE', PREFETCH_PATH, { query: { image } })
  }

  /** `self` is this daemon's node. */
  async nodeReference(reference: string): Promise<string> {
    if (reference !== 'self') return reference
    const { Swarm: swarm } = await this.info()
    return swarm.NodeID === '' ? reference : swarm.NodeID
  }

  #get<T>(path: string, query: Query = {}): Promise<T> {
    return decoded(this.client.get(path, query))
  }
}
async function decoded<T>(answer: Promise<unknown>): Promise<T> {
  return (await answer) as T
}

/** An answer, or undefined from a node that is no manager: only these know the swarm. */
export async function ifManager<T>(answer: Promise<T>): Promise<T | undefined> {
  try {
    return await answer
  } catch (error) {
    if (error instanceof ApiError && error.status === 503) return undefined
    throw error
  }
}
