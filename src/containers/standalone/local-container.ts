/**
 * One container of this node alone: `docker run`. Each run is a task without a service, which
 * `task-runner.ts` walks through its states; here is what lies between runs.
 *
 * ```
 *  created ──start──► running ──its end──► exited ──start──► running …
 *                        ▲                    │
 *                        └──── restarting ◄───┘  as its policy says
 * ```
 * What is wanted changes at once (`start`, `stop`, `remove`); one loop brings it about.
 */
import { wallTimeText } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { AttachableNetworks, LocalNetworks } from '../../network/local/local-network.ts'
import type { Logger } from '../../base/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type {
  ContainerEvent,
  ContainerStatus,
  StandaloneContainerState,
  StopOptions,
} from '../../runtime/standalone-container.ts'
import { compareTaskStates, isTerminal } from '../../store/tables/tasks.ts'
import type { Task, TaskStatus } from '../../store/tables/tasks.ts'
import { observe } from '../../agent/observations.ts'
import type { Executor, TaskPlan } from '../../runtime/executor.ts'
import { bootId } from '../../host/process-identity.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import { TaskFiles } from '../../runtime/shared/task-files.ts'
import { TaskRunner } from '../../agent/task-runner.ts'
import type { RunnerComponents } from '../../agent/task-runner.ts'
import type {
  ContainerDefinition,
  ContainerDirectories,
  ContainerState,
} from './container-record.ts'
import { containerTask } from './container-plan.ts'
import { delayToRestart } from './restart-rule.ts'
import { closeFiles, openFiles } from './stopped-rootfs.ts'
import type { OpenRoot } from './stopped-rootfs.ts'
import { startFault } from './start-error.ts'

const NANOSECONDS_PER_MS = 1e6

/** What ends without a code has lost its monitor, as by a power cut; Docker's code for that. */
const EXIT_CODE_LOST = 255

const NEVER_RUN: Omit<ContainerState, 'bootId'> = {
  restartCount: 0,
  delayMs: 0,
  isStopped: false,
  isOutOfMemory: false,
  exitCode: 0,
}

/** What containers need of their node. */
export interface ContainerParts {
  readonly executor: Executor
  readonly directories: ContainerDirectories
  readonly networks: LocalNetworks | undefined
  readonly overlays: AttachableNetworks | undefined
  readonly clock: Clock
  readonly log: Logger
  /** Aborts when the daemon ends; containers go on. */
  readonly signal: AbortSignal
  /** What all of them share. */
  readonly runner: Omit<
    RunnerComponents,
    'directories' | 'plan' | 'onUnwanted' | 'onStatus' | 'onEnded'
  >
  plan(definition: ContainerDefinition, record: TaskRecord, signal: AbortSignal): Promise<TaskPlan>
  /** Something of it has changed. */
  onChange(id: string): void
  /** In Docker's words. */
  onEvent(event: ContainerEvent): void
  /** It has ended, and goes with that. */
  onOver(id: string): Promise<void>
}

type Redefinition = Partial<Pick<ContainerDefinition, 'name' | 'wish'>>

/** See the module. */
export class LocalContainer {
  readonly #parts: ContainerParts
  #definition: ContainerDefinition
  #state: ContainerState
  #runner: TaskRunner | undefined
  /** While it runs, or waits to run again. */
  #life: Promise<void> | undefined
  /** Settles when the first run of this life has begun, or cannot. */
  #started = newStart()
  #isRemoving = false
  /** What was told last of its process and its health. */
  #told: { readonly pid?: number | undefined; readonly health?: string | undefined } = {}
  /** Restarts in progress. While there is one, the end of a run does not remove the container. */
  #restarts = 0
  /** Changes to the definition, the planning of runs, and the removal: one at a time. */
  readonly #changes = new SerialQueue()
  /** Who reads or writes its files between runs; a start and its removal wait for them. */
  readonly #visits = new SerialQueue()

  constructor(
    definition: ContainerDefinition,
    state: ContainerState | undefined,
    parts: ContainerParts,
  ) {
    this.#definition = definition
    this.#state = state ?? { ...NEVER_RUN, bootId: bootId() }
    this.#parts = parts
  }

  get id(): string {
    return this.#definition.id
  }

  get definition(): ContainerDefinition {
    return this.#definition
  }

  get isAlive(): boolean {
    return this.#life !== undefined
  }

