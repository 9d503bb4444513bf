/**
 * Drives one task through its lifecycle on this node, from ACCEPTED until it is removed.
 *
 * ```
 *              image, prepare          desired RUNNING, delay over
 *   ACCEPTED ──► PREPARING ──► READY ──► STARTING ──► RUNNING ──► COMPLETE | FAILED
 *       │            │           │           │           │
 *       │            └► REJECTED | FAILED    └► FAILED   │
 *       └────────────┴───────────┴───── desired beyond RUNNING ──► SHUTDOWN
 * ```
 *
 * A task with a health check becomes RUNNING once a check has passed, and a task that serves ports
 * once it listens on them (`runtime/health/readiness.ts`). Rolling updates and load balancers can
 * therefore rely on RUNNING. Observed states only advance.
 *
 * A task that has a partition contract stays READY until it has a lease, and ends in SHUTDOWN if
 * the lease runs out (`partition/contract-guard.ts`).
 *
 * A task with named volumes stays READY while another task of its slot uses them, and normally does
 * not touch them until it is about to start (`volume-locks.ts`).
 *
 * A task stays PREPARING until its devices are plugged in, and ends in SHUTDOWN if one of them
 * changes (`devices/device-guard.ts`).
 *
 * A single loop performs all transitions; `update` and `remove` only change the desired state and
 * wake the loop. The loop starts from what is on disk and in the kernel, so it works the same way
 * after a crash: a running container is adopted untouched. Source: swarmkit
 * `agent/exec/controller.go`, `design/task_model.md`.
 */
import { delay } from '../base/clock.ts'
import { rejectOnAbort } from '../base/deadline.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { errorText, isSwarmError } from '../base/errors.ts'
import { compareTaskStates, isTerminal } from '../store/tables/tasks.ts'
import type { Task, TaskState, TaskStatus } from '../store/tables/tasks.ts'
import { classifyExit, classifyUnwatchedExit } from '../runtime/task-runs.ts'
import type { LogRotation } from '../runtime/output/log-rotation.ts'
import type { DeviceGuard, GuardedTask } from './devices/device-guard.ts'
import { observe, observeExit } from './observations.ts'
import type { ContractGuard } from './partition/contract-guard.ts'
import type { TaskExit, TaskPlan } from '../runtime/executor.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import { planRetryDelayMs, prepareWithRetry } from './plan-retries.ts'
import { watchTask, type TaskProcess } from './task-watch.ts'
import type { RunObserver } from './run-observer.ts'
import type { RestartState, RunnerComponents } from './runner-components.ts'

const NANOSECONDS_PER_MS = 1e6

/** Runs one task. */
export class TaskRunner {
  readonly #components: RunnerComponents
  readonly observer: RunObserver | undefined
  #record: TaskRecord
  /** Aborts when the task should no longer be running. */
  readonly #stopping = new AbortController()
  #released = Promise.withResolvers<void>()
  #removed = false
  #startedMs: number | undefined
  /** How the current run's process ended, if it has. */
  #exit: TaskExit | undefined
  /** Whether the task failed before it could be started. */
  #failedBeforeStart = false
  /** Whether the status is still the one that was read from disk. */
  #isStatusFromDisk = true
  #isEnding = false
  /** Enforces the task's partition contract, if it has one, during the current run. */
  #guard: ContractGuard | undefined
  /** Watches the task's devices, if it has any, during the current run. */
  #devices: DeviceGuard | undefined
  #wake: (() => void) | undefined
  readonly #onWaiting = (err: string): Promise<void> => this.#transition(this.status.state, { err })

