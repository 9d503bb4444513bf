/**
 * Containers of one node alone (`docker run`), as the API asks for them and the agent runs them:
 * tasks without a service. They are described by the same specs (`spec.ts`) and what a service
 * cannot have, and never stand in the replicated store.
 */
import type {
  AttachedContainer,
  EndpointRequest,
  HostPortRequest,
} from '../network/local/local-network.ts'
import type { PlainRecord } from '../store/plain-value.ts'
import type { TaskSpec } from '../store/specs/spec.ts'

/** A device of the node that a container may use. */
export interface DeviceWish {
  /** On the node; a directory stands for the devices in it. */
  readonly source: string
  /** In the container. */
  readonly target: string
  /** `rwm`: read, write, make. */
  readonly access: string
}

/** Limits that the kernel knows and services do not have. Absent: the kernel's default. */
export interface KernelLimits {
  readonly cpuShares?: number | undefined
  /** Microseconds. */
  readonly cpuPeriod?: number | undefined
  readonly cpuQuota?: number | undefined
  /** `0-3,5` */
  readonly cpus?: string | undefined
  readonly memoryNodes?: string | undefined
  /** Bytes of memory and swap together; -1: no limit. */
  readonly memoryAndSwap?: number | undefined
  /** 0 to 100. */
  readonly swappiness?: number | undefined
  readonly blockWeight?: number | undefined
}

/** Whose namespace a container shares: its node's, or that of the container with this id. */
export type SharedNamespace = 'host' | { readonly container: string }

/** What a container of one node can have beyond a service's. */
export interface LocalSettings {
  readonly isPrivileged?: boolean | undefined
  readonly devices?: readonly DeviceWish[] | undefined
  /** `c 1:3 rwm`, as cgroups have them. */
  readonly deviceRules?: readonly string[] | undefined
  /** The first client that ends its input ends the program's. */
  readonly endsInput?: boolean | undefined
  /** Bytes of /dev/shm. */
  readonly shmBytes?: number | undefined
  readonly limits?: KernelLimits | undefined
  /** Absent: one of its own. */
  readonly processes?: SharedNamespace | undefined
  readonly ipc?: SharedNamespace | undefined
  readonly hasHostName?: boolean | undefined
  readonly hasHostCgroups?: boolean | undefined
  /** In place of the usual ones. */
  readonly maskedPaths?: readonly string[] | undefined
  readonly readonlyPaths?: readonly string[] | undefined
  readonly annotations?: Readonly<Record<string, string>> | undefined
}

/** How a container is connected. */
export type NetworkWish =
  | { readonly type: 'none' }
  | { readonly type: 'host' }
  /** With all that another one has. */
  | { readonly type: 'container'; readonly reference: string }
  | {
      readonly type: 'networks'
      readonly endpoints: readonly EndpointRequest[]
      readonly ports: readonly HostPortRequest[]
      /** Ports that the image exposes get free ones of the host. */
      readonly publishesAll: boolean
    }

/** When a container that ended is started again, in Docker's words. */
export interface RestartWish {
  readonly name: 'no' | 'always' | 'unless-stopped' | 'on-failure'
  /** Of `on-failure`; 0: no limit. */
  readonly attemptsMax: number
}

/** What a container is made from. */
export interface ContainerWish {
  /** Empty: one is invented. */
  readonly name: string
  readonly spec: TaskSpec
  readonly local: LocalSettings
  readonly network: NetworkWish
  readonly restart: RestartWish
  /** Goes when it ends, with its volumes that have no name. */
  readonly isBrief: boolean
  /** Containers whose mounts it has too: `NAME` or `NAME:ro`. */
  readonly volumesFrom: readonly string[]
  /** `Config` and `HostConfig` as the client gave them, for `inspect`. */
  readonly asked: { readonly config: PlainRecord; readonly hostConfig: PlainRecord }
}

