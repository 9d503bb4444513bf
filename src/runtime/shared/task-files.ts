/**
 * The files that an executor and its monitor keep in a task directory. They are the same for every
 * monitor, and they are all that a restarted agent needs to find out which tasks are running and
 * how the others ended:
 *
 * ```
 *   <data>/tasks/<task id>/
 *     task.json      the agent's record (task-directory.ts)
 *     process.json   identity of the init process (process-identity.ts), written before it runs
 *     started        created just before the user's process is allowed to run
 *     exits/<id>     exit code in decimal, written atomically by the monitor
 *     exits/oom      exists if one of its processes was killed for running out of memory
 *     exits/evicted  exists if the daemon killed it because the node ran out of memory
 *     exits/interrupted   exists if it was stopped because the machine was shutting down
 *     health.json    the last results of the health check (health/health-log.ts)
 *     log            lines `<RFC 3339 ns> <stream> <F|P> <text>` (conmon)
 *     logs/          rotated files (output/conmon-rotation.ts), or start offsets of raw logs
 *     stdout.log, stderr.log   raw bytes (sh monitor)
 * ```
 */
import { closeSync, constants, existsSync, openSync, writeSync } from 'node:fs'
import { stat, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { hasErrno, ignoreErrno } from '../../base/errors.ts'
import { readJsonFile, readTextFile, writeJsonFile } from '../../base/json-file.ts'
import type { TaskExit } from '../task-plan.ts'
import { decodeProcessIdentity, type ProcessIdentity } from '../../host/process-identity.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** The paths in one task directory, with accessors for its state files. */
export class TaskFiles {
  readonly directory: string
  /** The task's ID, which is also the container's. */
  readonly id: string

  constructor(directory: string) {
    this.directory = directory
    this.id = basename(directory)
  }

  get exitDirectory(): string {
    return join(this.directory, 'exits')
  }

  get exit(): string {
    return join(this.exitDirectory, this.id)
  }

  get pid(): string {
    return join(this.directory, 'pid')
  }

  get monitorPid(): string {
    return join(this.directory, 'monitor.pid')
  }

  /** Diagnostics from the monitor and the runtime. */
  get monitorLog(): string {
    return join(this.directory, 'monitor.log')
  }

  /** conmon's log. */
  get log(): string {
    return join(this.directory, 'log')
  }

  /** The directory for log rotation files. */
  get logDirectory(): string {
    return join(this.directory, 'logs')
  }

  /** The sh monitor's raw log of one stream. */
  rawLog(stream: 'stdout' | 'stderr'): string {
    return join(this.directory, `${stream}.log`)
  }

  /** The container runtime's log under the sh monitor. */
  get runtimeLog(): string {
    return join(this.directory, 'runtime.log')
  }

  get #process(): string {
    return join(this.directory, 'process.json')
  }

  get #started(): string {
    return join(this.directory, 'started')
  }

  get #interrupted(): string {
    return join(this.exitDirectory, 'interrupted')
  }

  get #evicted(): string {
    return join(this.exitDirectory, 'evicted')
  }

  async writeProcess(identity: ProcessIdentity): Promise<void> {
    await writeJsonFile(this.#process, identity)
  }

  async readProcess(): Promise<ProcessIdentity | undefined> {
    // Every start looks for this file and the exit file several times, and a failed read is slow.
    if (!existsSync(this.#process)) return undefined
    return decodeProcessIdentity(await readJsonFile(this.#process))
  }

  /** Whether the task ran without a container. conmon and the OCI runtimes write different logs. */
  ranAsProcess(): boolean {
    return existsSync(this.rawLog('stdout')) && !existsSync(this.runtimeLog)
  }

  /** Records that the user's process may have run, even if the daemon dies right afterwards. */
  async markStarted(): Promise<void> {
    await writeFile(this.#started, '', { mode: 0o600 })
  }

  wasStarted(): boolean {
    return existsSync(this.#started)
  }

  /** Returns the wall time at which the process was started, or undefined if it was not. */
  async startedMs(): Promise<number | undefined> {
    return (await stat(this.#started).catch(ignoreErrno('ENOENT')))?.mtimeMs
  }

  /** Deletes the state of the last run, so that the directory can be used for another. */
  async clearRun(): Promise<void> {
    const paths = [this.exitDirectory, this.#process, this.#started]
    await Promise.all(paths.map((path) => removeTree(path)))
  }

  /** Returns the exit status if the monitor has written it. */
  async readExit(): Promise<TaskExit | undefined> {
    const text = existsSync(this.exit) ? await readTextFile(this.exit) : undefined
    if (text === undefined) return undefined
    const code = Number.parseInt(text, 10)
    return this.describeExit(Number.isInteger(code) ? code & 0xff : undefined)
  }

  describeExit(exitCode: number | undefined): TaskExit {
    const exit = { exitCode, outOfMemory: this.hasRunOutOfMemory() }
    return existsSync(this.#evicted) ? { ...exit, isEvicted: true } : exit
  }

  /** Call this before the signal, so that the monitor's sync after the exit covers the mark. */
  async markInterrupted(): Promise<void> {
    await writeFile(this.#interrupted, '', { mode: 0o600 })
  }

  wasInterrupted(): boolean {
    return existsSync(this.#interrupted)
  }

  async markEvicted(): Promise<void> {
    await writeFile(this.#evicted, '', { mode: 0o600 })
  }

  /** Whether the task, or one of its processes, was killed for lack of memory. */
  hasRunOutOfMemory(): boolean {
    return existsSync(join(this.exitDirectory, 'oom')) || existsSync(this.#evicted)
  }

  /** Sends a command to conmon (its `src/ctrl.c`). Returns false if conmon has exited. */
  sendToConmon(command: string): boolean {
    let descriptor: number | undefined
    try {
      descriptor = openSync(join(this.directory, 'ctl'), constants.O_WRONLY | constants.O_NONBLOCK)
      writeSync(descriptor, command)
      return true
    } catch (error) {
      if (hasErrno(error, 'ENOENT', 'ENXIO', 'EPIPE')) return false
      throw error
    } finally {
      if (descriptor !== undefined) closeSync(descriptor)
    }
  }
}

/** Returns undefined if the file is missing or does not contain a valid PID. */
export async function readPidFile(path: string): Promise<number | undefined> {
  const pid = Number.parseInt((await readTextFile(path)) ?? '', 10)
  return Number.isInteger(pid) && pid > 1 ? pid : undefined
}
