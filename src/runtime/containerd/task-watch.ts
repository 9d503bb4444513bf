/**
 * Follows one run of a task, and records its exit and any OOM kill in the task's directory, as
 * conmon does for the built-in runtime. The shim keeps an exit code until the task is deleted, so a
 * watch that begins after the exit still gets it.
 */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { delay, type Clock } from '../../base/clock.ts'
import { rejectOnAbort } from '../../base/deadline.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import { isSwarmError, ignoreErrno } from '../../base/errors.ts'
import { readJsonFile, readTextFile } from '../../base/json-file.ts'
import { isAlive } from '../../host/process-identity.ts'
import type { TaskExit, WaitOptions } from '../executor.ts'
import type { OciSpec } from '../oci/spec.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import type { ContainerdClient } from './client.ts'
import { savedMemoryEvents, type OutputRelay } from './output-relay.ts'
import { holdExecFifos } from './shim-process.ts'
import { CGROUP_ROOT } from '../../host/mount-table.ts'

/** The delay before a call is repeated after a lost connection. */
const RETRY_MS = 1_000

export interface WatchComponents {
  readonly clock: Clock
  readonly client: ContainerdClient
  readonly relay: OutputRelay
}

export class TaskWatch {
  /** Settles when the watch has ended, for whatever reason. */
  readonly settled: Promise<unknown>
  readonly #components: WatchComponents
  readonly #files: TaskFiles
  readonly #exit: Promise<TaskExit>
  readonly #cancelled = new AbortController()
  readonly #memoryListeners = new Set<() => void>()

  constructor(components: WatchComponents, files: TaskFiles) {
    this.#components = components
    this.#files = files
    this.#exit = this.#follow()
    this.settled = Promise.allSettled([this.#exit])
  }

  /** Resolves when the exit has been recorded. @throws the signal's reason */
  async wait({ signal, onOutOfMemory = () => {} }: WaitOptions): Promise<TaskExit> {
    this.#memoryListeners.add(onOutOfMemory)
    try {
      return await rejectOnAbort(signal, this.#exit)
    } finally {
      this.#memoryListeners.delete(onOutOfMemory)
    }
  }

  cancel(): void {
    this.#cancelled.abort()
  }

  async #follow(): Promise<TaskExit> {
    const files = this.#files
    const recorded = await files.readExit()
    if (recorded !== undefined) return recorded
    using resources = new DisposableStack()
    resources.use(await holdExecFifos(files.directory))
    const exited = new AbortController()
    const signal = AbortSignal.any([this.#cancelled.signal, exited.signal])
    const [result] = await Promise.allSettled([
      this.#waitForCode(signal).finally(() => exited.abort()),
      this.#watchMemory(signal),
    ])
    if (result.status === 'rejected') throw result.reason
    await this.#components.relay.drain(files.directory)
    if (await hasOomKills(files)) await this.#recordOutOfMemory()
    this.#cancelled.signal.throwIfAborted()
    // A task must be able to end on a full disk, and after its directory has been deleted.
    await writeFileDurably(files.exit, Buffer.from(String(result.value ?? ''))).catch(
      ignoreErrno('ENOSPC', 'EDQUOT', 'ENOENT'),
    )
    return files.describeExit(result.value)
  }

  /** Returns undefined if the task has ended and nothing remembers how. */
  async #waitForCode(signal: AbortSignal): Promise<number | undefined> {
    const { clock, client } = this.#components
    for (;;) {
      const code = await client.wait(this.#files, signal)
      if (code !== undefined) return code
      const identity = await this.#files.readProcess()
      if (identity === undefined || !isAlive(identity)) return undefined
      await delay(clock, RETRY_MS, signal)
    }
  }

  /** Runs until the first OOM kill, or rejects when the signal aborts. */
  async #watchMemory(signal: AbortSignal): Promise<void> {
    const { clock, client } = this.#components
    while (!(await hasOomKills(this.#files))) {
      try {
        await client.nextOutOfMemory(this.#files.id, signal)
        break
      } catch (error) {
        if (!isSwarmError(error)) throw error
        await delay(clock, RETRY_MS, signal)
      }
    }
    await this.#recordOutOfMemory()
  }

  async #recordOutOfMemory(): Promise<void> {
    const files = this.#files
    if (files.hasRunOutOfMemory() || !existsSync(files.exitDirectory)) return
    await writeFile(join(files.exitDirectory, 'oom'), '')
    for (const listener of this.#memoryListeners) listener()
  }
}

/** Reads the counter of the task's cgroup, which also covers events that were missed. */
async function hasOomKills({ directory }: TaskFiles): Promise<boolean> {
  const spec = (await readJsonFile(join(directory, 'config.json'))) as OciSpec | undefined
  const cgroup = spec?.linux['cgroupsPath']
  if (typeof cgroup !== 'string') return false
  const counters =
    (await readCounters(join(CGROUP_ROOT, cgroup, 'memory.events'))) ??
    (await readCounters(join(CGROUP_ROOT, 'memory', cgroup, 'memory.oom_control'))) ??
    (await readTextFile(savedMemoryEvents(directory)))
  return /^oom_kill [1-9]/m.test(counters ?? '')
}

/** Returns undefined if the cgroup is gone, even if it was removed after the file was opened. */
async function readCounters(path: string): Promise<string | undefined> {
  return await readTextFile(path).catch(ignoreErrno('ENODEV'))
}