  /** Whether the last recorded run has not been seen to end. */
  get hasUnfinishedRun(): boolean {
    const { run } = this.#state
    return run !== undefined && !isTerminal(run.status.state)
  }

  /** The last run, or the one that a start would be. */
  get task(): Task {
    const record = this.#runner?.record ?? this.#state.run
    const task = containerTask(this.#definition)
    return record === undefined ? task : { ...task, status: record.status }
  }

  get facts(): StandaloneContainerState {
    const { wish, imageId, command, defaults: image } = this.#definition
    const { name: _name, spec: _spec, ...rest } = wish
    const { startedAt, finishedAt, restartCount, isOutOfMemory } = this.#state
    const { networks, overlays } = this.#parts
    const ids = wish.network.type === 'networks' ? wish.network.endpoints : []
    const names = ids.map(
      ({ network: id }) => [id, networks?.find(id)?.name ?? overlays?.nameOf(id) ?? id] as const,
    )
    return {
      ...rest,
      imageId,
      command,
      image,
      startedAt,
      finishedAt,
      restartCount,
      isOutOfMemory,
      status: this.#status(),
      exitCode: this.#status() === 'running' ? 0 : this.#state.exitCode,
      networkNames: Object.fromEntries(names),
      place: this.#life === undefined ? undefined : networks?.attached(this.id),
    }
  }

  /** Takes up what an earlier daemon began, and what its policy wants after a boot. */
  resume(): void {
    const { run, isStopped, bootId: boot } = this.#state
    const { restart, isBrief } = this.#definition.wish
    if (this.hasUnfinishedRun) this.#begin(run)
    else if (isBrief && run !== undefined) this.#life = this.#own(this.#parts.onOver(this.id))
    else if (boot !== bootId() && isStopped && restart.name === 'always') this.#begin(undefined)
  }

  /** Releases what an earlier daemon had set up to copy files while the container was stopped. */
  async closeAbandonedFiles(): Promise<void> {
    const files = new TaskFiles(this.#parts.directories.path(this.id))
    const isLeftOpen = !files.wasStarted() && (await files.readProcess()) !== undefined
    if (isLeftOpen) await closeFiles(this.#parts.runner, files.directory)
  }

  /** @returns false when it runs already. @throws RUNTIME_FAILED … why it does not */
  async start(): Promise<boolean> {
    this.#assertPresent()
    if (this.#life !== undefined) return false
    this.#begin(undefined)
    await this.#started.promise
    return true
  }

  /** @returns false when it did not run */
  async stop({ signalName, graceMs }: StopOptions = {}): Promise<boolean> {
    if (this.#life === undefined) return false
    this.#state = { ...this.#state, isStopped: true }
    const runner = this.#runner
    if (runner !== undefined) {
      const { task } = runner
      const { ContainerSpec: container } = task.spec
      const ends = {
        ...container,
        ...(signalName === undefined ? {} : { StopSignal: signalName }),
        ...(graceMs === undefined ? {} : { StopGracePeriod: graceMs * NANOSECONDS_PER_MS }),
      }
      const spec = { ...task.spec, ContainerSpec: ends }
      runner.update({ ...task, spec, desiredState: 'shutdown' })
    }
    await this.#life
    return true
  }

  async restart(wish: StopOptions): Promise<void> {
    this.#restarts += 1
    try {
      await this.stop(wish)
      await this.start()
    } finally {
      this.#restarts -= 1
    }
  }

  /** Its files by a plan of `stopped-rootfs.ts`; undefined while it runs. */
  async openRoot(plan: TaskPlan): Promise<OpenRoot | undefined> {
    if (this.#life !== undefined || this.#isRemoving) return undefined
    const { runner } = this.#parts
    const done = Promise.withResolvers<void>()
    const opening = this.#visits.run(() => openFiles(runner, plan))
    const closing = this.#visits.run(async () => {
      await done.promise
      await closeFiles(runner, plan.directory)
    })
    const close = (): Promise<void> => {
      done.resolve()
      return closing
    }
    try {
      return { path: await opening, [Symbol.asyncDispose]: close }
    } catch (error) {
      await close()
      throw error
    }
  }

  /** Ends it, and deletes all that it had but for volumes. */
  async remove(): Promise<void> {
    this.#isRemoving = true
    this.#parts.onChange(this.id)
    await this.stop({ signalName: 'SIGKILL', graceMs: 0 })
    await this.discard()
  }

  /** Deletes its directory; nothing runs in it. */
  async discard(): Promise<void> {
    this.#isRemoving = true
    const { directories, executor } = this.#parts
    await this.#visits.settled()
    await this.#changes.run(async () => {
      await directories.forget(this.id)
      await this.#parts.overlays?.release(this.id)
      await executor.remove(directories.path(this.id))
    })
  }

  /**
   * Stores the changes that `change` derives from the current definition. No other change happens
   * and no run is planned until they are on disk.
   * @throws FAILED_PRECONDITION the container is being removed
   */
  redefine(change: (definition: ContainerDefinition) => Promise<Redefinition>): Promise<void> {
    return this.#changes.run(async () => {
      this.#assertPresent()
      const definition = { ...this.#definition, ...(await change(this.#definition)) }
      await this.#parts.directories.define(definition)
      this.#definition = definition
      this.#parts.onChange(this.id)
    })
  }

  /** Its signal or its end was a user's wish. */
  leaveStopped(): void {
    this.#state = { ...this.#state, isStopped: true }
  }

  /** Resolves when nothing of it goes on in this process. */
  async settled(): Promise<void> {
    await this.#life
  }

  #assertPresent(): void {
    if (!this.#isRemoving) return
    throw new SwarmError('FAILED_PRECONDITION', `container ${this.id}: is being removed`)
  }

  #status(): ContainerStatus {
    if (this.#isRemoving) return 'removing'
    const { status } = this.task
    if (this.#life !== undefined) {
      const isOver = isTerminal(status.state)
      if (status.container !== undefined && !isOver) return 'running'
      if (this.#state.delayMs > 0) return 'restarting'
      // It still has what others may want, as its networks.
      if (isOver) return 'running'
    }
    return this.#state.startedAt === undefined ? 'created' : 'exited'
  }

  /** `found`: a run that an earlier daemon began. */
  #begin(found: TaskRecord | undefined): void {
    this.#started = newStart()
    if (found === undefined) {
      this.#state = { ...this.#state, ...NEVER_RUN, bootId: bootId() }
    }
    this.#parts.overlays?.hold(this.id)
    const life = this.#live(found)
    this.#life = this.#own(life)
  }

  /** Ends with what follows from it: the next start does not come before. */
  async #own(life: Promise<void>): Promise<void> {
    const { signal, log } = this.#parts
    try {
      await life
    } catch (error) {
      if (!signal.aborted)
        log.error({ err: error, container: this.id }, 'a container is not handled')
    } finally {
      const reason = new SwarmError('ABORTED', `container ${this.id}: was stopped meanwhile`)
      this.#started.reject(reason)
      this.#runner = undefined
      this.#life = undefined
    }
    if (!signal.aborted) this.#parts.onChange(this.id)
  }

