/**
 * Standalone containers (`docker run`), as the API requests them and the agent runs them. They are
 * tasks without a service: they use the same specs (`spec.ts`) plus settings that services do not
 * support, and they are never written to the replicated store.
 */
import { SwarmError } from '../base/errors.ts'
import type { Confinement } from './confinement.ts'
import type { Relabelling } from '../store/specs/relabel-options.ts'
import type { ReadyImage } from '../image/interfaces.ts'
import type {
  AttachedContainer,
  EndpointRequest,
  HostPortRequest,
} from '../network/local/local-network.ts'
import type { PlainRecord } from '../store/plain-value.ts'
import type { DeviceMapping } from '../store/specs/device-options.ts'
import type { TaskSpec } from '../store/specs/spec.ts'

/** Kernel limits that services do not support. Unset limits keep the kernel's default. */
export interface KernelLimits {
  readonly cpuShares?: number | undefined
  /** The CPU scheduling period, in microseconds. */
  readonly cpuPeriod?: number | undefined
  readonly cpuQuota?: number | undefined
  /** The CPUs that the container may use, such as `0-3,5`. */
  readonly cpus?: string | undefined
  readonly memoryNodes?: string | undefined
  /** Limit on memory plus swap, in bytes; -1 means unlimited. */
  readonly memoryAndSwap?: number | undefined
  /** 0 to 100. */
  readonly swappiness?: number | undefined
  /** Whether processes wait for memory at the limit, instead of being killed. */
  readonly disablesOomKiller?: boolean | undefined
  readonly blockWeight?: number | undefined
  readonly blockDevices?: readonly BlockDeviceLimit[] | undefined
}

/** A container's relative weight on one disk, or a limit on its bytes or operations per second. */
export interface BlockDeviceLimit {
  readonly kind: 'weight' | 'readBps' | 'writeBps' | 'readIops' | 'writeIops'
  readonly path: string
  readonly value: number
}

/** The kinds of limit that a kernel may or may not provide. */
export type LimitKind =
  | 'memory'
  | 'swap'
  | 'swappiness'
  | 'oomKiller'
  | 'pids'
  | 'cpuShares'
  | 'cpuQuota'
  | 'cpuset'
  | 'ioWeight'
  | 'ioRate'

/** The owner of a namespace that a container shares: the host, or the container with this ID. */
export type SharedNamespace = 'host' | { readonly container: string }

/**
 * Settings that are available to standalone containers but not to services. `hasHostName` and
 * `hasHostCgroups` mean that the container shares the host's UTS namespace and cgroup namespace,
 * respectively.
 */
export interface StandaloneSettings {
  readonly isPrivileged?: boolean | undefined
  readonly devices?: readonly DeviceMapping[] | undefined
  /** Device cgroup rules, such as `c 1:3 rwm`. */
  readonly deviceRules?: readonly string[] | undefined
  /**
   * Whether to close the container's stdin as soon as a client closes its own (Docker's
   * `StdinOnce`).
   */
  readonly endsInput?: boolean | undefined
  /** The initial size of the container's terminal, in characters. */
  readonly consoleSize?: { readonly height: number; readonly width: number } | undefined
  /** Size of /dev/shm in bytes. */
  readonly shmBytes?: number | undefined
  readonly limits?: KernelLimits | undefined
  /** The PID namespace to share. By default the container gets its own. */
  readonly processes?: SharedNamespace | undefined
  readonly ipc?: SharedNamespace | undefined
  readonly hasHostName?: boolean | undefined
  readonly hasHostCgroups?: boolean | undefined
  /** A path from the root of the cgroup tree, or the name of a systemd slice. */
  readonly cgroupParent?: string | undefined
  /** Paths to mask in the container. Replaces the default list. */
  readonly maskedPaths?: readonly string[] | undefined
  readonly readonlyPaths?: readonly string[] | undefined
  readonly annotations?: Readonly<Record<string, string>> | undefined
  /** Set by `skein debug`, whose containers may join the PID namespace of a task. */
  readonly isDebug?: boolean | undefined
  /** Not stored: it is read from the request's `Binds` at each start. */
  readonly relabel?: Relabelling | undefined
}

/** A container's network mode. */
export type ContainerNetworkMode =
  | { readonly type: 'none' }
  | { readonly type: 'host' }
  /** Shares the network stack of another container. */
  | { readonly type: 'container'; readonly reference: string }
  | {
      readonly type: 'networks'
      readonly endpoints: readonly EndpointRequest[]
      readonly ports: readonly HostPortRequest[]
      /** Publish the image's exposed ports on free host ports. */
      readonly publishesAll: boolean
    }

