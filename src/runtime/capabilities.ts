/**
 * The optional parts of an executor. `Runtimes.require` reports a missing one to the user. Unless
 * noted otherwise, methods throw FAILED_PRECONDITION if the task is not running.
 */
import type { Thaw } from '../host/keeper/keeper.ts'
import type { Confinement } from './confinement.ts'
import type { CheckResult, InjectedFile, TaskLimits, TaskPlan, TaskSecurity } from './task-plan.ts'
import type {
  ContainerUsage,
  ExecProcess,
  ExecProcessRequest,
  ProcessSession,
  TerminalSize,
} from './operations/process-session.ts'

export interface Capabilities {
  readonly exec: ExecCapability
  readonly attach: AttachCapability
  readonly pause: PauseCapability
  readonly stats: StatsCapability
  readonly copy: CopyCapability
  readonly diff: DiffCapability
  readonly update: UpdateCapability
  readonly reload: ReloadCapability
  readonly security: SecurityCapability
}

export interface CheckOptions {
  readonly timeoutMs: number
  readonly signal: AbortSignal
}

/** Runs further processes in a task. */
export interface ExecCapability {
  /** @throws INVALID_ARGUMENT, or RUNTIME_FAILED with a message from `start-failure.ts` */
  exec(directory: string, request: ExecProcessRequest): Promise<ExecProcess>
  /**
   * Runs the plan's health check with the running task's namespaces, cgroup, user, working
   * directory and environment. Never throws: a check that cannot be run counts as failed. Must not
   * be called again until the previous check's process has exited.
   */
  check(directory: string, options: CheckOptions): Promise<CheckResult>
}

/** Connects clients to the main process. */
export interface AttachCapability {
  /** Earlier output is not replayed. */
  attach(directory: string): Promise<ProcessSession>
  /**
   * Attaches to a task that has not started yet, so that no output is missed.
   * @throws the signal's reason
   */
  attachAtStart(directory: string, signal: AbortSignal): Promise<ProcessSession>
  /** Resizes the main process's terminal. Does nothing if it has none. */
  resize(directory: string, size: TerminalSize): Promise<void>
}

export interface PauseCapability {
  /** Pauses or resumes all of the task's processes. */
  setFrozen(directory: string, isFrozen: boolean): Promise<void>
  /** Returns false if the task is not running. */
  isFrozen(directory: string): Promise<boolean>
  /** Returns how the keeper can resume the task, if it can. */
  howToThaw(directory: string): Promise<Thaw | undefined>
}

/** The output of ps, with one row per process. */
export interface ProcessTable {
  readonly titles: readonly string[]
  readonly rows: readonly (readonly string[])[]
}

export interface StatsCapability {
  usage(directory: string): Promise<ContainerUsage>
  /** Returns the host PIDs of the task's processes. */
  processes(directory: string): Promise<readonly number[]>
  /** Lists the processes of a sandbox, which the host's ps cannot see. */
  processTable?(directory: string): Promise<ProcessTable>
}

/** Gives the host access to a task's files. */
export interface CopyCapability {
  /**
   * Returns the path of the root file system, with or without the task's mounts. It also works for
   * a task that is prepared but not started.
   */
  root(directory: string, options: { readonly withMounts: boolean }): Promise<string>
}

/** The changes that a task has made to its image. */
export interface WritableLayer {
  /** The overlay's upper directory. It does not exist if the root is a copy of the image. */
  readonly upper: string
  /** Digest of the image's manifest, if it was recorded. */
  readonly imageDigest: string | undefined
  /** Paths that exist in the layer only because the runtime mounted something there. */
  readonly mountPoints: readonly string[]
}

interface DiffCapability {
  /** The task need not be running. */
  writableLayer(directory: string): Promise<WritableLayer>
}

/** Without this capability, new limits apply from the next start. */
export interface UpdateCapability {
  updateLimits(directory: string, limits: TaskLimits): Promise<void>
}

export interface ReloadRequest {
  readonly files: readonly InjectedFile[]
  /** Sent to the main process if a file has changed. */
  readonly signalNumber: number
  /** Monotonic time after which the signal is sent even if the program has no handler for it. */
  readonly handlerDeadlineMs: number
  readonly signal: AbortSignal
}

export interface ReloadCapability {
  /** Replaces the files that are mounted into a task, and notifies it. */
  reload(directory: string, request: ReloadRequest): Promise<void>
}

export interface SecurityCapability {
  readonly confinement: Confinement
  /** Describes how a task is confined, whether or not it runs. */
  securityOf(plan: Pick<TaskPlan, 'task' | 'local'>): TaskSecurity
}
