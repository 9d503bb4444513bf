/**
 * Specs: what the user wants, in exactly the shape and spelling of the Docker Engine API (durations
 * in nanoseconds, CPUs in billionths). The user owns a spec: it is stored and given back as it
 * came, so `service update` (read, change one field, write back) loses nothing, known to us or not.
 * What Skein itself decides or observes stands beside the spec, in our own words (`tables/`).
 *
 * Validated at the border (`src/api/schemas/`); fields that Skein does not act on yet pass through.
 * Source: Docker Engine API 1.50; swarmkit `api/specs.proto`.
 */

/**
 * Labels: free text by key. Docker has no field for some of what Skein can do; it rides on
 * `skein.*`.
 */
export type Labels = Readonly<Record<string, string>>

/** What the user wants of a node. */
export interface NodeSpec {
  readonly Name?: string
  readonly Labels?: Labels
  readonly Role: 'manager' | 'worker'
  readonly Availability: 'active' | 'pause' | 'drain'
}

/** A bind mount, volume or tmpfs of a container. */
export interface MountSpec {
  readonly Type: 'bind' | 'volume' | 'tmpfs' | 'npipe' | 'cluster'
  readonly Source?: string
  readonly Target: string
  readonly ReadOnly?: boolean
  readonly BindOptions?: {
    readonly Propagation?: string
    readonly CreateMountpoint?: boolean
    readonly NonRecursive?: boolean
    readonly ReadOnlyNonRecursive?: boolean
    readonly ReadOnlyForceRecursive?: boolean
  }
  readonly VolumeOptions?: {
    readonly NoCopy?: boolean
    readonly Subpath?: string
    /** Of a volume that the mount makes. */
    readonly Labels?: Labels
    readonly DriverConfig?: { readonly Name?: string; readonly Options?: Labels }
  }
  readonly TmpfsOptions?: {
    readonly SizeBytes?: number
    readonly Mode?: number
    /** `['exec']`, `['name', 'value']` */
    readonly Options?: readonly (readonly string[])[]
  }
}

/**
 * A command that says by its exit code whether a container is well. What is absent, empty or 0 is
 * as the image says, else Docker's default. Durations in nanoseconds.
 */
export interface HealthcheckSpec {
  /** `['NONE']`, `['CMD', program, …arguments]` or `['CMD-SHELL', line]`. */
  readonly Test?: readonly string[]
  /** Between the end of a check and the next; default 30 s. */
  readonly Interval?: number
  /** A check that takes longer is killed and has failed; default 30 s. */
  readonly Timeout?: number
  /** So many failures in a row make the container unhealthy; default 3. */
  readonly Retries?: number
  /** Failures in this time after the start do not count; default 0. */
  readonly StartPeriod?: number
  /** Instead of `Interval` in the start period, until a check passed; default 5 s. */
  readonly StartInterval?: number
}

/** How a container resolves names that the swarm does not know. */
export interface DnsConfig {
  /** Servers in place of its node's. */
  readonly Nameservers?: readonly string[]
  /** Domains that are tried behind names without a dot. */
  readonly Search?: readonly string[]
  /** `options` of resolv.conf(5). */
  readonly Options?: readonly string[]
}

/** Where a secret or config appears in the container. */
export interface FileTarget {
  /** An absolute path, or one below `/run/secrets` for secrets and `/` for configs. */
  readonly Name: string
  /** Numbers; default 0. */
  readonly UID?: string
  readonly GID?: string
  /** Permissions as a number; 0o444 is 292. */
  readonly Mode?: number
}

/** A secret that a container gets. */
export interface SecretReference {
  readonly SecretID: string
  readonly SecretName: string
  readonly File?: FileTarget
}

/** A config that a container gets. */
export interface ConfigReference {
  readonly ConfigID: string
  readonly ConfigName: string
  readonly File?: FileTarget
  /** Of Windows: for the container's runtime, not a file in it. */
  readonly Runtime?: object
}

/** How a secret or config is filled in for each task: `golang` are the templates of Go. */
export interface TemplatingSpec {
  readonly Name: string
  readonly Options?: Labels
}

/** What the user wants of a secret; its content stands beside it. */
export interface SecretSpec {
  readonly Name: string
  readonly Labels?: Labels
  readonly Templating?: TemplatingSpec
}

/** What the user wants of a config; its content stands beside it. */
export interface ConfigSpec {
  readonly Name: string
  readonly Labels?: Labels
  readonly Templating?: TemplatingSpec
}

