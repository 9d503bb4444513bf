/**
 * Waits for a task to exit. The exit file is the source of truth. If a process is gone without an
 * exit file (because its monitor was killed or the machine went down), its exit code is unknown.
 *
 * A running task needs no timer while inotify watches the file and the addon watches the process.
 * If either is unavailable, or once the process has exited, both are checked every `RESCAN_MS`.
 */
import { readFile, readdir } from 'node:fs/promises'
import { existsSync, watch, type FSWatcher } from 'node:fs'
import { delay, type Clock, type Timer } from '../../base/clock.ts'
import { SwarmError, hasErrno, ignoreErrno } from '../../base/errors.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { TaskExit } from '../task-plan.ts'
import { maybeWatchExit } from '../../host/process-exit.ts'
import { isAlive, predatesNodeRestart, identifyProcess } from '../../host/process-identity.ts'
import type { ProcessIdentity } from '../../host/process-identity.ts'
import { TaskFiles } from './task-files.ts'

const RESCAN_MS = 5_000

/** How long to wait for the exit file before checking whether the monitor still exists. */
const EXIT_FILE_GRACE_MS = 1_000

/** How much longer to wait for a monitor that is alive, but held up by swapping or a slow disk. */
const SLOW_MONITOR_MS = 60_000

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
  using watcher = new ExitWatcher(files.exitDirectory, clock)
  let report = files.hasRunOutOfMemory() ? undefined : onOutOfMemory
  for (;;) {
    signal.throwIfAborted()
    const exit = await readExitIfDead(files, clock, signal)
    if (exit !== undefined) return exit
    const identity = await files.readProcess()
    // This check is cheap: it neither uses the thread pool nor creates error objects.
    const isRunning = () => identity !== undefined && isAlive(identity) && !existsSync(files.exit)
    if (identity !== undefined) watcher.watchProcess(identity)
    do {
      await watcher.next(signal)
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
  signal?: AbortSignal,
): Promise<TaskExit | undefined> {
  const exit = await files.readExit()
  if (exit !== undefined) return exit
  const identity = await files.readProcess()
  if (identity !== undefined && isAlive(identity)) return undefined
  const poll = async (limitMs: number, isExpected: () => boolean): Promise<void> => {
    for (let waited = 0; waited < limitMs && isExpected(); waited += GRACE_POLL_MS) {
      await delay(clock, GRACE_POLL_MS, signal)
    }
  }
  const isMissing = (): boolean => !existsSync(files.exit)
  const mayHaveMonitor = identity !== undefined && !predatesNodeRestart(identity)
  // No monitor survives a reboot, and the task gets traffic until its exit is known.
  if (mayHaveMonitor || identity === undefined) await poll(EXIT_FILE_GRACE_MS, isMissing)
  const monitor = mayHaveMonitor && isMissing() ? await findMonitor(files) : undefined
  if (monitor !== undefined) await poll(SLOW_MONITOR_MS, () => isMissing() && isAlive(monitor))
  return (await files.readExit()) ?? { exitCode: undefined, outOfMemory: false }
}

/** Attributes the exit of a task that `--stop-tasks` has stopped to the node's shutdown. */
export function classifyExit(directory: string, exit: TaskExit): TaskExit {
  return new TaskFiles(directory).wasInterrupted() ? { ...exit, isNodeShutdown: true } : exit
}

/**
 * Classifies an exit that happened while the daemon was down. If the process predates the node's
 * last restart, the exit is attributed to the node's shutdown, whatever code the process returned
 * when it was stopped. The same applies to a task with neither an exit code nor a recorded process,
 * because it never got far enough to fail. A job that exited with 0 without being asked to stop is
 * the exception: it has reported that its work is done, and doing it again could be harmful.
 */
export async function classifyUnwatchedExit(
  directory: string,
  exit: TaskExit,
  { jobIteration }: Pick<Task, 'jobIteration'>,
): Promise<TaskExit> {
  const files = new TaskFiles(directory)
  if (files.wasInterrupted()) return { ...exit, isNodeShutdown: true }
  if (jobIteration !== undefined && exit.exitCode === 0) return exit
  const identity = await files.readProcess()
  const isNodeShutdown =
    identity === undefined ? exit.exitCode === undefined : predatesNodeRestart(identity)
  return { ...exit, isNodeShutdown }
}

/** Wakes a single waiter when a task may have exited. Changes between waits are not lost. */
class ExitWatcher implements Disposable {
  readonly #clock: Clock
  #directoryWatch: FSWatcher | undefined
  #processWatch: Disposable | undefined
  #changed = false
  #wake: (() => void) | undefined
  #rescan: Timer | undefined

  constructor(directory: string, clock: Clock) {
    this.#clock = clock
    try {
      this.#directoryWatch = watch(directory, { persistent: false }, () => this.#onChange())
      this.#directoryWatch.on('error', () => {
        this.#directoryWatch = undefined
        this.#onChange()
      })
    } catch (error) {
      // The inotify limits have been reached, or the directory does not exist yet. The rescan still
      // finds the exit.
      if (!hasErrno(error, 'ENOSPC', 'EMFILE', 'ENOENT')) throw error
    }
  }

  /** Suspends the rescans for as long as the process runs. */
  watchProcess(identity: ProcessIdentity): void {
    this.#unwatchProcess()
    this.#processWatch = maybeWatchExit(identity, () => {
      this.#unwatchProcess()
      // The monitor is about to write the exit file, unless it has been killed.
      this.#rescan ??= this.#clock.after(EXIT_FILE_GRACE_MS, () => this.#onChange())
    })
  }

  async next(signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const onAbort = (): void => {
      const { reason: cause } = signal as { readonly reason: unknown }
      reject(new SwarmError('ABORTED', 'waiting for the task was cancelled', { cause }))
    }
    this.#wake = resolve
    signal.addEventListener('abort', onAbort, { once: true })
    if (this.#processWatch === undefined || this.#directoryWatch === undefined)
      this.#scheduleRescan()
    try {
      if (!this.#changed) await promise
    } finally {
      signal.removeEventListener('abort', onAbort)
      this.#cancelRescan()
      this.#changed = false
    }
  }

  [Symbol.dispose](): void {
    this.#directoryWatch?.close()
    this.#unwatchProcess()
    this.#cancelRescan()
  }

  #unwatchProcess(): void {
    this.#processWatch?.[Symbol.dispose]()
    this.#processWatch = undefined
  }

  #scheduleRescan(): void {
    // Align the timers of all tasks, so that an idle node wakes up once for all of them. The extra
    // 2 ms keep a timer that fires slightly early from being due again immediately.
    const delayMs = RESCAN_MS - (this.#clock.monotonicMs() % RESCAN_MS) + 2
    this.#rescan ??= this.#clock.after(delayMs, () => this.#onChange())
  }

  #cancelRescan(): void {
    this.#rescan?.cancel()
    this.#rescan = undefined
  }

  #onChange(): void {
    this.#changed = true
    this.#wake?.()
  }
}

/**
 * Finds a task's monitor by the argument that names its exit file or directory. This reads the
 * command line of every process, so use it only when a monitor is overdue.
 */
async function findMonitor(files: TaskFiles): Promise<ProcessIdentity | undefined> {
  const markers = new Set([`--exit-dir=${files.exitDirectory}`, files.exit])
  for (const pid of (await readdir('/proc')).map(Number).filter(Number.isInteger)) {
    if ((await readArguments(pid)).some((word) => markers.has(word))) return identifyProcess(pid)
  }
  return undefined
}

/** The read is asynchronous, because it blocks while the process is being swapped in. */
async function readArguments(pid: number): Promise<readonly string[]> {
  const unreadable = ignoreErrno('ENOENT', 'ESRCH', 'EACCES', 'EPERM')
  return (await readFile(`/proc/${pid}/cmdline`, 'utf8').catch(unreadable))?.split('\0') ?? []
}
