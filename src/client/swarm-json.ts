/** The API's responses. The types list only the fields that the CLI reads. */
import type { TpmJson } from '../api/system/tpm-json.ts'
import type { ClusterSpec } from '../store/specs/cluster-spec.ts'
import type { Labels, NodeSpec, ServiceSpec, TemplatingSpec } from '../store/specs/spec.ts'
import type { RebalanceJson } from './rebalance-json.ts'
import type { BackupJson } from '../api/services/backup-json.ts'
import type { ScheduleJson } from '../api/services/schedule-json.ts'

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
  /**
   * Absent for all addresses. A service lists the addresses and subnets that it asks for, and a
   * task lists the matching addresses of its node.
   */
  readonly SkeinAddresses?: readonly string[]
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
  readonly SkeinBackups?: readonly BackupJson[]
  readonly SkeinSchedule?: ScheduleJson
  readonly SkeinSpiffeID?: string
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

export interface SwarmJson extends ObjectJson {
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
  /** Present if the daemon runs with `--unlock-tpm`. */
  readonly SkeinTpm?: TpmJson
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
    readonly RemoteManagers: readonly { readonly NodeID: string; readonly Addr: string }[] | null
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

/** An estimate of the image data that a node would have to download. */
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
export interface ImageHistoryJson {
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
export interface SecretOrConfigBody {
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
export interface VolumeJson {
  readonly Name: string
  readonly Driver: string
  readonly Scope: string
  readonly Mountpoint: string
  readonly Labels: Labels | null
  /** These fields are present if the volume is an unchanged copy. */
  readonly Status?: { readonly CopyOfNode?: string; readonly CopiedAt?: string }
}