  constructor(record: TaskRecord, components: RunnerComponents) {
    this.#record = record
    this.#components = components
    this.observer = components.observe?.(() => ({ ...this.task, status: this.status }))
    if (shouldStop(record.task)) this.#stopping.abort()
    if (this.#wasStarted() && !isTerminal(this.status.state))
      components.volumeLocks?.onStarted(record.task)
  }

  get id(): string {
    return this.#record.task.id
  }

  get task(): Task {
    return this.#record.task
  }

  get status(): TaskStatus {
    return this.#record.status
  }

  /**
   * The status that balancers and DNS use. RUNNING is saved to disk only for tasks with a readiness
   * condition. After an agent restart, any other task that was saved as STARTING is therefore
   * presumed to be running until the agent has inspected it.
   */
  get presumedStatus(): TaskStatus {
    const { status, readiness } = this.#record
    const isPresumed =
      this.#isStatusFromDisk && status.state === 'starting' && readiness === undefined
    return isPresumed ? { ...status, state: 'running' } : status
  }

  get record(): TaskRecord {
    return this.#record
  }

  /** Whether the task has exited, but the restart policy has not been applied yet. */
  get isEnding(): boolean {
    return this.#isEnding
  }

  /** Whether the task should keep running. Becomes false as soon as it is asked to stop. */
  get shouldRun(): boolean {
    return !this.#stopping.signal.aborted
  }

  /**
   * Resolves when the task has ended and its address is free.
   * @throws the signal's reason
   */
  async untilReleased(signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    await rejectOnAbort(signal, this.#released.promise)
  }

  /**
   * How long the process has run: 0 if it never started, undefined if its start was not observed.
   */
  ranMs(): number | undefined {
    if (this.#failedBeforeStart) return 0
    if (this.#startedMs !== undefined) return this.#components.clock.monotonicMs() - this.#startedMs
    return this.#wasStarted() ? undefined : 0
  }

  /** Applies a new version of the task from the store. */
  update(task: Task): void {
    const { predecessorStatus: _reported, ...kept } = this.#record
    this.#record = { ...kept, task, origin: 'store', seenIndex: this.#components.store.index }
    if (shouldStop(task) || isTerminal(task.status.state)) this.#stop()
    this.#wake?.()
  }

  /** Stops the task and deletes its directory, because it has been removed from the store. */
  remove(): void {
    this.#removed = true
    // Other nodes' balancers must reach the current store index before the task is stopped.
    this.#record = { ...this.#record, seenIndex: this.#components.store.index }
    this.#stop()
    this.#wake?.()
  }

  #stop(): void {
    if (!this.shouldRun) return
    this.#stopping.abort()
    this.#components.onStopRequested()
  }

  /** Runs the task's loop. Resolves when its directory has been deleted or the agent stops. */
  async run(): Promise<void> {
    const { signal, runtimes, directories, log } = this.#components
    try {
      for (
        let next = await this.#runAttempt();
        next !== undefined;
        next = await this.#runAttempt()
      ) {
        await this.#restart(next)
      }
      await this.#until(() => this.#removed)
      await runtimes.remove(directories.path(this.id))
      await directories.delete(this.id)
      this.observer?.onRemove?.()
    } catch (error) {
      if (signal.aborted) return
      log.error({ err: error, task: this.id }, 'a task runner failed')
      throw error
    }
  }

  /**
   * Runs the task until it ends, but leaves its directory to the caller.
   * @throws if the agent stops
   */
  async runOnce(): Promise<void> {
    await this.#runAttempt()
  }

  async #runAttempt(): Promise<RestartState | undefined> {
    if (isTerminal(this.status.state)) return this.#releaseAndReport()
    let last: TaskStatus | undefined
    this.#guard = this.#createGuard()
    try {
      if (this.task.spec.RunOptions?.devices !== undefined) await this.#guardDevices()
      last = await this.#runToExit()
    } catch (error) {
      this.#components.signal.throwIfAborted()
      last = await this.#failureStatus(error)
    } finally {
      this.#guard?.close({ hasEnded: last !== undefined })
    }
    const err = this.shouldRun ? await this.#devices?.explain(last) : undefined
    if (err === undefined) return this.#finish(last)
    const details = withoutUndefined({ container: last.container, err })
    return this.#finish(this.#buildStatus('shutdown', details))
  }

  async #guardDevices(): Promise<void> {
    const { DeviceGuard } = await import('./devices/device-guard.ts')
    this.#devices = new DeviceGuard(this.#components, this.#guardedTask())
  }

  #createGuard(): ContractGuard | undefined {
    const { partition: contract } = this.task
    return contract && this.#components.contracts?.guard({ ...this.#guardedTask(), contract })
  }

  #guardedTask(): GuardedTask {
    const directory = this.#components.directories.path(this.id)
    return { directory, record: () => this.#record, onStopSignal: this.observer?.onStopSignal }
  }

