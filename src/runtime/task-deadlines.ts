/**
 * The deadlines of tasks that have a partition contract. A deadline is kept in three places: the
 * keeper, which kills the task whatever happens to the daemon; a timer, for a node that has no
 * keeper; and a file in the task's in-memory directory, from which the next daemon restores the
 * other two before it does anything that could fail or wait, such as opening the swarm.
 */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { basename, join } from 'node:path'
import type { Clock, Timer } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import { readJsonFile, writeJsonFile } from '../base/json-file.ts'
import type { Logger } from '../base/log.ts'
import { SerialQueues } from '../base/serial-queue.ts'
import type { Keeper } from '../host/keeper/keeper.ts'
import { isAlive, killGroup, type ProcessIdentity } from '../host/process-identity.ts'
import type { Executor } from './executor.ts'
import { memoryDirectoryOf } from './shared/memory-files.ts'
import { TaskFiles } from './shared/task-files.ts'

const DEADLINE_FILE = 'deadline.json'

/** Times are readings of the boot clock (`host/boot-clock.ts`). */
export interface TaskDeadline {
  /** When the node sent the last lease request that was granted. */
  readonly grantedMs: number
  readonly killAtMs: number
  /** Whether the contract has begun to stop the task, which explains any exit that follows. */
  readonly isStopping: boolean
}

interface DeadlineComponents {
  /** The boot clock. */
  readonly clock: Clock
  readonly log: Logger
  readonly keeper: Pick<Keeper, 'setDeadline' | 'clearDeadline' | 'deadlineProblem'> | undefined
}

export class TaskDeadlines implements Disposable {
  /** The boot clock. */
  readonly clock: Clock
  readonly #components: DeadlineComponents
  readonly #timers = new Map<string, Timer>()
  readonly #writes = new SerialQueues()

  private constructor(components: DeadlineComponents) {
    this.#components = components
    this.clock = components.clock
  }

  /** Resumes enforcing the deadlines of the tasks that are running. */
  static async open(components: DeadlineComponents, dataDirectory: string): Promise<TaskDeadlines> {
    const deadlines = new TaskDeadlines(components)
    const root = join(dataDirectory, 'tasks')
    const ids = existsSync(root) ? await readdir(root) : []
    await Promise.all(ids.map((id) => deadlines.#resume(join(root, id))))
    return deadlines
  }

  /** Why this node cannot guarantee that a task ends with its lease, or undefined if it can. */
  leaseProblem({
    name,
    supportsLeases,
  }: Pick<Executor, 'name' | 'supportsLeases'>): string | undefined {
    const { keeper } = this.#components
    if (keeper === undefined) return 'it has no keeper'
    if (!supportsLeases) return `its executor is ${name}, not crun or runc with conmon`
    return keeper.deadlineProblem
  }

  /** Returns the deadline that was last saved for a task's current run. */
  async read(directory: string): Promise<TaskDeadline | undefined> {
    // The cast is safe because only this module writes the file.
    return (await readJsonFile(await deadlinePath(directory))) as TaskDeadline | undefined
  }

  /**
   * Sets a deadline that the keeper must enforce, and resolves once it does.
   * @throws UNAVAILABLE if the keeper cannot, or the task has no process
   */
  async guarantee(directory: string, deadline: TaskDeadline): Promise<void> {
    const { keeper } = this.#components
    const process = await new TaskFiles(directory).readProcess()
    if (keeper === undefined) throw new SwarmError('UNAVAILABLE', 'this node has no keeper')
    if (process === undefined) throw new SwarmError('UNAVAILABLE', 'the task has no process')
    await keeper.setDeadline(basename(directory), { process, killAtMs: deadline.killAtMs })
    this.#startTimer(basename(directory), process, deadline.killAtMs)
    await this.save(directory, deadline)
  }

  /** Sets a deadline that does not depend on the keeper. The task need not have a process yet. */
  async set(directory: string, deadline: TaskDeadline): Promise<void> {
    await this.save(directory, deadline)
    await this.#enforce(directory, deadline.killAtMs)
  }

  /** Saves a deadline for the next daemon. Without the file, that daemon stops the task early. */
  async save(directory: string, deadline: TaskDeadline): Promise<void> {
    try {
      await this.#writes.run(basename(directory), async () =>
        writeJsonFile(await deadlinePath(directory), deadline),
      )
    } catch (error) {
      this.#components.log.warn(
        { err: error, task: basename(directory) },
        'cannot save the deadline of a task',
      )
    }
  }

  /** Removes the deadline of a task that has ended. */
  clear(taskId: string): void {
    this.#timers.get(taskId)?.cancel()
    this.#timers.delete(taskId)
    this.#components.keeper?.clearDeadline(taskId)
  }

  /** Leaves the deadlines to the keeper. */
  [Symbol.dispose](): void {
    for (const timer of this.#timers.values()) timer.cancel()
  }

  async #resume(directory: string): Promise<void> {
    const deadline = await this.read(directory)
    if (deadline !== undefined) await this.#enforce(directory, deadline.killAtMs)
  }

  async #enforce(directory: string, killAtMs: number): Promise<void> {
    const { keeper, log } = this.#components
    const process = await new TaskFiles(directory).readProcess()
    if (process === undefined || !isAlive(process)) return
    this.#startTimer(basename(directory), process, killAtMs)
    keeper?.setDeadline(basename(directory), { process, killAtMs }).catch((error: unknown) => {
      if (!isAlive(process)) return
      log.warn(
        { err: error, task: basename(directory) },
        'only the daemon enforces the deadline of a task',
      )
    })
  }

  #startTimer(taskId: string, process: ProcessIdentity, killAtMs: number): void {
    this.#timers.get(taskId)?.cancel()
    const timer = this.clock.after(killAtMs - this.clock.monotonicMs(), () => {
      if (isAlive(process)) killGroup(process.pid)
      else this.clear(taskId)
    })
    this.#timers.set(taskId, timer)
  }
}

/** The file is rewritten at every renewal, so the disk is only a fallback. */
async function deadlinePath(directory: string): Promise<string> {
  return join((await memoryDirectoryOf(directory)) ?? directory, DEADLINE_FILE)
}
