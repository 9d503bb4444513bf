/**
 * Waits for a task to exit. The exit file is the source of truth. inotify only reduces the delay,
 * and a rescan every `RESCAN_MS` catches missed events. If a process is gone without an exit file
 * (because its monitor was killed or the machine went down), its exit code is unknown.
 */
import { existsSync, watch } from 'node:fs'
import type { FSWatcher } from 'node:fs'
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { hasErrno } from '../../base/json-file.ts'
import type { TaskExit } from '../executor.ts'
import { isAlive, predatesNodeRestart } from '../../host/process-identity.ts'
import type { TaskFiles } from './task-files.ts'

/** How often the exit file is checked in the absence of inotify events. */
const RESCAN_MS = 5_000

/** How long a monitor may take to write the exit file after its process has exited. */
const EXIT_FILE_GRACE_MS = 1_000

const GRACE_POLL_MS = 25

/**
 * Resolves when the task has exited. `onOutOfMemory` is called if the task runs out of memory for
 * the first time during the wait, which need not end it.
 * @throws the signal's reason
 */
export async function waitForExit(
  files: TaskFiles,
  clock: Clock,
  signal: AbortSignal,
  onOutOfMemory?: () => void,
): Promise<TaskExit> {
  using watcher = new ExitFileWatcher(files.exitDirectory)
  let report = files.hasRunOutOfMemory() ? undefined : onOutOfMemory
  for (;;) {
    signal.throwIfAborted()
    const exit = await readExitIfDead(files, clock)
    if (exit !== undefined) return exit
    const identity = await files.readProcess()
    // This check is cheap: it neither uses the thread pool nor creates error objects.
    const isRunning = () => identity !== undefined && isAlive(identity) && !existsSync(files.exit)
    do {
      await watcher.next(clock, signal)
      if (report !== undefined && files.hasRunOutOfMemory()) {
        report()
        report = undefined
      }
    } while (isRunning())
  }
}

/** Returns the task's exit status, or undefined while its process is alive. */
export async function readExitIfDead(
  files: TaskFiles,
  clock: Clock,
): Promise<TaskExit | undefined> {
  const exit = await files.readExit()
  if (exit !== undefined) return exit
  const identity = await files.readProcess()
  if (identity !== undefined && isAlive(identity)) return undefined
  for (let waited = 0; waited < EXIT_FILE_GRACE_MS; waited += GRACE_POLL_MS) {
    await delay(clock, GRACE_POLL_MS)
    const finalExit = await files.readExit()
    if (finalExit !== undefined) return finalExit
  }
  return { exitCode: undefined, outOfMemory: false }
}

/**
 * Classifies an exit that happened while the daemon was down. If the process predates the node's
 * last restart, the exit is attributed to the node's shutdown, whatever code the process returned
 * when it was stopped. The same applies to a task with neither an exit code nor a recorded process,
 * because it never got far enough to fail. A job that exited with 0 is the exception: it has
 * reported that its work is done, and doing that work again could be harmful.
 */
export async function classifyUnwatchedExit(
  files: TaskFiles,
  exit: TaskExit,
  { jobIteration }: Pick<Task, 'jobIteration'>,
): Promise<TaskExit> {
  if (jobIteration !== undefined && exit.exitCode === 0) return exit
  const identity = await files.readProcess()
  const isNodeShutdown =
    identity === undefined ? exit.exitCode === undefined : predatesNodeRestart(identity)
  return { ...exit, isNodeShutdown }
}

/** Wakes a single waiter when a directory changes. Changes between waits are not lost. */
class ExitFileWatcher implements Disposable {
  readonly #watcher: FSWatcher | undefined
  #changed = false
  #wake: (() => void) | undefined

  constructor(directory: string) {
    try {
      this.#watcher = watch(directory, { persistent: false }, () => this.#onChange())
      this.#watcher.on('error', () => this.#onChange())
    } catch (error) {
      // The inotify limits have been reached, or the directory does not exist yet. The rescan still
      // finds the exit.
      if (!hasErrno(error, 'ENOSPC', 'EMFILE', 'ENOENT')) throw error
    }
  }

  async next(clock: Clock, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    if (this.#changed) {
      this.#changed = false
      return
    }
    await new Promise<void>((resolve, reject) => {
      const finish = (): void => {
        timer.cancel()
        signal.removeEventListener('abort', onAbort)
        this.#wake = undefined
        this.#changed = false
        resolve()
      }
      const onAbort = (): void => {
        timer.cancel()
        this.#wake = undefined
        reject(
          new SwarmError('ABORTED', 'waiting for the task was cancelled', { cause: signal.reason }),
        )
      }
      // Align the timers of all tasks, so that an idle node wakes up once for all of them. The
      // extra 2 ms keep a timer that fires slightly early from being due again immediately.
      const timer = clock.after(RESCAN_MS - (clock.monotonicMs() % RESCAN_MS) + 2, finish)
      this.#wake = finish
      signal.addEventListener('abort', onAbort, { once: true })
    })
  }

  [Symbol.dispose](): void {
    this.#watcher?.close()
  }

  #onChange(): void {
    this.#changed = true
    this.#wake?.()
  }
}