/** A container's life, in Docker's words. */
export type ContainerStatus = 'created' | 'running' | 'restarting' | 'exited' | 'removing'

/** What is known of a container of one node beyond its task. */
export interface LocalContainerFacts extends Omit<ContainerWish, 'name' | 'spec'> {
  readonly status: ContainerStatus
  /** RFC 3339; absent: never. */
  readonly startedAt?: string | undefined
  readonly finishedAt?: string | undefined
  /** By its policy, since a user started it. */
  readonly restartCount: number
  /** Docker's id of the image that it was made from. */
  readonly imageId: string
  readonly image: ImageDefaults
  /** What it runs, with the image's defaults. */
  readonly command: readonly string[]
  /** Of the last run; 0 while it runs. */
  readonly exitCode: number
  /** Ended for lack of memory. */
  readonly isOutOfMemory: boolean
  /** Names of the networks that it asks for, by their ids. */
  readonly networkNames: Readonly<Record<string, string>>
  /** Its networks and ports while it is on some. */
  readonly place?: AttachedContainer | undefined
}

/** What an image says of its containers, as far as clients are shown it. */
export interface ImageDefaults {
  readonly env: readonly string[]
  readonly entrypoint: readonly string[]
  readonly command: readonly string[]
  readonly workingDirectory: string
  readonly user: string
  readonly exposedPorts: readonly string[]
}

/** What happened to a container, in Docker's words. */
export interface ContainerEvent {
  readonly id: string
  /** `create`, `start`, `die`, `health_status: healthy`, `rename`, `update`, `destroy`. */
  readonly action: string
  /** Its labels, image and name, and what belongs to the event. */
  readonly attributes: Readonly<Record<string, string>>
}

/** How a container is to end. */
export interface StopWish {
  /** Absent: its own. */
  readonly signalName?: string | undefined
  /** Until SIGKILL; Infinity: for ever. Absent: its own. */
  readonly graceMs?: number | undefined
}

/** What `update` changes of a container. */
export interface ContainerChanges {
  readonly restart?: RestartWish | undefined
  readonly resources?: TaskSpec['Resources']
  readonly limits?: KernelLimits
  /** Members of `HostConfig` as the client gave them. */
  readonly asked?: PlainRecord
}

/**
 * The lives of this node's own containers, by their whole ids. Containers of tasks live as their
 * service says. Implemented by `containers/standalone/`.
 */
export interface ContainerLives {
  /** @returns its id. @throws NOT_FOUND no such image, ALREADY_EXISTS, INVALID_ARGUMENT */
  create(wish: ContainerWish, options: { readonly signal: AbortSignal }): Promise<string>
  /** Resolves when its process runs; false: it did already. @throws RUNTIME_FAILED … */
  start(id: string): Promise<boolean>
  /** Resolves when it has ended; false: it had already. No policy starts it again. */
  stop(id: string, wish?: StopWish): Promise<boolean>
  restart(id: string, wish?: StopWish): Promise<void>
  /** @throws FAILED_PRECONDITION it runs, and `isForced` is false */
  remove(
    id: string,
    options: { readonly isForced: boolean; readonly withVolumes: boolean },
  ): Promise<void>
  /** @throws ALREADY_EXISTS */
  rename(id: string, name: string): Promise<void>
  /** @throws INVALID_ARGUMENT */
  update(id: string, changes: ContainerChanges): Promise<void>
  /** Puts it on one more network, from its next start on if it does not run. @throws NOT_FOUND … */
  connect(id: string, endpoint: EndpointRequest): Promise<void>
  /** @throws NOT_FOUND */
  disconnect(id: string, networkId: string): Promise<void>
  /** Calls `listener` when something of a container has changed; returns the undo. */
  onChange(listener: (id: string) => void): () => void
  /** Calls `listener` with each event; returns the undo. */
  onEvent(listener: (event: ContainerEvent) => void): () => void
}
