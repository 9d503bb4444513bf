/**
 * One standalone container (`docker run`). Each run is a task without a service, which
 * `task-runner.ts` drives through its states. This class handles what happens between runs.
 *
 * ```
 *  created ──start──► running ───exit────► exited ──start──► running …
 *                        ▲                    │
 *                        └──── restarting ◄───┘  per its restart policy
 * ```
 * `start`, `stop` and `remove` change the desired state immediately, and a single loop reconciles
 * the container with it.
 */
import { wallTimeText } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { isStopRequest } from '../../formats/signals.ts'
import type { AttachableNetworks, LocalNetworks } from '../../network/local/local-network.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type {
  ContainerStatus,
  StandaloneContainerState,
  StopOptions,
} from '../../runtime/standalone-container.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { Task, TaskStatus } from '../../store/tables/tasks.ts'
import { observe } from '../../agent/observations.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { TaskPlan } from '../../runtime/executor.ts'
import { bootId } from '../../host/process-identity.ts'
import { toGracePeriod } from '../../runtime/shared/stop-process.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import { clearRun, readRun } from '../../runtime/task-runs.ts'
import { TaskRunner } from '../../agent/task-runner.ts'
import type { RunnerComponents } from '../../agent/runner-components.ts'
import { stopOptions } from '../../agent/task-watch.ts'
import type {
  ContainerDefinition,
  ContainerDirectories,
  ContainerState,
} from './container-record.ts'
import { containerTask } from './container-plan.ts'
import { remainingDelayMs, restartDelayMs, wasInterrupted } from './restart-rule.ts'
import { closeFiles } from './stopped-rootfs.ts'
import { describeStartFailure } from './start-error.ts'
import { describeNetworks } from './event-networks.ts'
import { volumeNames } from './container-volumes.ts'
import { ContainerEvents, EXIT_CODE_LOST, type EventComponents } from '../container-events.ts'
import { NS_PER_MS } from '../../base/numbers.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { keepTrying } from '../../agent/keep-trying.ts'
import { StateSaver } from './state-saver.ts'
import { FileAccess, type FilesState } from './file-access.ts'

const INITIAL_STATE: Omit<ContainerState, 'bootId'> = {
  restartCount: 0,
  delayMs: 0,
  isStopped: false,
  isOutOfMemory: false,
  exitCode: 0,
}

/** The dependencies that the node provides to each container. */
export interface ContainerComponents extends ClockAndLog, EventComponents {
  readonly runtimes: Runtimes
  readonly directories: ContainerDirectories
  readonly networks: LocalNetworks | undefined
  readonly overlays: AttachableNetworks | undefined
  /** Aborts when the daemon stops. Containers keep running. */
  readonly signal: AbortSignal
  /** The task runner's dependencies that all containers share. */
  readonly runner: Omit<
    RunnerComponents,
    'directories' | 'plan' | 'onStopRequested' | 'onStatus' | 'onEnded' | 'waitsForDisk'
  >
  plan(definition: ContainerDefinition, record: TaskRecord, signal: AbortSignal): Promise<TaskPlan>
  /** Called whenever the container's state or definition changes. */
  onChange(id: string): void
  /** Called when a container with auto-remove has exited and must be removed. */
  onAutoRemove(id: string): Promise<void>
}

type Redefinition = Partial<Pick<ContainerDefinition, 'name' | 'request' | 'allowedPaths'>>

/** A standalone container and the loop that runs it. */
export class StandaloneContainer {
  readonly events: ContainerEvents
  readonly files: FileAccess
  readonly #components: ContainerComponents
  #definition: ContainerDefinition
  #state: ContainerState
  #runner: TaskRunner | undefined
  /** The run loop. Set while the container is running or waiting to restart. */
  #loop: Promise<void> | undefined
  /** Settles when the loop's first run has started or has failed to start. */
  #started = createStartPromise()
  /** Aborts when a user stops the current loop. */
  #stopping = new AbortController()
  /** Whether a user is waiting for the current run to start, and should be told of a failure. */
  #isStartAwaited = false
  readonly #saver: StateSaver
  #isRemoving = false
  /**
   * Number of `restart` calls in progress. While there are any, auto-remove does not apply when a
   * run ends.
   */
  #restartsInProgress = 0
  /** Serialises changes to the definition, the planning of runs, and removal. */
  readonly #changes = new SerialQueue()

