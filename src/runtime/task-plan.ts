/** What an executor is given to run a task, and what it reports about it. */
import type { NamespaceMaker } from '../host/kernel-names.ts'
import type { ReadyImage } from '../image/interfaces.ts'
import type { Task } from '../store/tables/tasks.ts'
import type { DeviceEdits } from './cdi/device-edits.ts'
import type { Readiness } from './health/readiness.ts'
import type { StandaloneSettings } from './standalone-container.ts'
import type { IdMapping } from './shared/id-mapping.ts'
import type { Network } from '../store/tables/networks.ts'

/** Everything an executor needs to run one task. */
export interface TaskPlan {
  readonly task: Task
  readonly image: ReadyImage
  /** `<data>/tasks/<task id>`. It exists and contains only the agent's own files. */
  readonly directory: string
  /**
   * The container's hostname. In it and in `env`, templates such as `{{.Task.Slot}}` are already
   * expanded.
   */
  readonly hostname: string
  readonly env: readonly string[]
  /** The task's secrets and configs, if any. */
  readonly files?: readonly InjectedFile[]
  readonly networking?: TaskNetworking | undefined
  /** How to detect that the task is ready. By default it is ready as soon as it has started. */
  readonly readiness?: Readiness | undefined
  /**
   * The settings of a standalone container, whose files are kept after it exits. Not set for a
   * service's task.
   */
  readonly local?: StandaloneSettings
  /** The name of a standalone container when this run began. */
  readonly containerName?: string
  /** Namespaces to join. By default a container gets its own. */
  readonly namespaces?: SharedNamespaces
  /** Set if the container joins another container's network. */
  readonly joinedNetwork?: JoinedNetwork | undefined
  /** Set by `Runtimes` if the task runs in a user namespace. */
  readonly idMapping?: IdMapping
  /** Set by `Runtimes` if the task has CDI devices. */
  readonly deviceEdits?: DeviceEdits
}

/**
 * Paths of existing namespaces that a container joins and that outlive it. An empty path means the
 * host's namespace. `network` is never empty, because a container shares the host's network by
 * attaching to the `host` network.
 */
export type SharedNamespaces = {
  readonly [kind in 'network' | 'pid' | 'ipc' | 'uts' | 'cgroup']?: string
}

/** The name settings of the container that owns a network namespace. */
export interface JoinedNetwork {
  readonly hostname: string
  readonly hosts: string
  readonly resolverPath: string
}

/** A secret or config file that is mounted read-only into a container. */
export interface InjectedFile {
  /** Absolute path inside the container. */
  readonly path: string
  readonly uid: number
  readonly gid: number
  readonly mode: number
  readonly content: Uint8Array
  /** Whether the file is a secret, which must never be written to disk. */
  readonly isSecret: boolean
}

/** A container's attachment to its node's bridge. */
export interface TaskNetworking {
  /** For example, `10.1.2.3/24`. */
  readonly cidr: string
  readonly gateway: string
  /** Bridge device on the host. */
  readonly bridge: string
  /** If empty, the task uses those of the host's servers that it can reach. */
  readonly nameservers: readonly string[]
  /** The MTU that the task's networks require. Defaults to the node's MTU. */
  readonly mtu?: number
  /** Whether any of the task's networks has IPv6. */
  readonly hasIpv6?: boolean
  /** Whether any of the task's networks is encrypted. */
  readonly isEncrypted?: boolean
  /** Additional interfaces with their own addresses: eth1, eth2, … */
  readonly extras?: readonly ExtraInterface[]
  /** The bridges with a subnet, whose interfaces follow those. */
  readonly bridges?: readonly TaskBridge[]
}

/** An interface on this node's instance of a bridge network that has a subnet. */
export interface TaskBridge {
  readonly network: Pick<Network, 'id' | 'spec' | 'subnet' | 'gateway'>
  readonly device: string
  readonly address: string
  readonly ipv6Address?: string | undefined
}

/** An interface on a macvlan or ipvlan network. */
export interface ExtraInterface {
  readonly kind: 'macvlan' | 'ipvlan'
  /** Name of the parent device on the host. */
  readonly parent: string
  readonly mode?: string
  /** Defaults to the parent's MTU. */
  readonly mtu?: number
  /** For example, `192.168.7.20/24`. */
  readonly cidr: string
}

/**
 * Connects tasks to the network. Implemented by `bridge-task-networks.ts` and, on top of the kernel
 * data plane, by `daemon/`.
 */
export interface TaskNetworks {
  /**
   * Connects a task and returns the path of its network namespace.
   * @throws RUNTIME_FAILED
   */
  attach(taskId: string, networking: TaskNetworking, create?: NamespaceMaker): Promise<string>
  /** Disconnects a task. Idempotent. */
  detach(taskId: string): Promise<void>
  /** Throws unless this host can connect tasks. The test uses devices named after `id`. */
  probe(id: string): Promise<void>
  /** Removes the resources that all tasks share: the bridge and the firewall table. */
  dispose(): Promise<void>
}

/** How a task ended. */
export interface TaskExit {
  /** 0–255, where values above 128 mean a signal. Undefined if the exit was not recorded. */
  readonly exitCode: number | undefined
  readonly outOfMemory: boolean
  /** True if the daemon killed the task because the whole node ran out of memory. */
  readonly isEvicted?: boolean
  /**
   * True if the task ended because its node (a machine, or a container acting as one) went down.
   */
  readonly isNodeShutdown?: boolean
}

/** The result of one health check. */
export interface CheckResult {
  /** 0 means healthy. Undefined if the check was killed or could not be run. */
  readonly exitCode: number | undefined
  /** The check's output, truncated to 4096 bytes, or the reason why it has no exit code. */
  readonly output: string
  /** Whether the check's process has exited. False only if it could not be killed. */
  hasExited(): boolean
}

/** A task's resource limits. */
export interface TaskLimits {
  readonly resources: Task['spec']['Resources']
  readonly kernel: StandaloneSettings['limits']
}

/** The security modules and file restrictions that apply to a container. */
export interface TaskSecurity {
  readonly appArmorProfile: string | undefined
  /** SELinux labels. */
  readonly labels: { readonly process?: string; readonly files: string } | undefined
  readonly maskedPaths: readonly string[]
  readonly readonlyPaths: readonly string[]
}