/**
 * Where an account at a registry stands in clear text. No encoder writes what stands under a
 * symbol, so it appears neither in answers of the API, nor in logs, nor in the swarm's log.
 */
export const ACCOUNT = Symbol('registry account')

/** What runs in the container. `Command` replaces the image's entry point, `Args` its arguments. */
export interface ContainerSpec {
  /** Reference, after create normally with a digest: `web:1@sha256:…`. */
  readonly Image: string
  readonly Labels?: Labels
  readonly Command?: readonly string[]
  readonly Args?: readonly string[]
  readonly Hostname?: string
  /** `default`; other words are Windows'. */
  readonly Isolation?: string
  readonly Env?: readonly string[]
  /**
   * `Env` as the swarm's log has it with `sealedSpecs` (`cluster/keys/sealed-specs.ts`): the id of
   * its key (`tables/keys.ts`), a dot, and its box in base64. Users neither write nor see it.
   */
  readonly SealedEnv?: string
  /** By which nodes pull the image, as `X-Registry-Auth` has it. */
  readonly [ACCOUNT]?: string
  /** The same as the swarm's log has it, like `SealedEnv`. */
  readonly SealedAccount?: string
  /**
   * What `Mounts` have as options of volumes, which may be passwords of servers; like `SealedEnv`.
   */
  readonly SealedOptions?: string
  readonly Dir?: string
  readonly User?: string
  readonly Groups?: readonly string[]
  readonly Privileges?: {
    readonly NoNewPrivileges?: boolean
    /** `Profile`: for mode `custom`, in base64. */
    readonly Seccomp?: { readonly Mode?: string; readonly Profile?: string }
    readonly AppArmor?: { readonly Mode?: string }
    /** `Disable`: the container's processes have no label of their own. */
    readonly SELinuxContext?: {
      readonly Disable?: boolean
      readonly User?: string
      readonly Role?: string
      readonly Type?: string
      readonly Level?: string
    }
  }
  readonly TTY?: boolean
  readonly OpenStdin?: boolean
  readonly ReadOnly?: boolean
  readonly Init?: boolean
  readonly StopSignal?: string
  /** Nanoseconds between the stop signal and SIGKILL; default 10 s. */
  readonly StopGracePeriod?: number
  readonly Healthcheck?: HealthcheckSpec
  readonly Mounts?: readonly MountSpec[]
  readonly Secrets?: readonly SecretReference[]
  readonly Configs?: readonly ConfigReference[]
  readonly Hosts?: readonly string[]
  readonly DNSConfig?: DnsConfig
  readonly Sysctls?: Readonly<Record<string, string>>
  readonly CapabilityAdd?: readonly string[]
  readonly CapabilityDrop?: readonly string[]
  readonly Ulimits?: readonly {
    readonly Name: string
    readonly Soft: number
    readonly Hard: number
  }[]
  /** −1000 to 1000; how early the kernel ends it when memory runs out. */
  readonly OomScoreAdj?: number
}

/**
 * So many of what nodes have (`store/specs/generic-resources.ts`). Services cannot ask for one by
 * its name.
 */
export interface GenericResourceSpec {
  readonly DiscreteResourceSpec?: { readonly Kind?: string; readonly Value?: number }
  readonly NamedResourceSpec?: { readonly Kind?: string; readonly Value?: string }
}

/** An amount of resources. */
export interface ResourceSpec {
  /** Billionths of a CPU. */
  readonly NanoCPUs?: number
  readonly MemoryBytes?: number
  /** Most processes; limits only. */
  readonly Pids?: number
  /** Reservations only. */
  readonly GenericResources?: readonly GenericResourceSpec[]
}

/** When and how often a task that ended is replaced. */
export interface RestartPolicy {
  /** Default `any`. */
  readonly Condition?: 'none' | 'on-failure' | 'any'
  /** Nanoseconds; default 5 s. */
  readonly Delay?: number
  /** 0 = no limit. */
  readonly MaxAttempts?: number
  /** Nanoseconds in which attempts count; 0 = always. */
  readonly Window?: number
}

/** Where tasks may run. */
export interface Placement {
  /** `node.role==manager`, `node.labels.disk!=hdd` … */
  readonly Constraints?: readonly string[]
  readonly Preferences?: readonly { readonly Spread?: { readonly SpreadDescriptor: string } }[]
  /** 0 = no limit. */
  readonly MaxReplicas?: number
  readonly Platforms?: readonly { readonly Architecture?: string; readonly OS?: string }[]
}

/** A network that tasks are on. */
export interface NetworkAttachment {
  readonly Target: string
  /** More names that the service has there. */
  readonly Aliases?: readonly string[]
  readonly DriverOpts?: Labels
}