/** Docker's restart policy for a container. */
export interface ContainerRestartPolicy {
  readonly name: 'no' | 'always' | 'unless-stopped' | 'on-failure'
  /** Maximum number of retries for `on-failure`; 0 means unlimited. */
  readonly attemptsMax: number
}

export interface ContainerCreateRequest {
  /** If empty, a name is generated. */
  readonly name: string
  readonly spec: TaskSpec
  readonly local: StandaloneSettings
  readonly network: ContainerNetworkMode
  readonly restart: ContainerRestartPolicy
  /** Whether to remove the container and its anonymous volumes when it exits (`--rm`). */
  readonly isBrief: boolean
  /** Containers whose mounts this one inherits, as `NAME` or `NAME:ro`. */
  readonly volumesFrom: readonly string[]
  /** `Config` and `HostConfig` as the client sent them, for `inspect`. */
  readonly asked: { readonly config: PlainRecord; readonly hostConfig: PlainRecord }
}

/** A container's state, as Docker names it. */
export type ContainerStatus = 'created' | 'running' | 'restarting' | 'exited' | 'removing'

/** The state of a standalone container, apart from what is already in its task. */
export interface StandaloneContainerState extends Omit<ContainerCreateRequest, 'name' | 'spec'> {
  readonly status: ContainerStatus
  /** RFC 3339 timestamp; undefined if the container has never started. */
  readonly startedAt?: string | undefined
  readonly finishedAt?: string | undefined
  /** Number of restarts by the restart policy since a user last started the container. */
  readonly restartCount: number
  /** Docker's ID of the image that the container was created from. */
  readonly imageId: string
  readonly image: ImageDefaults
  /** The command line, with the image's defaults applied. */
  readonly command: readonly string[]
  /** Exit code of the last run; 0 while the container is running. */
  readonly exitCode: number
  /** Whether the container was killed for running out of memory. */
  readonly isOutOfMemory: boolean
  /** Names of the requested networks, keyed by network ID. */
  readonly networkNames: Readonly<Record<string, string>>
  /** The container's networks and ports while it is attached. */
  readonly attachment?: AttachedContainer | undefined
}

/** The parts of an image's configuration that are shown to clients. */
export interface ImageDefaults {
  readonly env: readonly string[]
  readonly entrypoint: readonly string[]
  readonly command: readonly string[]
  readonly workingDirectory: string
  readonly user: string
  readonly exposedPorts: readonly string[]
}

export interface StopOptions {
  /** Defaults to the container's stop signal. */
  readonly signalName?: string | undefined
  /** Time until SIGKILL, or Infinity to wait forever. Defaults to the container's stop timeout. */
  readonly graceMs?: number | undefined
}

/** The settings that `update` can change. */
export interface ContainerChanges {
  readonly restart?: ContainerRestartPolicy | undefined
  readonly resources?: TaskSpec['Resources']
  readonly limits?: KernelLimits
  /** Fields of `HostConfig` as the client sent them. */
  readonly asked?: PlainRecord
  /** Fields of `HostConfig` that the client sent, but that cannot be changed. */
  readonly ignored?: readonly string[]
}

/** The smallest memory limit that a container can start with. Docker uses the same minimum. */
export const MEMORY_BYTES_MIN = 6 * 1024 * 1024

/**
 * Returns the limit on memory plus swap, as `HostConfig.MemorySwap` reports it: -1 for unlimited
 * swap, and 0 without a memory limit. As in Docker, the default is as much swap as memory.
 */
export function memoryAndSwapBytes(
  { Limits: limits = {}, SwapBytes: swap }: TaskSpec['Resources'] = {},
  { memoryAndSwap: total }: KernelLimits = {},
): number {
  if ((limits.MemoryBytes ?? 0) <= 0) return 0
  if ((total ?? swap ?? 0) < 0) return -1
  const memory = Math.max(limits.MemoryBytes ?? 0, MEMORY_BYTES_MIN)
  return total === undefined ? memory + (swap ?? memory) : Math.max(total, memory)
}

/**
 * Rejects limits that contradict each other, with dockerd's messages.
 * @throws INVALID_ARGUMENT
 */