  async #live(found: TaskRecord | undefined): Promise<void> {
    let record = found ?? (await this.#newRun())
    for (;;) {
      const runner = new TaskRunner(record, this.#runnerParts())
      this.#runner = runner
      if (this.#state.isStopped) runner.update({ ...runner.task, desiredState: 'shutdown' })
      await runner.runOnce()
      await this.#detach()
      const delayMs = await this.#noteEnd(runner, record === found ? found : undefined)
      if (delayMs === undefined) break
      const restartCount = this.#state.restartCount + 1
      this.#state = { ...this.#state, delayMs, restartCount }
      record = { ...(await this.#newRun()), delayNs: delayMs * NANOSECONDS_PER_MS }
      this.#parts.onChange(this.id)
    }
    const startsAgain = this.#restarts > 0 && this.#state.isStopped
    if (!startsAgain) await this.#parts.overlays?.release(this.id)
    const isOver = this.#definition.wish.isBrief && this.#restarts === 0 && !this.#isRemoving
    if (isOver) await this.#parts.onOver(this.id)
  }

  /** A container that cannot be taken off its networks has ended all the same. */
  async #detach(): Promise<void> {
    const { networks, log } = this.#parts
    try {
      if (this.#definition.wish.network.type === 'networks') await networks?.detach(this.id)
    } catch (error) {
      log.error({ err: error, container: this.id }, 'a container is still on its networks')
    }
  }

  /** The record of another run; nothing of the last one is found any more. */
  async #newRun(): Promise<TaskRecord> {
    const { directories, clock } = this.#parts
    await this.#visits.settled()
    await this.closeAbandonedFiles()
    await new TaskFiles(directories.path(this.id)).clearRun()
    const status = observe(clock, 'accepted')
    const task = { ...containerTask(this.#definition), status }
    return { task, origin: 'store', seenIndex: 0, status, isDelayedFirst: true }
  }

  #runnerParts(): RunnerComponents {
    const { directories, runner } = this.#parts
    return {
      ...runner,
      directories: {
        path: () => directories.path(this.id),
        write: (record) => this.#save(record),
        delete: () => Promise.resolve(),
      },
      plan: (record, signal) =>
        this.#changes.run(() => this.#parts.plan(this.#definition, record, signal)),
      onUnwanted: () => {},
      onStatus: ({ status }) => this.#onStatus(status),
      onEnded: () => Promise.resolve(undefined),
    }
  }

  #onStatus({ container, health, state }: TaskStatus): void {
    this.#parts.onChange(this.id)
    if (container === undefined || isTerminal(state)) return
    this.#started.resolve()
    const before = this.#told
    this.#told = { pid: container.pid, health }
    if (before.pid !== container.pid) this.tell('start')
    else if (health !== before.health) this.tell(`health_status: ${health}`)
  }

  tell(action: string, more: ContainerEvent['attributes'] = {}): void {
    const { id, name, wish } = this.#definition
    const { Image: image, Labels: labels } = wish.spec.ContainerSpec
    this.#parts.onEvent({ id, action, attributes: { ...labels, ...more, image, name } })
  }

  async #save(record: TaskRecord): Promise<void> {
    const { state, timestamp } = record.status
    const startedAt = state === 'starting' ? { startedAt: timestamp } : {}
    this.#state = { ...this.#state, ...startedAt, run: record }
    // `#noteEnd` saves the end of a run, unless a restart follows.
    if (!isTerminal(state)) await this.#parts.directories.writeState(this.id, this.#state)
  }

  /**
   * Records the end of a run, and returns the delay before the next one, if any. When a restart is
   * due, the run stays unfinished on disk, so that a new daemon would also restart the container.
   * `found` is the run's record if an earlier daemon began it.
   */
  async #noteEnd(runner: TaskRunner, found: TaskRecord | undefined): Promise<number | undefined> {
    const { clock, directories } = this.#parts
    const { status } = runner
    const files = new TaskFiles(directories.path(this.id))
    const hasRun =
      status.container !== undefined ||
      (found !== undefined && (files.wasStarted() || wasCutOff(found, status)))
    const exit = await files.readExit()
    const { state, err = 'it did not start' } = status
    const fault = startFault(err)
    this.#state = {
      ...this.#state,
      finishedAt: wallTimeText(clock.wallMs()),
      isOutOfMemory: exit?.outOfMemory ?? false,
      exitCode: hasRun ? (exit?.exitCode ?? EXIT_CODE_LOST) : fault.exitCode,
    }
    const delayMs = this.#delayToRestart(runner, hasRun)
    if (delayMs === undefined) await directories.writeState(this.id, this.#state)
    // A task that was rejected has asked for what cannot be.
    const code = state === 'rejected' ? 'INVALID_ARGUMENT' : 'RUNTIME_FAILED'
    if (hasRun) this.tell('die', { exitCode: String(this.#state.exitCode) })
    else this.#started.reject(new SwarmError(code, fault.message))
    return delayMs
  }

  #delayToRestart(runner: TaskRunner, hasRun: boolean): number | undefined {
    const { isStopped, restartCount, delayMs, exitCode } = this.#state
    // What a user starts and cannot run is the user's to mend.
    if (isStopped || this.#isRemoving || (!hasRun && restartCount === 0)) return undefined
    const run = { exitCode, ranMs: runner.ranMs(), restartCount, delayMs }
    return delayToRestart(this.#definition.wish.restart, run)
  }
}

/** Whether a run was started and ended with its node. A power cut can lose the `started` file. */
function wasCutOff(found: TaskRecord, end: TaskStatus): boolean {
  return compareTaskStates(found.status.state, 'starting') >= 0 && end.state === 'shutdown'
}

/** Nobody need wait for it. */
function newStart(): PromiseWithResolvers<void> {
  const start = Promise.withResolvers<void>()
  start.promise.catch(() => {})
  return start
}
