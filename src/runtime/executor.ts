/**
 * The executor interface. The agent (`agent/agent.ts`) decides *what* should run, and an executor
 * knows *how* to run it. The task directory is the source of truth: an executor keeps nothing in
 * memory that it cannot read back after the daemon is killed with SIGKILL.
 */
import type { ReadyImage } from '../image/ports.ts'
import type { LimitKind, StandaloneSettings } from './standalone-container.ts'
import type { NodeDescription } from '../store/tables/nodes.ts'
import type { Task, TaskStatus } from '../store/tables/tasks.ts'
import type { Readiness } from './health/readiness.ts'
import type { TaskOperations } from './operations/task-operations.ts'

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
  /** Namespaces to join. By default a container gets its own. */
  readonly namespaces?: SharedNamespaces
}

/**
 * Paths of existing namespaces that a container joins and that outlive it. An empty path means the
 * host's namespace. `network` is never empty, because a container shares the host's network by
 * attaching to the `host` network.
 */
export type SharedNamespaces = {
  readonly [kind in 'network' | 'pid' | 'ipc' | 'uts' | 'cgroup']?: string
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
  readonly nameservers: readonly string[]
  /** The MTU that the task's networks require. Defaults to the node's MTU. */
  readonly mtu?: number
  /** Whether any of the task's networks has IPv6. */
  readonly hasIpv6?: boolean
  /** Whether any of the task's networks is encrypted. */
  readonly isEncrypted?: boolean
  /** Additional interfaces with their own addresses: eth1, eth2, … */
  readonly extras?: readonly ExtraInterface[]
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
  attach(taskId: string, networking: TaskNetworking): Promise<string>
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

/** A task's process as found on disk and in the kernel. */
export type ProcessState =
  | { readonly state: 'absent' }
  | { readonly state: 'created'; readonly pid: number }
  | { readonly state: 'running'; readonly pid: number; readonly ports?: TaskStatus['ports'] }
  | { readonly state: 'exited'; readonly exit: TaskExit }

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

/** Options for waiting until a task exits. */
export interface WaitOptions {
  readonly signal: AbortSignal
  /** Called when the kernel first kills one of the task's processes for lack of memory. */
  readonly onOutOfMemory?: (() => void) | undefined
}

/** Options for stopping a task. */
export interface StopRequest {
  readonly signalName: string
  readonly graceMs: number
  /**
   * Called with each signal that reached the process. `wasResumed` is true if the task was paused
   * and had to be resumed to handle the signal.
   */
  readonly onSignal?: ((signal: number, wasResumed: boolean) => void) | undefined
}

/** Runs tasks. Implemented by `oci/` (crun or runc) and `process/`. */
export interface Executor {
  readonly name: string
  /** How tasks are isolated from the host: `container` or `process`. */
  readonly isolation: string
  /** Whether tasks get their own address on this node's bridge. */
  readonly hasNetwork: boolean
  /** Why no better executor was chosen. Shown by `info` and `node inspect`. */
  readonly reason: string
  /**
   * Whether the files mounted into a running task can be replaced without restarting it
   * (`memory-files.ts`).
   */
  readonly canReload: boolean
  /**
   * Whether the keeper can enforce a lease: a task's main process must exist before the task
   * starts, and killing it must kill all the others.
   */
  readonly supportsLeases: boolean
  /** The kinds of resource limit that are enforced. Absent if there are none. */
  readonly enforcedLimits?: ReadonlySet<LimitKind> | undefined
  /** User operations on running tasks, such as exec, attach and pause. */
  readonly operations: TaskOperations
  /**
   * The isolation level that the operator would have to allow for new services to run on this node.
   * See `NodeDescription`.
   */
  readonly needs?: NodeDescription['executor']['needs']
  /** Sets up mounts, namespaces and configuration without starting the user's process. */
  prepare(plan: TaskPlan, options: { readonly signal: AbortSignal }): Promise<void>
  /**
   * Starts the user's process.
   * @throws RUNTIME_FAILED with the runtime's error message
   */
  start(plan: TaskPlan): Promise<{ readonly pid: number; readonly ports?: TaskStatus['ports'] }>
  /**
   * Runs the plan's health check with the running task's namespaces, cgroup, user, working
   * directory and environment. Never throws: a check that cannot be run counts as failed. Must not
   * be called again until the previous check's process has exited.
   */
  check(
    directory: string,
    options: { readonly timeoutMs: number; readonly signal: AbortSignal },
  ): Promise<CheckResult>
  /** Updates a running task's limits. Without this method, new limits apply from the next start. */
  updateLimits?(directory: string, limits: TaskLimits): Promise<void>
  /** Describes how a task is confined, whether or not it runs. Undefined for plain processes. */
  securityOf?(plan: Pick<TaskPlan, 'task' | 'local'>): TaskSecurity | undefined
  /** Returns the task's current state. Used to adopt tasks after a daemon restart. */
  inspect(directory: string): Promise<ProcessState>
  /** Resolves when the task has exited. Supports concurrent callers. */
  wait(directory: string, options: WaitOptions): Promise<TaskExit>
  /** Sends the stop signal, then SIGKILL after the grace period. Resolves once the task exits. */
  stop(directory: string, options: StopRequest): Promise<void>
  /**
   * Frees an exited task's mounts, network and cgroup. Its log and exit status remain readable. Its
   * address can be reused once this resolves. Idempotent.
   */
  release(directory: string): Promise<void>
  /** Kills the task if it is running, releases it and deletes its directory. Idempotent. */
  remove(directory: string): Promise<void>
  /**
   * Removes the resources that all tasks share (the bridge and the firewall table). Call it only
   * when no task is left. Idempotent.
   */
  dispose(): Promise<void>
}
