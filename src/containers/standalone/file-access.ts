/**
 * Gives `cp`, `export` and `commit` the files of a standalone container, which may start or exit at
 * any moment. A request waits while the files are being mounted or unmounted, and those steps wait
 * for the requests that came first.
 */
import type { RunnerComponents } from '../../agent/runner-components.ts'
import { delay } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { TaskPlan } from '../../runtime/executor.ts'
import { isRunAlive } from '../../runtime/task-runs.ts'
import { openRunningRoot, pinRoot, type OpenRoot } from '../open-root.ts'
import { closeFiles, openFiles } from './stopped-rootfs.ts'

/** How long an exit waits for a request, so that a stalled client cannot prevent a restart. */
const EXIT_WAIT_MS = 60_000
/** How long a request waits for a start or an exit before it fails. */
const OPEN_TIMEOUT_MS = 2 * EXIT_WAIT_MS
const POLL_MS = 20

type Components = Pick<RunnerComponents, 'runtimes' | 'volumes' | 'signal' | 'clock'>

export type FilesState = 'unmounted' | 'mounted' | 'changing'

export class FileAccess {
  readonly #components: Components
  readonly #state: () => FilesState
  /** Serialises the requests between runs, each of which mounts the files. */
  readonly #betweenRuns = new SerialQueue()
  /** The requests that use the mounts of the current run. */
  readonly #holds = new Set<symbol>()

  constructor(components: Components, state: () => FilesState) {
    this.#components = components
    this.#state = state
  }

  /** Opens the root. `plan` comes from `stopped-rootfs.ts`. @throws TIMED_OUT, among others */
  async open(plan: TaskPlan, withMounts: boolean): Promise<OpenRoot> {
    const { clock, signal } = this.#components
    const deadlineMs = clock.monotonicMs() + OPEN_TIMEOUT_MS
    while (clock.monotonicMs() < deadlineMs) {
      signal.throwIfAborted()
      const state = this.#state()
      if (state === 'unmounted') return this.#openStopped(plan)
      const root = state === 'mounted' ? await this.#openRunning(plan, withMounts) : undefined
      if (root !== undefined) return root
      await delay(clock, POLL_MS)
    }
    const problem = `container ${plan.task.id}: cannot open its files while it starts or stops`
    throw new SwarmError('TIMED_OUT', `${problem}; try again later`)
  }

  /** Resolves when the files may be mounted, unmounted or deleted. */
  async settled(): Promise<void> {
    const { clock, signal } = this.#components
    const deadlineMs = clock.monotonicMs() + EXIT_WAIT_MS
    while (this.#holds.size > 0 && !signal.aborted && clock.monotonicMs() < deadlineMs) {
      await delay(clock, POLL_MS)
    }
    this.#holds.clear()
    await this.#betweenRuns.settled()
  }

  /** Returns undefined if the process has just exited. */
  async #openRunning(
    { directory, task }: TaskPlan,
    withMounts: boolean,
  ): Promise<OpenRoot | undefined> {
    const hold = Symbol('hold')
    await using opened = new AsyncDisposableStack()
    this.#holds.add(hold)
    opened.defer(() => void this.#holds.delete(hold))
    const assertIntact = (): Promise<void> => {
      if (this.#holds.has(hold)) return Promise.resolve()
      const message = `container ${task.id} exited while its files were being copied; try again`
      return Promise.reject(new SwarmError('FAILED_PRECONDITION', message))
    }
    try {
      const root = opened.use(
        await openRunningRoot(this.#components.runtimes, directory, withMounts),
      )
      // After the exit, the runtime returns a root that lacks the volumes.
      if (!(await isRunAlive(directory))) return undefined
      return withResources({ ...root, assertIntact }, opened.move())
    } catch (error) {
      if (isSwarmError(error, 'FAILED_PRECONDITION')) return undefined
      throw error
    }
  }

  async #openStopped(plan: TaskPlan): Promise<OpenRoot> {
    const done = Promise.withResolvers<void>()
    const opening = this.#betweenRuns.run(() => openFiles(this.#components, plan))
    const closing = this.#betweenRuns.run(async () => {
      await done.promise
      await closeFiles(this.#components, plan.directory)
    })
    await using opened = new AsyncDisposableStack()
    opened.defer(() => {
      done.resolve()
      return closing
    })
    const root = opened.use(await pinRoot(await opening))
    return withResources(root, opened.move())
  }
}

function withResources(root: OpenRoot, resources: AsyncDisposableStack): OpenRoot {
  return { ...root, [Symbol.asyncDispose]: () => resources.disposeAsync() }
}