  async #restart(next: RestartState): Promise<void> {
    await this.#components.runtimes.remove(this.#components.directories.path(this.id))
    this.observer?.onRemove?.()
    const { status, delayNs = 0, isDelayedFirst = false } = next
    const task = { ...this.task, ...withoutUndefined({ restarts: next.task.restarts }) }
    const { devices: _devices, ...kept } = this.#record
    this.#record = { ...kept, task, status, delayNs, isDelayedFirst }
    this.#startedMs = undefined
    this.#exit = undefined
    this.#failedBeforeStart = false
    this.#released = Promise.withResolvers()
  }

  /** Advances through the states and returns the final status. */
  async #runToExit(): Promise<TaskStatus> {
    const { runtimes, directories, signal } = this.#components
    const directory = directories.path(this.id)
    const presence = await runtimes.inspect(directory)
    await this.#guard?.adopt(presence.state)
    signal.throwIfAborted()
    switch (presence.state) {
      case 'exited':
        return this.#exitStatus(await classifyUnwatchedExit(directory, presence.exit, this.task))
      case 'running':
        return this.#createLogRotation().rotateWhile(() => this.#watch(presence))
      case 'created':
        // The process never ran, whatever our record says, so prepare the task again.
        return this.#stopping.signal.aborted ? this.#buildStatus('shutdown') : this.#prepareAndRun()
      case 'absent':
        if (this.#stopping.signal.aborted) return this.#buildStatus('shutdown')
        return this.#wasStarted() ? this.#exitStatus(LOST_EXIT) : this.#prepareAndRun()
      default:
        return presence satisfies never
    }
  }

  async #prepareAndRun(): Promise<TaskStatus> {
    const stopping = this.#stopping.signal
    const combinedSignal = AbortSignal.any([this.#components.signal, stopping])
    const rejection = await this.#guard?.admit()
    if (rejection !== undefined) return this.#buildStatus('rejected', rejection)
    await this.#transition('accepted')
    await this.#components.predecessorReleased(this.task, combinedSignal)
    const { delayNs = 0, isDelayedFirst = false } = this.#record
    const delayMs = delayNs / NANOSECONDS_PER_MS
    // If the predecessor never ran, wait before preparing. Otherwise a task that cannot be prepared
    // would be retried in a tight loop.
    if (isDelayedFirst) await this.#wait(delayMs, combinedSignal)
    await this.#transition('preparing')
    await this.#untilDevicesPlugged(combinedSignal)
    const plan = await this.#planWithRetries(combinedSignal)
    this.#recordPlan(plan)
    const { slots, volumeLocks } = this.#components
    const isEarly = volumeLocks?.mayPrepareEarly(this.task) ?? true
    if (isEarly) await this.#createContainer(plan, combinedSignal)
    await this.#transition('ready')
    await this.#until(() => this.task.desiredState !== 'ready' || stopping.aborted)
    if (!isDelayedFirst) await this.#wait(delayMs, combinedSignal)
    await this.#untilGranted(combinedSignal)
    await volumeLocks?.acquire(this.task, { signal: combinedSignal, onWaiting: this.#onWaiting })
    if (!isEarly) await this.#createContainer(plan, combinedSignal)
    // The lease may have run out during the last two steps.
    await this.#untilGranted(combinedSignal)
    return this.#createLogRotation().rotateWhile(async () =>
      this.#watch(await slots.run(combinedSignal, () => this.#start(plan, combinedSignal)), plan),
    )
  }

  /** This is the only step that touches the task's volumes. */
  async #createContainer(plan: TaskPlan, signal: AbortSignal): Promise<void> {
    const { volumes } = this.#components
    const onWaiting = (err: string, missingVolumes: readonly string[]): Promise<void> => {
      // Without a leader, the log is the only place where an operator can see this.
      this.#components.log.warn({ task: this.id, err }, 'a task is waiting for its data')
      return this.#transition(this.status.state, { err, missingVolumes })
    }
    const opened =
      volumes && (await rejectOnAbort(signal, volumes.prepare(plan, { signal, onWaiting })))
    if (opened !== undefined) await this.#transition(this.status.state, { volumes: opened })
    const planAgain = (): Promise<TaskPlan> => this.#planWithRetries(signal)
    await prepareWithRetry(this.#components, plan, { signal, planAgain })
  }

  async #untilGranted(signal: AbortSignal): Promise<void> {
    await this.#guard?.untilGranted(this.#onWaiting, signal)
    signal.throwIfAborted()
  }

  async #untilDevicesPlugged(signal: AbortSignal): Promise<void> {
    if (this.#devices === undefined) return
    const devices = await this.#devices.untilPlugged(this.#onWaiting, signal)
    this.#record = { ...this.#record, devices }
    if (this.status.err !== undefined) await this.#transition('preparing')
  }

  #createLogRotation(): LogRotation {
    const { log, runtimes, directories } = this.#components
    return runtimes.logs.rotation(directories.path(this.id), this.task, log)
  }

  async #wait(delayMs: number, signal: AbortSignal): Promise<void> {
    if (delayMs > 0) await delay(this.#components.clock, delayMs, signal)
  }

  /** Records what a restarted agent needs in case the image or the store is unavailable. */
  #recordPlan(plan: TaskPlan): void {
    const { networking, readiness, image } = plan
    const { stopSignal: imageStopSignal } = image.config
    const details = { networking, imageStopSignal, readiness, imageDigest: image.digest }
    this.#record = { ...this.#record, ...withoutUndefined(details) }
  }

  async #planWithRetries(signal: AbortSignal): Promise<TaskPlan> {
    const { clock } = this.#components
    for (let attempt = 1; ; attempt += 1) {
      try {
        return await this.#components.plan(this.#record, { signal, onWaiting: this.#onWaiting })
      } catch (error) {
        const delayMs = planRetryDelayMs(this.#record, { error, attempt })
        if (delayMs === undefined) throw error
        await this.#onWaiting(errorText(error))
        await delay(clock, delayMs, signal)
      }
    }
  }

  async #start(plan: TaskPlan, signal: AbortSignal): Promise<TaskProcess> {
    await this.#components.checkHostPorts?.(this.task)
    await this.#devices?.assertUnchanged()
    this.#components.volumeLocks?.onStarted(this.task)
    await this.#transition('starting')
    const start = (): Promise<TaskProcess> => this.#components.runtimes.start(plan)
    const process = await (this.#guard?.start(start, signal) ?? start())
    this.#startedMs = this.#components.clock.monotonicMs()
    return process
  }

  /** `plan` is omitted for a process that an earlier daemon started. */
  async #watch(process: TaskProcess, plan?: TaskPlan): Promise<TaskStatus> {
    const { pid, ports } = process
    // The container's details are recorded here, and reported with the next status change.
    const status = { ...this.status, container: { id: this.id, pid } }
    this.#record = { ...this.#record, status: ports === undefined ? status : { ...status, ports } }
    if (plan !== undefined) this.observer?.onStart(plan.task)
    const directory = this.#components.directories.path(this.id)
    const watched = watchTask(this.#components, {
      observer: this.observer,
      directory,
      process,
      startedMs: this.#startedMs ?? this.#components.clock.monotonicMs(),
      stopping: this.#stopping.signal,
      record: () => this.#record,
      enter: (state, details) => this.#transition(state, details),
      untilReloadRequested: (known, signal) => {
        return this.#until(() => this.task.reload?.specVersion !== known?.specVersion, signal)
      },
    })
    const exit = await (this.#devices?.watchWhile(watched) ?? watched)
    return this.#exitStatus(classifyExit(directory, exit))
  }

  /**
   * Returns the final status for an exit. An exit that we requested, or that the partition contract
   * caused, counts as a shutdown regardless of its exit code.
   */
  #exitStatus(exit: TaskExit): TaskStatus {
    this.#exit = exit
    const ended = this.#withVolumes(observeExit(this.#components.clock, exit, this.status))
    const err = this.#guard?.explain(exit)
    if (!this.#stopping.signal.aborted && err === undefined) return ended
    return this.#buildStatus('shutdown', withoutUndefined({ container: ended.container, err }))
  }

  async #failureStatus(error: unknown): Promise<TaskStatus> {
    this.#failedBeforeStart = !this.#wasStarted()
    const directory = this.#components.directories.path(this.id)
    await this.#components.runtimes.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
    if (this.#stopping.signal.aborted) return this.#buildStatus('shutdown')
    const expiry = this.#guard?.explain(undefined)
    if (expiry !== undefined) return this.#buildStatus('shutdown', { err: expiry })
    const err = errorText(error)
    this.#components.log.warn({ err: error, task: this.id }, 'a task could not be started')
    if (isSwarmError(error, 'RUNTIME_FAILED') || this.status.state === 'starting') {
      const details = { message: 'starting', err: `starting container failed: ${err}` }
      return this.#buildStatus('failed', details)
    }
    return this.#buildStatus('rejected', { err })
  }

  /**
   * Ends the task with the given status, and releases its address before a successor starts. The
   * final status is saved only after the successor has been recorded.
   */
  async #finish(status: TaskStatus): Promise<RestartState | undefined> {
    this.#record = { ...this.#record, status }
    if (this.#exit !== undefined) this.observer?.onExit?.(this.#exit, this.ranMs())
    this.#isEnding = true
    const next = await this.#releaseAndReport()
    this.#isEnding = false
    await this.#save()
    return next
  }

  /**
   * Releases the task's resources and reports its exit. This also runs after an agent restart,
   * because the previous agent may have died before reporting the exit.
   */
  async #releaseAndReport(): Promise<RestartState | undefined> {
    const exitedByItself = !this.#stopping.signal.aborted
    await this.#release()
    // An agent that is stopping starts no tasks, so leave the restart decision to the next agent.
    this.#components.signal.throwIfAborted()
    if (exitedByItself) return this.#components.onEnded(this)
    this.#components.onStatus(this)
    return undefined
  }

  /**
   * Releases the finished task's resources. A failure is only logged, so that it does not affect
   * the other tasks.
   */
  async #release(): Promise<void> {
    await this.#createLogRotation().finish()
    try {
      await this.#components.runtimes.release(this.#components.directories.path(this.id))
      const volumes = await this.#components.volumes?.release(this.id)
      this.observer?.onRelease?.(volumes ?? [])
    } catch (error) {
      this.#components.log.error(
        { err: error, task: this.id },
        'could not clean up a finished task',
      )
    }
    this.#components.volumeLocks?.release(this.id)
    this.#released.resolve()
  }

  async #transition(state: TaskState, details: Partial<TaskStatus> = {}): Promise<void> {
    this.#isStatusFromDisk = false
    const { health = this.status.health } = details
    const isNewHealth = health !== this.status.health && health !== 'starting'
    // Carry over the result of the last config reload.
    const { reload = this.status.reload ?? this.task.status.reload } = details
    const kept = withoutUndefined({ reload, err: reload?.err })
    this.#record = { ...this.#record, status: this.#buildStatus(state, { ...kept, ...details }) }
    if (isNewHealth && health !== undefined) this.observer?.onHealthChange(health)
    // Only these states matter to a restarted agent. Skipping the others reduces flash wear.
    if (state === 'accepted' || state === 'starting') await this.#save()
    this.#components.onStatus(this)
    if (state === 'running' && this.#record.readiness !== undefined) await this.#saveReadiness()
  }

  /**
   * Saves the fact that the task is ready. A failure is only logged, because a full disk must not
   * stop a running task. A restarted agent then checks readiness again.
   */
  async #saveReadiness(): Promise<void> {
    try {
      await this.#save()
    } catch (error) {
      this.#components.log.warn(
        { err: error, task: this.id },
        'a task’s readiness could not be saved',
      )
    }
  }

  #buildStatus(state: TaskState, details: Partial<TaskStatus> = {}): TaskStatus {
    return this.#withVolumes(observe(this.#components.clock, state, details))
  }

  /**
   * Adds the versions on which the task was started. After a power cut, only the store has them.
   */
  #withVolumes(status: TaskStatus): TaskStatus {
    const volumes = status.volumes ?? this.status.volumes ?? this.task.status.volumes
    return volumes === undefined ? status : { ...status, volumes }
  }

  /** Whether the process may have run, according to this node's record or the reported status. */
  #wasStarted(): boolean {
    const { status, task } = this.#record
    return (
      compareTaskStates(status.state, 'starting') >= 0 ||
      compareTaskStates(task.status.state, 'starting') >= 0
    )
  }

  async #save(): Promise<void> {
    if (this.#removed) return
    await this.#components.directories.write(this.#record)
  }

  #until(condition: () => boolean, signal = this.#components.signal): Promise<void> {
    return new Promise((resolve, reject) => {
      const check = (): void => {
        if (!signal.aborted && !condition()) return
        signal.removeEventListener('abort', check)
        this.#wake = undefined
        if (signal.aborted) reject(signal.reason as Error)
        else resolve()
      }
      signal.addEventListener('abort', check)
      this.#wake = check
      check()
    })
  }
}

/** The exit status of a task that was started but has left no trace on this node. */
const LOST_EXIT: TaskExit = { exitCode: undefined, outOfMemory: false, isNodeShutdown: true }

function shouldStop(task: Task): boolean {
  return compareTaskStates(task.desiredState, 'running') > 0
}