export function assertConsistentLimits({ spec, local }: ContainerCreateRequest): void {
  const { Resources: resources = {} } = spec
  const { limits = {} } = local
  const problem = memoryConflict(resources, limits) ?? cpuConflict(resources, limits)
  if (problem !== undefined) throw new SwarmError('INVALID_ARGUMENT', problem)
}

function memoryConflict(
  { Limits: limits = {}, Reservations: reservations = {} }: NonNullable<TaskSpec['Resources']>,
  { memoryAndSwap: total = 0 }: KernelLimits,
): string | undefined {
  const { MemoryBytes: memory = 0 } = limits
  if (memory === 0) {
    return total > 0
      ? 'You should always set the Memory limit when using Memoryswap limit, see usage'
      : undefined
  }
  if (total > 0 && total < memory) {
    return 'Minimum memoryswap limit should be larger than memory limit, see usage'
  }
  return Math.max(memory, MEMORY_BYTES_MIN) < (reservations.MemoryBytes ?? 0)
    ? 'Minimum memory limit can not be less than memory reservation limit, see usage'
    : undefined
}

function cpuConflict(
  { Limits: limits }: NonNullable<TaskSpec['Resources']>,
  { cpuPeriod = 0, cpuQuota = 0 }: KernelLimits,
): string | undefined {
  if ((limits?.NanoCPUs ?? 0) <= 0 || (cpuPeriod <= 0 && cpuQuota <= 0)) return undefined
  const other = cpuPeriod > 0 ? 'Period' : 'Quota'
  return `Conflicting options: Nano CPUs and CPU ${other} cannot both be set`
}

/** A container that is about to be created or started. */
export interface ContainerCandidate {
  /** Includes the mounts that the container inherits. */
  readonly request: ContainerCreateRequest
  readonly image: ReadyImage
  readonly isNew: boolean
}

/** The swarm's admission rules. Both methods throw PERMISSION_DENIED to refuse. */
export interface ContainerGate {
  /** Returns the paths that the container's mounts must stay in, if they are restricted. */
  admit(candidate: ContainerCandidate): Promise<readonly string[] | undefined>
  checkLimits(before: ContainerCreateRequest, after: ContainerCreateRequest): void
}

export interface CreateOptions {
  readonly gate?: ContainerGate | undefined
  readonly signal: AbortSignal
  /** The platform that the container must run as, such as `linux/arm64`. */
  readonly platform?: string | undefined
}

/**
 * Manages the lifecycle of this node's standalone containers, identified by their full IDs. Task
 * containers are managed by their service instead. Implemented by `containers/standalone/`.
 */
export interface ContainerLifecycle {
  /** The limits that this node can enforce. Containers run without the others. */
  readonly enforcedLimits: ReadonlySet<LimitKind>
  /** The security modules that confine this node's containers. */
  readonly confinement: Confinement
  /**
   * @returns the container's ID
   * @throws NOT_FOUND if the image does not exist, ALREADY_EXISTS, INVALID_ARGUMENT
   */
  create(request: ContainerCreateRequest, options: CreateOptions): Promise<string>
  /**
   * Runs `work` while no container is being created. Until it is listed, a new container has an
   * image that nothing seems to use.
   */
  withCreationPaused<T>(work: () => Promise<T>): Promise<T>
  /**
   * Resolves once the container's process is running. Returns false if it was already running.
   * @throws RUNTIME_FAILED, among others
   */
  start(id: string, gate?: ContainerGate): Promise<boolean>
  /**
   * Resolves once the container has exited. Returns false if it had already exited. The restart
   * policy does not start it again.
   */
  stop(id: string, options?: StopOptions): Promise<boolean>
  restart(id: string, options?: StopOptions, gate?: ContainerGate): Promise<void>
  /** @throws FAILED_PRECONDITION if the container is running and `isForced` is false */
  remove(
    id: string,
    options: { readonly isForced: boolean; readonly withVolumes: boolean },
  ): Promise<void>
  /** @throws ALREADY_EXISTS */
  rename(id: string, name: string): Promise<void>
  /** @throws INVALID_ARGUMENT */
  update(id: string, changes: ContainerChanges, gate?: ContainerGate): Promise<void>
  /**
   * Connects the container to another network. For a stopped container, this takes effect at the
   * next start.
   * @throws NOT_FOUND, among others
   */
  connect(id: string, endpoint: EndpointRequest): Promise<void>
  /** @throws NOT_FOUND */
  disconnect(id: string, networkId: string): Promise<void>
  /** Calls `listener` whenever a container changes. Returns a function that unsubscribes. */
  onChange(listener: (id: string) => void): () => void
}
