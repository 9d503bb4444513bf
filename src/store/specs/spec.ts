/**
 * Specs describe the user's desired state in exactly the shape and spelling of the Docker Engine
 * API (durations in nanoseconds, CPUs in billionths). The user owns a spec. It is stored and
 * returned as received, so `service update` (read, change one field, write back) loses nothing, not
 * even unknown fields. The state that Skein decides or observes is stored next to the spec, under
 * Skein's own field names (`tables/`).
 *
 * Specs are validated at the API boundary by the schemas in `src/api/`. Fields that Skein does not
 * act on yet pass through. Sources: Docker Engine API 1.50; swarmkit `api/specs.proto`.
 */
import type { HostAccess } from './device-options.ts'
import type { KernelOptions } from './kernel-options.ts'

/**
 * Free-form key-value pairs. Skein features that have no Docker field are configured with `skein.*`
 * labels.
 */
export type Labels = Readonly<Record<string, string>>

/** Names the stack that an object belongs to. */
export const STACK_LABEL = 'com.docker.stack.namespace'

/** Marks a service that was deployed with Compose rules. */
export const PROJECT_LABEL = 'com.docker.compose.project'

/** Holds a Compose service's `container_name`. As a label of the service, it restarts no task. */
export const CONTAINER_NAME_LABEL = 'com.docker.compose.container-name'

export interface NodeSpec {
  readonly Name?: string
  readonly Labels?: Labels
  readonly Role: 'manager' | 'worker'
  readonly Availability: 'active' | 'pause' | 'drain'
}

/** A bind mount, volume or tmpfs of a container. */
export interface MountSpec {
  readonly Type: 'bind' | 'volume' | 'tmpfs' | 'npipe' | 'cluster' | 'image'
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
    /** Labels for the volume, if the mount creates it. */
    readonly Labels?: Labels
    readonly DriverConfig?: { readonly Name?: string; readonly Options?: Labels }
  }
  readonly TmpfsOptions?: {
    readonly SizeBytes?: number
    readonly Mode?: number
    /** Mount options, each as a flag or a name and a value: `['exec']`, `['name', 'value']`. */
    readonly Options?: readonly (readonly string[])[]
  }
}

/**
 * A command whose exit code shows whether a container is healthy. A field that is absent, empty or
 * 0 takes the image's value, or else Docker's default. Durations are in nanoseconds.
 */
export interface HealthcheckSpec {
  /** `['NONE']`, `['CMD', program, …arguments]` or `['CMD-SHELL', line]`. */
  readonly Test?: readonly string[]
  /** Time from the end of one check to the next. Default 30 s. */
  readonly Interval?: number
  /** A check that takes longer is killed and counts as failed. Default 30 s. */
  readonly Timeout?: number
  /** Number of consecutive failures that make the container unhealthy. Default 3. */
  readonly Retries?: number
  /** Failures during this period after the start do not count. Default 0. */
  readonly StartPeriod?: number
  /** Replaces `Interval` during the start period, until a check passes. Default 5 s. */
  readonly StartInterval?: number
}

/** How a container resolves names that the swarm does not know. */
export interface DnsConfig {
  /** Servers to use instead of the node's. */
  readonly Nameservers?: readonly string[]
  /** Search domains for names without a dot. */
  readonly Search?: readonly string[]
  /** `options` of resolv.conf(5). */
  readonly Options?: readonly string[]
}

/** Where a secret or config appears in the container. */
export interface FileTarget {
  /** An absolute path, or a path relative to `/run/secrets` for secrets and `/` for configs. */
  readonly Name: string
  /** Numeric IDs. Default 0. */
  readonly UID?: string
  readonly GID?: string
  /** Permissions as a number; 0o444 is 292. */
  readonly Mode?: number
}

export interface SecretReference {
  readonly SecretID: string
  readonly SecretName: string
  readonly File?: FileTarget
}

export interface ConfigReference {
  readonly ConfigID: string
  readonly ConfigName: string
  readonly File?: FileTarget
  /** Windows only: the config is for the container's runtime and is not a file in it. */
  readonly Runtime?: object
}

/** How a secret or config is rendered for each task. `golang` selects Go templates. */
export interface TemplatingSpec {
  readonly Name: string
  readonly Options?: Labels
}

/** A secret's settings. Its content is stored outside the spec. */
export interface SecretSpec {
  readonly Name: string
  readonly Labels?: Labels
  readonly Templating?: TemplatingSpec
}

/** A config's settings. Its content is stored outside the spec. */
export type ConfigSpec = SecretSpec

/**
 * The property key for clear-text registry credentials. Encoders skip symbol keys, so the
 * credentials never appear in API responses, daemon logs or the Raft log.
 */
export const CREDENTIALS = Symbol('registry account')

