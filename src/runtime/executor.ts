/**
 * The executor interface. The agent (`agent/agent.ts`) decides *what* should run, and an executor
 * knows *how* to run it. The task directory is the source of truth: an executor keeps nothing in
 * memory that it cannot read back after the daemon is killed with SIGKILL. Only code in `runtime/`
 * knows which files that directory holds.
 */
import type { Limitation } from '../store/tables/node-limitations.ts'
import type { NodeDescription } from '../store/tables/nodes.ts'
import type { TaskStatus } from '../store/tables/tasks.ts'
import type { Capabilities } from './capabilities.ts'
import type { TaskLogs } from './output/task-logs.ts'
import type { LimitKind } from './standalone-container.ts'
import type { TaskExit, TaskPlan } from './task-plan.ts'

export type * from './task-plan.ts'

/** A task's process as found on disk and in the kernel. */
export type ProcessState =
  | { readonly state: 'absent' }
  | { readonly state: 'created'; readonly pid: number }
  | { readonly state: 'running'; readonly pid: number; readonly ports?: TaskStatus['ports'] }
  | { readonly state: 'exited'; readonly exit: TaskExit }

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

/** The lifecycle of a task, which every executor implements. */
export interface TaskLifecycle {
  /** Sets up mounts, namespaces and configuration without starting the user's process. */
  prepare(plan: TaskPlan, options: { readonly signal: AbortSignal }): Promise<void>
  /**
   * Starts the user's process.
   * @throws RUNTIME_FAILED with the runtime's error message
   */
  start(plan: TaskPlan): Promise<{ readonly pid: number; readonly ports?: TaskStatus['ports'] }>
  /** Returns the task's current state. Used to adopt tasks after a daemon restart. */
  inspect(directory: string): Promise<ProcessState>
  /** Resolves when the task has exited. Supports concurrent callers. */
  wait(directory: string, options: WaitOptions): Promise<TaskExit>
  /**
   * Sends a signal to the main process.
   * @throws FAILED_PRECONDITION if the task is not running
   */
  signal(directory: string, signalNumber: number): Promise<void>
  /** Sends the stop signal, then SIGKILL after the grace period. Resolves once the task exits. */
  stop(directory: string, options: StopRequest): Promise<void>
  /**
   * Frees an exited task's mounts, network and cgroup. Its log and exit status remain readable. Its
   * address can be reused once this resolves. Idempotent.
   */
  release(directory: string): Promise<void>
  /** Kills the task if it is running, releases it and deletes its directory. Idempotent. */
  remove(directory: string): Promise<void>
}

/** Runs tasks with one runtime. */
export interface Executor extends TaskLifecycle {
  readonly name: string
  /**
   * How tasks are isolated from the host: `container`, `sandbox` if they have a kernel of their
   * own, or one of the weaker levels of `process/`.
   */
  readonly isolation: string
  /** Whether tasks get their own address on this node's bridge. */
  readonly hasNetwork: boolean
  /** Why no better executor was chosen. Shown by `info` and `node inspect`. */
  readonly reason: string
  /**
   * Whether the keeper can enforce a lease: a task's main process must exist before the task
   * starts, and killing it must kill all the others.
   */
  readonly supportsLeases: boolean
  /** The kinds of resource limit that are enforced. Absent if there are none. */
  readonly enforcedLimits?: ReadonlySet<LimitKind> | undefined
  /** What else the executor cannot do for tasks. It is read often, so it must be cheap. */
  readonly limitations?: readonly Limitation[] | undefined
  /**
   * The isolation level that the operator would have to allow for new services to run on this node.
   * See `NodeDescription`.
   */
  readonly needs?: NodeDescription['executor']['needs']
  readonly logs: TaskLogs
  readonly capabilities: Partial<Capabilities>
  /**
   * Removes the resources that all tasks share (the bridge and the firewall table). Call it only
   * when no task is left. Idempotent.
   */
  dispose(): Promise<void>
}
