/**
 * Stores this node's tasks on disk, in `<data>/tasks/<task id>/task.json` next to the executor's
 * files (`task-files.ts`). These records are the source of truth for what runs on the node. After a
 * crash, the agent rebuilds its state from them and from the replica.
 *
 * `seenIndex` guards against a stale replica: after a restart, the store may not yet contain a task
 * that it contained before. A task is considered removed only once the store's index has reached
 * the record's `seenIndex`.
 */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { writeFileDurably } from '../base/durable-file.ts'
import { shouldRestart } from '../store/specs/restart-policy.ts'
import type { Task, TaskStatus } from '../store/tables/tasks.ts'
import type { Readiness } from './health/readiness.ts'
import { listDirectory, readJsonFile, writeJsonFile } from '../base/json-file.ts'
import type { TaskNetworking } from './executor.ts'
import { ignoreErrno } from '../base/errors.ts'
import { removeTree } from '../host/files/tree-removal.ts'

/** Version of the record format. Records of any other version are treated as unreadable. */
const RECORD_VERSION = 1

/** A device that was found at one of a task's device paths. */
export interface PluggedDevice {
  readonly path: string
  /** The device's name under /sys/dev, such as `char/188:0`. */
  readonly number: string
  /** Changes whenever the device is plugged in, even if it gets the same number again. */
  readonly instance: string
}

/** The agent's persistent state for one task. */
export interface TaskRecord {
  /** The task as last seen in the store, or as created by a local restart. */
  readonly task: Task
  /** `local` means that a local restart created the task and it has not been seen in the store. */
  readonly origin: 'store' | 'local'
  /** The store's index when this record was written. */
  readonly seenIndex: number
  /** The status that this node last observed. */
  readonly status: TaskStatus
  /**
   * For a task created by a local restart, the final status of the task that it replaces. The two
   * are reported together.
   */
  readonly predecessorStatus?: TaskStatus
  /** For a task created by a local restart, the restart delay in nanoseconds. */
  readonly delayNs?: number
  /**
   * Whether the restart delay comes before the task is prepared. Set if the task's predecessor
   * never ran, and for a backoff.
   */
  readonly isDelayedFirst?: boolean
  /** Whether the delay is longer than the policy's, because the slot keeps failing. */
  readonly isBackoff?: boolean
  /** How many of the task's predecessors in a row ended soon after they had started. */
  readonly failures?: number
  /** The image's stop signal. Set once the task's `TaskPlan` has been built. */
  readonly imageStopSignal?: string
  /** The manifest digest of the image with which the task, or its predecessor, was admitted. */
  readonly imageDigest?: string
  /** How to detect that the task is ready. Set once the task's `TaskPlan` has been built. */
  readonly readiness?: Readiness
  /**
   * The task's network attachment, stored so that it is available when the node boots without
   * reaching any peer.
   */
  readonly networking?: TaskNetworking
  /** The devices with which the current run was prepared, if the task has any. */
  readonly devices?: readonly PluggedDevice[]
  /** The task whose network stack the current run uses, if it has none of its own. */
  readonly networkOwnerId?: string
  /** Whether an operator keeps the task and its local successors stopped. False once released. */
  readonly isHeld?: boolean
}

/** All task directories of a node. */
export class TaskDirectories {
  readonly #root: string

  constructor(dataDirectory: string) {
    this.#root = join(dataDirectory, 'tasks')
  }

  path(taskId: string): string {
    return join(this.#root, taskId)
  }

  /** Writes or replaces a record, creating its directory if necessary. */
  async write(record: TaskRecord): Promise<void> {
    const directory = this.path(record.task.id)
    await mkdir(directory, { recursive: true, mode: 0o700 })
    const path = join(directory, 'task.json')
    const content = { version: RECORD_VERSION, ...record }
    // Sync the record of a finished or held task. While there is no leader, only this record stops
    // the task from running again after a reboot. A task in a crash loop runs again anyway.
    const hasEnded = record.status.state === 'complete' || record.status.state === 'failed'
    const loops =
      record.isBackoff === true && shouldRestart({ ...record.task, status: record.status })
    if ((hasEnded && !loops) || record.isHeld !== undefined)
      await writeFileDurably(path, Buffer.from(JSON.stringify(content)))
    else await writeJsonFile(path, content)
  }

  /**
   * Reads all records. `unreadable` lists the directories with a corrupt record; all that is known
   * about those tasks is their ID, which is the directory's name.
   */
  async list(): Promise<{ readonly records: TaskRecord[]; readonly unreadable: string[] }> {
    await mkdir(this.#root, { recursive: true, mode: 0o700 }).catch(ignoreErrno('ENOSPC', 'EDQUOT'))
    const records: TaskRecord[] = []
    const unreadable: string[] = []
    for (const id of await listDirectory(this.#root)) {
      const record = decodeRecord(await readJsonFile(join(this.path(id), 'task.json')))
      if (record?.task.id === id) records.push(record)
      else unreadable.push(id)
    }
    return { records, unreadable }
  }

  /** Deletes whatever the executor left in a task's directory. */
  async delete(taskId: string): Promise<void> {
    await removeTree(this.path(taskId))
  }
}

/**
 * Returns the record, or undefined if it is invalid. Checks only the version and the essential
 * fields, because only this module writes the file.
 */
function decodeRecord(value: unknown): TaskRecord | undefined {
  if (typeof value !== 'object' || value === null) return undefined
  if (!('version' in value) || value.version !== RECORD_VERSION) return undefined
  if (!('task' in value) || !('status' in value) || !('seenIndex' in value)) return undefined
  return value as unknown as TaskRecord
}