/** The container to run. `Command` replaces the image's entry point, and `Args` its arguments. */
export interface ContainerSpec {
  /** Image reference. After creation it normally includes a digest: `web:1@sha256:…`. */
  readonly Image: string
  readonly Labels?: Labels
  readonly Command?: readonly string[]
  readonly Args?: readonly string[]
  readonly Hostname?: string
  /** `default`. The other values are for Windows. */
  readonly Isolation?: string
  readonly Env?: readonly string[]
  /**
   * The encrypted form of `Env` that the log stores with the `sealedSpecs` feature
   * (`cluster/keys/sealed-specs.ts`): the ID of its key (`tables/keys.ts`), a dot, and the
   * ciphertext in base64. Users neither write nor see it.
   */
  readonly SealedEnv?: string
  /** The credentials that nodes pull the image with, in `X-Registry-Auth` format. */
  readonly [CREDENTIALS]?: string
  /** The registry credentials as the log stores them, encoded like `SealedEnv`. */
  readonly SealedAccount?: string
  /**
   * The volume options of `Mounts`, which may contain server passwords, encoded like `SealedEnv`.
   */
  readonly SealedOptions?: string
  /** As in Docker, an empty `Dir`, `User` or `StopSignal` means that the image's applies. */
  readonly Dir?: string
  readonly User?: string
  readonly Groups?: readonly string[]
  readonly Privileges?: {
    readonly NoNewPrivileges?: boolean
    /** `Profile` is the base64-encoded profile for the mode `custom`. */
    readonly Seccomp?: { readonly Mode?: string; readonly Profile?: string }
    readonly AppArmor?: { readonly Mode?: string }
    /** `Disable` means that the container's processes get no label of their own. */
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
  /** From −1000 to 1000. The higher it is, the sooner the OOM killer picks the container. */
  readonly OomScoreAdj?: number
}

/**
 * An amount of a generic resource (`generic-resources.ts`). Services cannot request one by name.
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
  /** Maximum number of processes. Only valid in limits. */
  readonly Pids?: number
  /** Only valid in reservations. */
  readonly GenericResources?: readonly GenericResourceSpec[]
}

/** Controls when and how often an ended task is replaced. */
export interface RestartPolicy {
  /** Default `any`. */
  readonly Condition?: 'none' | 'on-failure' | 'any'
  /** Nanoseconds; default 5 s. */
  readonly Delay?: number
  /** 0 = no limit. */
  readonly MaxAttempts?: number
  /** The window in which attempts are counted, in nanoseconds. 0 = unbounded. */
  readonly Window?: number
}

/** Where tasks may run. */
export interface Placement {
  /** Constraint expressions, such as `node.role==manager` or `node.labels.disk!=hdd`. */
  readonly Constraints?: readonly string[]
  readonly Preferences?: readonly { readonly Spread?: { readonly SpreadDescriptor: string } }[]
  /** 0 = no limit. */
  readonly MaxReplicas?: number
  readonly Platforms?: readonly { readonly Architecture?: string; readonly OS?: string }[]
}

/** A network that tasks attach to. */
export interface NetworkAttachment {
  readonly Target: string
  /** Additional names for the service on this network. */
  readonly Aliases?: readonly string[]
  readonly DriverOpts?: Labels
}

/** Settings of a task that Docker's service API has no fields for; see `run-options.ts`. */
export interface RunOptions extends HostAccess, KernelOptions {
  /** Defaults to the node's default runtime. */
  readonly runtime?: string
  /** Whether the task runs in a user namespace. Defaults to the node's setting. */
  readonly userns?: 'remap' | 'host'
  /** The path of the task's SPIFFE ID, such as `/shop/web`. Requires the `identities` feature. */
  readonly identity?: string
  /** The service whose network stack the task uses. Requires the `singleHost` feature. */
  readonly networkOwner?: string
}

/** The template of a service's tasks. */
export interface TaskSpec {
  readonly ContainerSpec: ContainerSpec
  readonly Resources?: {
    readonly Limits?: ResourceSpec
    readonly Reservations?: ResourceSpec
    /** Swap in addition to the memory limit; -1 means unlimited. Defaults to the memory limit. */
    readonly SwapBytes?: number
    /** 0 to 100. Absent or -1 keeps the node's setting. */
    readonly MemorySwappiness?: number
  }
  readonly RestartPolicy?: RestartPolicy
  readonly Placement?: Placement
  readonly Networks?: readonly NetworkAttachment[]
  readonly LogDriver?: { readonly Name?: string; readonly Options?: Labels }
  /** A counter. Changing it replaces all tasks. It is a string if a number would lose precision. */
  readonly ForceUpdate?: number | string
  /**
   * The platforms that the image supports, if `Placement` lists none. Requires the `imagePlatforms`
   * feature. Users neither write nor see it.
   */
  readonly ImagePlatforms?: Placement['Platforms']
  /**
   * Where an image with a short name may come from if no node has it: Docker Hub and its mirrors,
   * or nowhere outside the swarm. Absent if the image was chosen without the `hubNames` feature, in
   * which case only mirrors are asked. Users neither write nor see it.
   */
  readonly ImageLookup?: 'hub' | 'swarm'
  /**
   * Parsed from the service's labels. Requires the `runOptions` feature. Users neither write nor
   * see it.
   */
  readonly RunOptions?: RunOptions
  /** These fields are ignored, because tasks are always containers. */
  readonly Runtime?: string
  readonly PluginSpec?: object
  readonly NetworkAttachmentSpec?: object
}

/** A published port. */
export interface PortConfig {
  readonly Name?: string
  readonly Protocol?: 'tcp' | 'udp' | 'sctp'
  readonly TargetPort: number
  /** If it is 0 or absent, the allocator chooses a port from 30000–32767. */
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

/** A service's desired state. Exactly one field of `Mode` is set. */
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

/** One address range of a network, as the user specified it. */
export interface IpamConfig {
  readonly Subnet?: string
  readonly IPRange?: string
  readonly Gateway?: string
  readonly AuxiliaryAddresses?: Labels
}

/** A network's settings. `Driver` defaults to `overlay`. */
export interface NetworkSpec {
  readonly Name: string
  readonly Labels?: Labels
  readonly Driver?: string
  /** Driver options, such as `com.docker.network.driver.mtu` or a macvlan's `parent`. */
  readonly Options?: Labels
  readonly Internal?: boolean
  readonly Attachable?: boolean
  /** Whether ports are published on this network. A swarm has at most one such network. */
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
