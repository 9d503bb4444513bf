/** Keeps a task's log within its limits, whichever monitor writes it. */
import { watch, type FSWatcher } from 'node:fs'
import { delay } from '../../base/clock.ts'
import { hasErrno } from '../../base/errors.ts'
import type { TaskFiles } from '../shared/task-files.ts'
import { ConmonRotation } from './conmon-rotation.ts'
import type { LogLimits } from './log-limits.ts'
import type { OpenReaders } from './open-readers.ts'
import { RawLog, RawReader, RawRotation } from './raw-log.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Time between two checks of a log that is being written. An idle log is not checked at all. */
const CHECK_INTERVAL_MS = 50

/** Time between checks after a failure, and where inotify is not available. */
const POLL_MS = 1_000

interface RotationComponents extends ClockAndLog {
  readonly readers: OpenReaders
}

/** The rotation of one task's log. Failures are logged, since they must not stop the task. */
export class LogRotation {
  readonly #components: RotationComponents
  readonly #files: TaskFiles
  readonly #conmon: ConmonRotation
  readonly #raw: readonly RawRotation[]
  #hasWarned = false

  constructor(components: RotationComponents, files: TaskFiles, limits: LogLimits) {
    this.#components = components
    this.#files = files
    this.#conmon = new ConmonRotation(files, limits, () => this.#openNewFiles())
    this.#raw = (['stdout', 'stderr'] as const).map((stream) => {
      const log = new RawLog(files, stream)
      const readers = (): RawReader[] =>
        components.readers
          .forTask(files)
          .filter((reader) => reader instanceof RawReader)
          .filter((reader) => reader.path === log.path)
      return new RawRotation(log, limits, readers)
    })
  }

  /** Rotates the log until `work` has settled. */
  async rotateWhile<Result>(work: () => Promise<Result>): Promise<Result> {
    const done = new AbortController()
    // Use two loops, because conmon's files must be saved immediately, even during a slow trim.
    const loops = [
      this.#repeat(() => this.#conmon.step(), done.signal),
      this.#repeat(() => this.#trim().then(() => false), done.signal),
    ]
    try {
      return await work()
    } finally {
      done.abort()
      await Promise.all(loops)
    }
  }

  /** Call this when the task has ended, before its directory may be deleted. */
  async finish(): Promise<void> {
    try {
      this.#openNewFiles()
      await this.#conmon.finish()
      await this.#trim()
    } catch (error) {
      this.#warn(error)
    }
  }

  /** Runs `step` after each change. If it returns true, the next run is not delayed. */
  async #repeat(step: () => boolean | Promise<boolean>, signal: AbortSignal): Promise<void> {
    const pause = (ms: number): Promise<void> =>
      // The delay rejects only when the signal aborts, which ends the loop.
      delay(this.#components.clock, ms, signal).catch(() => {})
    while (!signal.aborted) {
      try {
        using change = new NextChange(this.#files.directory, signal)
        if (!(await step())) await pause(CHECK_INTERVAL_MS)
        await (change.seen ?? pause(POLL_MS))
      } catch (error) {
        this.#warn(error)
        await pause(POLL_MS)
      }
    }
  }

  async #trim(): Promise<void> {
    await this.#conmon.trim()
    for (const raw of this.#raw) await raw.step()
  }

  #openNewFiles(): void {
    for (const reader of this.#components.readers.forTask(this.#files)) reader.openNewFiles()
  }

  #warn(error: unknown): void {
    if (this.#hasWarned) return
    this.#hasWarned = true
    this.#components.log.warn({ err: error, task: this.#files.id }, 'could not rotate a task log')
  }
}

/** Watches a directory for one change only, so that a busy log does not wake us for every line. */
class NextChange implements Disposable {
  /**
   * Resolves on the next change or when the signal aborts. Undefined if watching is not possible.
   */
  readonly seen: Promise<void> | undefined
  readonly #signal: AbortSignal
  readonly #watcher: FSWatcher | undefined
  readonly #change = Promise.withResolvers<void>()
  readonly #stop = (): void => {
    this.#watcher?.close()
    this.#signal.removeEventListener('abort', this.#stop)
    this.#change.resolve()
  }

  constructor(directory: string, signal: AbortSignal) {
    this.#signal = signal
    try {
      this.#watcher = watch(directory, { persistent: false }, this.#stop).on('error', this.#stop)
      this.seen = this.#change.promise
      signal.addEventListener('abort', this.#stop)
    } catch (error) {
      if (!hasErrno(error, 'ENOSPC', 'EMFILE', 'ENOENT')) throw error
    }
  }

  [Symbol.dispose](): void {
    this.#stop()
  }
}