  constructor(
    definition: ContainerDefinition,
    state: ContainerState | undefined,
    components: ContainerComponents,
  ) {
    this.#definition = definition
    this.#state = state ?? { ...INITIAL_STATE, bootId: bootId() }
    this.#components = components
    this.files = new FileAccess(components.runner, () => this.#filesState())
    this.#saver = new StateSaver(components, definition.id, () => this.#state)
    this.events = new ContainerEvents(components, () => {
      return { id: this.id, name: this.#definition.name, task: this.task }
    })
  }

  get id(): string {
    return this.#definition.id
  }

  get definition(): ContainerDefinition {
    return this.#definition
  }

  get isAlive(): boolean {
    return this.#loop !== undefined
  }

  /** Whether the last run was recorded as started but not as finished. */
  get hasUnfinishedRun(): boolean {
    const { run } = this.#state
    return run !== undefined && !isTerminal(run.status.state)
  }

  /** The task of the last run, or a new task if the container has never run. */
  get task(): Task {
    const record = this.#runner?.record ?? this.#state.run
    const task = containerTask(this.#definition)
    return record === undefined ? task : { ...task, status: record.status }
  }

  get snapshot(): StandaloneContainerState {
    const { request, imageId, command, defaults: image } = this.#definition
    const { name: _name, spec: _spec, ...rest } = request
    const { startedAt, finishedAt, restartCount, isOutOfMemory } = this.#state
    const { networks, overlays } = this.#components
    const ids = request.network.type === 'networks' ? request.network.endpoints : []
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
      attachment: this.#loop === undefined ? undefined : networks?.attached(this.id),
    }
  }

  /**
   * Picks up where an earlier daemon left off: resumes an unfinished run, completes an auto-remove
   * (`isBrief`), or applies the restart policy after a reboot.
   */
  resume(): void {
    const { run, isStopped, bootId: boot } = this.#state
    const { restart, isBrief: isAutoRemove } = this.#definition.request
    if (this.hasUnfinishedRun) this.#startLoop(run)
    else if (isAutoRemove && run !== undefined)
      this.#loop = this.#supervise(this.#components.onAutoRemove(this.id))
    else if (boot !== bootId() && isStopped && restart.name === 'always') this.#startLoop(undefined)
  }

  /** Closes the root file system if an earlier daemon left it open after copying files. */
  async closeAbandonedFiles(): Promise<void> {
    const directory = this.#components.directories.path(this.id)
    const { wasCreated, startedMs } = await readRun(directory)
    if (wasCreated && startedMs === undefined) await closeFiles(this.#components.runner, directory)
  }

  /**
   * Starts the container. Returns false if it is already running.
   * @throws RUNTIME_FAILED or INVALID_ARGUMENT, among others, if it cannot start
   */
  async start(): Promise<boolean> {
    this.#assertNotRemoving()
    if (this.#loop !== undefined) return false
    this.#startLoop(undefined)
    this.#isStartAwaited = true
    await this.#started.promise.finally(() => (this.#isStartAwaited = false))
    return true
  }

  /** Stops the container. Returns false if it was not running. */
  async stop({ signalName, graceMs }: StopOptions = {}): Promise<boolean> {
    if (this.#loop === undefined) return false
    this.#state = { ...this.#state, isStopped: true }
    this.events.isStopping = true
    this.#stopping.abort()
    const loop = this.#loop
    const runner = this.#runner
    if (runner?.shouldRun === false && runner.status.container !== undefined) {
      // An earlier stop is waiting for its grace period, which may be longer than this one.
      const { runtimes, directories } = this.#components
      const options = {
        ...stopOptions(runner.record),
        onSignal: runner.observer?.onStopSignal,
        ...withoutUndefined({ signalName, graceMs }),
      }
      if (!isTerminal(runner.status.state)) await runtimes.stop(directories.path(this.id), options)
    } else if (runner !== undefined) {
      const { task } = runner
      const { ContainerSpec: container } = task.spec
      const stopSpec = {
        ...container,
        ...(signalName === undefined ? {} : { StopSignal: signalName }),
        ...(graceMs === undefined ? {} : { StopGracePeriod: toGracePeriod(graceMs) }),
      }
      const spec = { ...task.spec, ContainerSpec: stopSpec }
      runner.update({ ...task, spec, desiredState: 'shutdown' })
    }
    await loop
    return true
  }

  async restart(options: StopOptions): Promise<void> {
    this.#restartsInProgress += 1
    try {
      await this.stop(options)
      await this.start()
      this.events.emit('restart')
    } finally {
      this.#restartsInProgress -= 1
    }
  }

  /** Kills the container and deletes everything except its volumes. */
  async remove(): Promise<void> {
    this.#isRemoving = true
    this.#components.onChange(this.id)
    await this.stop({ signalName: 'SIGKILL', graceMs: 0 })
    await this.discard()
  }

  /** Deletes the container's directory. The container must not be running. */
  async discard(): Promise<void> {
    this.#isRemoving = true
    const { directories, runtimes } = this.#components
    await this.files.settled()
    await this.#saver.close()
    await this.#changes.run(async () => {
      await directories.removeDefinition(this.id)
      await this.#components.overlays?.release(this.id)
      await runtimes.remove(directories.path(this.id))
    })
  }

  /**
   * Stores the changes that `change` derives from the current definition. No other change happens
   * and no run is planned until they are on disk.
   * @throws FAILED_PRECONDITION if the container is being removed
   */
  redefine(change: (definition: ContainerDefinition) => Promise<Redefinition>): Promise<void> {
    return this.#changes.run(async () => {
      this.#assertNotRemoving()
      const definition = { ...this.#definition, ...(await change(this.#definition)) }
      await this.#components.directories.writeDefinition(definition)
      this.#definition = definition
      this.#components.onChange(this.id)
    })
  }

  /**
   * Records that a user is about to send a signal. After a signal that asks the container to stop,
   * its restart policy no longer applies.
   */
  onSignal(signalName: string): void {
    const record = this.#runner?.record
    const stopSignal = record?.task.spec.ContainerSpec.StopSignal ?? record?.imageStopSignal
    if (isStopRequest(signalName, stopSignal)) this.#state = { ...this.#state, isStopped: true }
  }

  /** Resolves when a stopping daemon has no more work in progress for the container. */
  async settled(): Promise<void> {
    await this.#loop
    await this.#saver.close()
  }

  #assertNotRemoving(): void {
    if (!this.#isRemoving) return
    throw new SwarmError('FAILED_PRECONDITION', `container ${this.id} is being removed`)
  }

  /** @throws FAILED_PRECONDITION if the container is being removed */
  #filesState(): FilesState {
    this.#assertNotRemoving()
    if (this.#loop === undefined) return 'unmounted'
    const status = this.#runner?.status
    if (status === undefined || isTerminal(status.state)) return 'changing'
    if (status.container !== undefined) return 'mounted'
    // A run stays in the state `accepted` during its restart delay.
    return status.state === 'accepted' && this.#state.delayMs > 0 ? 'unmounted' : 'changing'
  }

  #status(): ContainerStatus {
    if (this.#isRemoving) return 'removing'
    const { status } = this.task
    if (this.#loop !== undefined) {
      const hasExited = isTerminal(status.state)
      if (status.container !== undefined && !hasExited) return 'running'
      // The process has exited, but the container counts as running until it has released resources
      // that others may need, such as its networks.
      if (hasExited && this.#runner !== undefined) return 'running'
      if (this.#state.delayMs > 0) return 'restarting'
    }
    return this.#state.startedAt === undefined ? 'created' : 'exited'
  }

  /** Starts the run loop. `resumedRun` is a run that an earlier daemon started, if any. */
  #startLoop(resumedRun: TaskRecord | undefined): void {
    this.#started = createStartPromise()
    this.#stopping = new AbortController()
    if (resumedRun === undefined) {
      this.#state = { ...this.#state, ...INITIAL_STATE, bootId: bootId() }
    }
    this.events.isStopping = false
    this.#components.overlays?.hold(this.id)
    const loop = this.#runLoop(resumedRun)
    this.#loop = this.#supervise(loop)
  }

  /**
   * Awaits the run loop and cleans up after it. The container cannot be started again until then.
   */
  async #supervise(loop: Promise<void>): Promise<void> {
    const { signal, log } = this.#components
    try {
      await loop
    } catch (error) {
      if (!signal.aborted)
        log.error({ err: error, container: this.id }, 'container run loop failed')
    } finally {
      const reason = new SwarmError('ABORTED', `container ${this.id}: stopped before it started`)
      this.#started.reject(reason)
      this.#runner = undefined
      this.#loop = undefined
    }
    if (!signal.aborted) this.#components.onChange(this.id)
  }

  async #runLoop(resumedRun: TaskRecord | undefined): Promise<void> {
    let record = resumedRun ?? (await this.#newRun())
    for (;;) {
      const runner = new TaskRunner(record, this.#runnerComponents())
      this.#runner = runner
      if (this.#state.isStopped) runner.update({ ...runner.task, desiredState: 'shutdown' })
      await runner.runOnce()
      await this.#detach()
      const delayMs = await this.#recordExit(runner, record === resumedRun ? resumedRun : undefined)
      const networks = describeNetworks(this.#components, this.#definition)
      this.events.emitDetached(networks, volumeNames(this.#definition))
      if (!this.#isRemoving) this.events.maybeEmitStop()
      if (delayMs === undefined) break
      const restartCount = this.#state.restartCount + 1
      this.#state = { ...this.#state, delayMs, restartCount }
      this.#runner = undefined
      const delayNs = remainingDelayMs(delayMs, runner.ranMs()) * NS_PER_MS
      record = { ...(await this.#keepTrying(() => this.#newRun())), delayNs }
      this.#components.onChange(this.id)
    }
    const startsAgain = this.#restartsInProgress > 0 && this.#state.isStopped
    if (!startsAgain) await this.#components.overlays?.release(this.id)
    const shouldRemove =
      this.#definition.request.isBrief && this.#restartsInProgress === 0 && !this.#isRemoving
    if (shouldRemove) await this.#components.onAutoRemove(this.id)
  }

  #keepTrying<T>(step: () => Promise<T>): Promise<T> {
    return keepTrying(
      this.#components.runner,
      { task: this.id, giveUp: this.#stopping.signal },
      step,
    )
  }

  /**
   * Detaches the container from its networks. Failures are only logged, because the container has
   * exited regardless.
   */
  async #detach(): Promise<void> {
    const { networks, log } = this.#components
    try {
      if (this.#definition.request.network.type === 'networks') await networks?.detach(this.id)
    } catch (error) {
      log.error({ err: error, container: this.id }, 'cannot detach a container from its networks')
    }
  }

  /** Clears the files of the last run and returns the record of a new one. */
  async #newRun(): Promise<TaskRecord> {
    const { directories, clock } = this.#components
    await this.files.settled()
    await this.closeAbandonedFiles()
    await clearRun(directories.path(this.id))
    const status = observe(clock, 'accepted')
    const task = { ...containerTask(this.#definition), status }
    return { task, origin: 'store', seenIndex: 0, status, isDelayedFirst: true }
  }

  #runnerComponents(): RunnerComponents {
    const { directories, runner } = this.#components
    return {
      ...runner,
      directories: {
        path: () => directories.path(this.id),
        write: (record) => this.#save(record),
        delete: () => Promise.resolve(),
      },
      plan: async (record, { signal }) => {
        await this.files.settled()
        return this.#changes.run(() => this.#components.plan(this.#definition, record, signal))
      },
      untilFilesClosed: () => this.files.settled(),
      observe: () => this.events.whileRunning,
      waitsForDisk: () => !this.#isStartAwaited,
      onStopRequested: () => {},
      onStatus: ({ status }) => this.#onStatus(status),
      onEnded: () => Promise.resolve(undefined),
    }
  }

  #onStatus({ container, state }: TaskStatus): void {
    this.#components.onChange(this.id)
    if (container === undefined || isTerminal(state)) return
    this.#started.resolve()
  }

  async #save(record: TaskRecord): Promise<void> {
    const { state, timestamp } = record.status
    const startedAt = state === 'starting' ? { startedAt: timestamp } : {}
    this.#state = { ...this.#state, ...startedAt, run: record }
    // `#recordExit` saves the end of a run, unless a restart follows.
    if (!isTerminal(state)) await this.#saver.save()
  }

  /**
   * Records the end of a run, and returns the delay before the next one, if any. When a restart is
   * due, the run stays unfinished on disk, so that a new daemon would also restart the container.
   * `resumedRun` is the run's record if an earlier daemon started it.
   */
  async #recordExit(
    runner: TaskRunner,
    resumedRun: TaskRecord | undefined,
  ): Promise<number | undefined> {
    const { clock, directories } = this.#components
    const { status } = runner
    const { startedMs, exit } = await this.#keepTrying(() => readRun(directories.path(this.id)))
    const hasRun =
      status.container !== undefined ||
      (resumedRun !== undefined && (startedMs !== undefined || wasInterrupted(resumedRun, status)))
    const { state, err = 'it did not start' } = status
    const failure = describeStartFailure(err)
    // A container that is stopped while it waits to restart keeps the exit code of its last run.
    const exitCodeWithoutRun = state === 'shutdown' ? this.#state.exitCode : failure.exitCode
    this.#state = {
      ...this.#state,
      finishedAt: wallTimeText(clock.wallMs()),
      isOutOfMemory: exit?.outOfMemory ?? false,
      exitCode: hasRun ? (exit?.exitCode ?? EXIT_CODE_LOST) : exitCodeWithoutRun,
    }
    const delayMs = this.#restartDelayMs(runner, hasRun)
    if (delayMs === undefined) await this.#saver.saveEventually()
    const code = state === 'rejected' || failure.isInvalid ? 'INVALID_ARGUMENT' : 'RUNTIME_FAILED'
    const { exitCode, isOutOfMemory: outOfMemory } = this.#state
    if (hasRun) this.events.emitExit({ exitCode, outOfMemory }, runner.ranMs())
    else this.#started.reject(new SwarmError(code, failure.message))
    return delayMs
  }

  #restartDelayMs(runner: TaskRunner, hasRun: boolean): number | undefined {
    const { isStopped, restartCount, delayMs, exitCode } = this.#state
    // A failed manual start is not retried, because the user has to fix the cause first.
    if (isStopped || this.#isRemoving || (!hasRun && restartCount === 0)) return undefined
    const run = { exitCode, ranMs: runner.ranMs(), restartCount, delayMs }
    return restartDelayMs(this.#definition.request.restart, run)
  }
}

/** Creates the promise that tracks a start. It may reject while nothing is waiting for it. */
function createStartPromise(): PromiseWithResolvers<void> {
  const start = Promise.withResolvers<void>()
  start.promise.catch(() => {})
  return start
}
