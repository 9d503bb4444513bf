/** What a task runner needs from the agent, or from the owner of a standalone container. */
import type { Semaphore } from '../base/semaphore.ts'
import type { TaskPlan } from '../runtime/executor.ts'
import type { TaskDirectories, TaskRecord } from '../runtime/task-directory.ts'
import type { Task, TaskStatus } from '../store/tables/tasks.ts'
import type { PartitionContracts } from './partition/partition-contracts.ts'
import type { RunObserver } from './run-observer.ts'
import type { TaskWait } from './task-hooks.ts'
import type { WatchComponents } from './task-watch.ts'
import type { VolumeLocks } from './volume-locks.ts'
import type { LimitationReporter } from '../store/tables/node-limitations.ts'
import type { DiskWatch } from '../host/disk-watch.ts'
import type { Subscribe } from '../base/listeners.ts'
import type { PortHolderOf } from '../base/port-holder.ts'

/** The agent's dependencies and callbacks for a runner. */
export interface RunnerComponents extends WatchComponents {
  readonly directories: Pick<TaskDirectories, 'path' | 'write' | 'delete'>
  /** For creating containers. */
  readonly slots: Semaphore
  /** Separate, so that a container that exists does not wait for all the others to be created. */
  readonly startSlots: Semaphore
  /** Omit this if no task has a partition contract. */
  readonly contracts?: Pick<PartitionContracts, 'guard'>
  /** Omit this for standalone containers, which have no standbys and cannot be held. */
  readonly gate?: TaskGate | undefined
  /** Omit this if tasks have no volumes that need preparing. */
  readonly volumes?: TaskVolumes | undefined
  /** Omit this for standalone containers, which have no slots. */
  readonly volumeLocks?: VolumeLocks
  /** Omit this for standalone containers, which join other networks by themselves. */
  readonly nodeTasks?: NodeTasks
  /** Rejects if a task's host-mode ports are unavailable. If omitted, they are not checked. */
  readonly checkHostPorts?: ((task: Task) => Promise<void>) | undefined
  /** If omitted, the exit of a program that finds its port in use is not explained. */
  readonly portHolderOf?: PortHolderOf | undefined
  /** Creates a task's observer. `readTask` returns the task with its current status. */
  readonly observe?: ((readTask: () => Task) => RunObserver) | undefined
  readonly limitations?: LimitationReporter | undefined
  /** If this is omitted, the disk never counts as full. */
  readonly disk?: Pick<DiskWatch, 'isFull'> | undefined
  /** Whether a task that cannot start because of the disk waits for it. Otherwise it fails. */
  waitsForDisk(record: TaskRecord): boolean
  /** Fetches the image and expands the templates. */
  plan(record: TaskRecord, wait: TaskWait): Promise<TaskPlan>
  /** Resolves when the task's predecessor has freed its address. */
  predecessorReleased(task: Task, signal: AbortSignal): Promise<void>
  /** Resolves when the task may take over its slot. Omit this for standalone containers. */
  readonly untilSlotFree?: (task: Task, signal: AbortSignal) => Promise<void>
  /** Whether this node is unable to reach a leader. If omitted, it never is. */
  readonly isCutOff?: ((signal: AbortSignal) => Promise<boolean>) | undefined
  /** Resolves when the files of a task that has ended may be unmounted. */
  readonly untilFilesClosed?: () => Promise<void>
  /** Called when the task should no longer be running, or has just exited by itself. */
  onStopRequested(): void
  /** Called when the task's status changes. */
  onStatus(runner: TaskRun): void
  /**
   * Called when the task has exited by itself, to apply the restart policy. If the result is a
   * `RestartState`, this run is discarded and the task runs again under the same ID.
   */
  onEnded(runner: TaskRun): Promise<RestartState | undefined>
}

export interface NodeTasks {
  list(): readonly Task[]
  /** Resolves when the task's container and its network are gone. */
  untilReleased(taskId: string, signal: AbortSignal): Promise<void>
  readonly onChange: Subscribe
}

/** Why a task may not start, although the leader wants it to run. */
export interface Restraint {
  readonly status: Pick<TaskStatus, 'message' | 'err'>
  /** If set, a task that is already running ends in SHUTDOWN with this error. */
  readonly stopReason?: string
}

/** This node's own say in whether a task runs. It calls `TaskRunner.recheck` after a change. */
export interface TaskGate {
  restraintOn(record: TaskRecord): Restraint | undefined
  reportOf(task: Task): TaskStatus['pair']
}

/** The part of a runner that its callbacks see. */
export interface TaskRun {
  readonly record: TaskRecord
  readonly status: TaskStatus
  ranMs(): number | undefined
}

interface VolumeWait {
  readonly signal: AbortSignal
  readonly onWaiting: (reason: string, missingVolumes: readonly string[]) => Promise<void>
}

/** Prepares and releases a task's volumes. Implemented in `volumes/`. */
export interface TaskVolumes {
  /**
   * Creates and mounts the task's volumes. This may wait for a slow file server, or until the node
   * has the task's data. Returns the versions of that data, if the swarm keeps track of them.
   * @throws INVALID_ARGUMENT, RUNTIME_FAILED
   */
  prepare(plan: TaskPlan, wait: VolumeWait): Promise<TaskStatus['volumes']>
  /** Returns the names of the volumes that the task had mounted. */
  release(taskId: string): Promise<readonly string[]>
}

/** The state with which a task starts again under the same ID. */
export type RestartState = Pick<
  TaskRecord,
  'task' | 'status' | 'delayNs' | 'isDelayedFirst' | 'isBackoff' | 'failures'
>