/** The template of a service's tasks. */
export interface TaskSpec {
  readonly ContainerSpec: ContainerSpec
  readonly Resources?: { readonly Limits?: ResourceSpec; readonly Reservations?: ResourceSpec }
  readonly RestartPolicy?: RestartPolicy
  readonly Placement?: Placement
  readonly Networks?: readonly NetworkAttachment[]
  readonly LogDriver?: { readonly Name?: string; readonly Options?: Labels }
  /** A counter; changing it replaces all tasks. A text where a number would lose digits. */
  readonly ForceUpdate?: number | string
  /**
   * On what the image runs, where `Placement` does not say it (needs `imagePlatforms`). Users
   * neither write nor see it.
   */
  readonly ImagePlatforms?: Placement['Platforms']
  /** Tasks are containers, whatever these say. */
  readonly Runtime?: string
  readonly PluginSpec?: object
  readonly NetworkAttachmentSpec?: object
}

/** A published port. */
export interface PortConfig {
  readonly Name?: string
  readonly Protocol?: 'tcp' | 'udp' | 'sctp'
  readonly TargetPort: number
  /** 0 or absent: the allocator chooses from 30000–32767. */
  readonly PublishedPort?: number
  /** Default `ingress`. */
  readonly PublishMode?: 'ingress' | 'host'
}

/** How an update or rollback proceeds. Durations in nanoseconds. */
export interface UpdateConfig {
  readonly Parallelism?: number
  readonly Delay?: number
  readonly FailureAction?: 'pause' | 'continue' | 'rollback'
  readonly Monitor?: number
  readonly MaxFailureRatio?: number
  readonly Order?: 'stop-first' | 'start-first'
}

/** What the user wants of a service. Exactly one member of `Mode` is set. */
export interface ServiceSpec {
  readonly Name: string
  readonly Labels?: Labels
  readonly TaskTemplate: TaskSpec
  readonly Mode?: {
    readonly Replicated?: { readonly Replicas?: number }
    readonly Global?: object
    readonly ReplicatedJob?: { readonly MaxConcurrent?: number; readonly TotalCompletions?: number }
    readonly GlobalJob?: object
  }
  readonly UpdateConfig?: UpdateConfig
  readonly RollbackConfig?: UpdateConfig
  readonly Networks?: readonly NetworkAttachment[]
  readonly EndpointSpec?: {
    readonly Mode?: 'vip' | 'dnsrr'
    readonly Ports?: readonly PortConfig[]
  }
}

/** One range of a network: what the user gave. */
export interface IpamConfig {
  readonly Subnet?: string
  readonly IPRange?: string
  readonly Gateway?: string
  readonly AuxiliaryAddresses?: Labels
}

/** What the user wants of a network. `Driver` defaults to `overlay`. */
export interface NetworkSpec {
  readonly Name: string
  readonly Labels?: Labels
  readonly Driver?: string
  /** Driver's settings; `com.docker.network.driver.mtu`, `parent` of a macvlan … */
  readonly Options?: Labels
  readonly Internal?: boolean
  readonly Attachable?: boolean
  /** Whether ports are published on it; the swarm has one such network at most. */
  readonly Ingress?: boolean
  readonly EnableIPv4?: boolean
  readonly EnableIPv6?: boolean
  readonly Scope?: string
  readonly IPAM?: {
    readonly Driver?: string
    readonly Options?: Labels | null
    readonly Config?: readonly IpamConfig[] | null
  }
}

/** Cluster-wide settings, Docker's `Spec` of `GET /swarm`. */
export interface ClusterSpec {
  readonly Name: string
  readonly Labels?: Labels
  readonly Orchestration?: { readonly TaskHistoryRetentionLimit?: number }
  readonly Raft?: {
    readonly SnapshotInterval?: number
    readonly KeepOldSnapshots?: number
    readonly LogEntriesForSlowFollowers?: number
    readonly ElectionTick?: number
    readonly HeartbeatTick?: number
  }
  readonly Dispatcher?: { readonly HeartbeatPeriod?: number }
  readonly CAConfig?: {
    readonly NodeCertExpiry?: number
    readonly ExternalCAs?: readonly object[]
    readonly SigningCACert?: string
    readonly SigningCAKey?: string
    /** A counter; who raises it wants a new root key. */
    readonly ForceRotate?: number
  }
  readonly TaskDefaults?: { readonly LogDriver?: TaskSpec['LogDriver'] }
  readonly EncryptionConfig?: { readonly AutoLockManagers?: boolean }
}
