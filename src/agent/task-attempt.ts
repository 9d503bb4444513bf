/**
 * One run of a task, from ACCEPTED to its final status.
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
 * A standby or a held task stays READY, and a running task ends in SHUTDOWN if it becomes one
 * (`gate-guard.ts`).
 *
 * A task stays PREPARING until its devices are plugged in, and ends in SHUTDOWN if one of them
 * changes (`devices/device-guard.ts`).
 *
 * A task that uses another one's network stack stays READY until that one runs, and ends in
 * SHUTDOWN when it stops (`network-owner.ts`).
 *
 * An attempt starts from what is on disk and in the kernel, so it works the same way after a crash:
 * a running container is adopted untouched. Source: swarmkit `agent/exec/controller.go`,
 * `design/task_model.md`.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { delay } from '../base/clock.ts'
import { rejectOnAbort } from '../base/deadline.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { errorText, isDiskError, isSwarmError } from '../base/errors.ts'
import { isOnHostNetwork, type Task, type TaskStatus } from '../store/tables/tasks.ts'
import { afterBackoffMessage, backoffMessage } from '../store/specs/restart-backoff.ts'
import { classifyExit, classifyUnwatchedExit } from '../runtime/task-runs.ts'
import { MIRROR_FILE } from '../runtime/oci/devices.ts'
import type { LogRotation } from '../runtime/output/log-rotation.ts'
import type { DeviceGuard, GuardedTask } from './devices/device-guard.ts'
import { observeExit } from './observations.ts'
import type { ContractGuard } from './partition/contract-guard.ts'
import type { TaskExit, TaskPlan } from '../runtime/executor.ts'
import { PlanRetries, prepareWithRetry } from './plan-retries.ts'
import { watchTask, type TaskProcess } from './task-watch.ts'
import type { RunnerComponents } from './runner-components.ts'
import type { TaskProgress } from './task-progress.ts'
import { NS_PER_MS } from '../base/numbers.ts'
import { waitingForDisk } from './disk-wait.ts'
import { GateGuard } from './gate-guard.ts'
import { NetworkOwner } from './network-owner.ts'
import { untilAddressesFree } from './address-wait.ts'

/** The exit status of a task that was started but has left no trace on this node. */
const LOST_EXIT: TaskExit = { exitCode: undefined, outOfMemory: false, isNodeShutdown: true }

/** How an attempt learns of changes to its task's desired state. */
interface DesiredState {
  /** Aborts when the task should no longer be running. */
  readonly stopping: AbortSignal
  /** Resolves once `condition` holds. It is checked whenever the task changes in the store. */
  readonly until: (condition: () => boolean, signal?: AbortSignal) => Promise<void>
}

export class TaskAttempt {
  readonly gate: GateGuard
  readonly #components: RunnerComponents
  readonly #progress: TaskProgress
  readonly #stopping: AbortSignal
  readonly #until: DesiredState['until']
  #startedMs: number | undefined
  #exit: TaskExit | undefined
  #failedBeforeStart = false
  /** False while the task is being prepared or started. */
  #mayBeRunning = true
  /** Enforces the task's partition contract, if it has one. */
  #guard: ContractGuard | undefined
  /** Watches the task's devices, if it has any. */
  #devices: DeviceGuard | undefined
  readonly #owner: NetworkOwner | undefined
  readonly #onWaiting = (err: string): Promise<void> =>
    this.#progress.transition(this.#progress.status.state, { err })

  constructor(components: RunnerComponents, progress: TaskProgress, desired: DesiredState) {
    this.#components = components
    this.#progress = progress
    this.gate = new GateGuard(components.gate, progress)
    const [{ nodeTasks }, { networkOwner } = {}] = [components, progress.task.spec.RunOptions]
    if (nodeTasks !== undefined && networkOwner !== undefined)
      this.#owner = new NetworkOwner({ ...components, nodeTasks }, progress, networkOwner)
    const signals = [desired.stopping, this.gate.signal, this.#owner?.signal ?? []]
    this.#stopping = AbortSignal.any(signals.flat())
    this.#until = desired.until
  }

  get #task(): Task {
    return this.#progress.task
  }

  get #directory(): string {
    return this.#components.directories.path(this.#task.id)
  }

  /** How the process ended, if it has. */
  get exit(): TaskExit | undefined {
    return this.#exit
  }

  /**
   * How long the process has run: 0 if it never started, undefined if its start was not observed.
   */
  ranMs(): number | undefined {
    if (this.#failedBeforeStart) return 0
    if (this.#startedMs !== undefined) return this.#components.clock.monotonicMs() - this.#startedMs
    return this.#progress.wasStarted() ? undefined : 0
  }

  /**
   * Returns the task's final status, which the caller must record.
   * @throws if the agent stops, or if the process may still be running; call it again in that case
   */
  async run(): Promise<TaskStatus> {
    let last: TaskStatus | undefined
    using owner = this.#owner
    this.#guard = this.#createGuard()
    try {
      if (this.#task.spec.RunOptions?.devices !== undefined) await this.#guardDevices()
      last = await this.#runToExit()
    } catch (error) {
      this.#components.signal.throwIfAborted()
      // The process may be fine, and the next call adopts it.
      if (isDiskError(error) && this.#mayBeRunning && !this.#stopping.aborted) throw error
      last = await this.#failureStatus(error)
    } finally {
      this.#guard?.close({ hasEnded: last !== undefined })
    }
    const err = this.#stopping.aborted
      ? (this.gate.stopReason ?? owner?.stopReason)
      : await this.#devices?.explain(last)
    if (err === undefined) return this.#withBackoff(last)
    const details = withoutUndefined({ container: last.container, err })
    return this.#progress.buildStatus('shutdown', details)
  }

  /** `status` needs the delay in order to tell how long the task ran. */
  #withBackoff(last: TaskStatus): TaskStatus {
    const { isBackoff = false, delayNs = 0 } = this.#progress.record
    if (!isBackoff || last.state === 'shutdown') return last
    return { ...last, message: afterBackoffMessage(last.message, delayNs / NS_PER_MS) }
  }

  async #guardDevices(): Promise<void> {
    const { DeviceGuard } = await import('./devices/device-guard.ts')
    this.#devices = new DeviceGuard(this.#components, this.#guardedTask())
  }

  #createGuard(): ContractGuard | undefined {
    const { partition: contract } = this.#task
    return contract && this.#components.contracts?.guard({ ...this.#guardedTask(), contract })
  }

  #guardedTask(): GuardedTask {
    return {
      directory: this.#directory,
      record: () => this.#progress.record,
      onStopSignal: this.#progress.observer?.onStopSignal,
    }
  }

  /** Advances through the states and returns the final status. */
  async #runToExit(): Promise<TaskStatus> {
    const { runtimes, signal } = this.#components
    const presence = await runtimes.inspect(this.#directory)
    await this.#guard?.adopt(presence.state)
    if (presence.state === 'running' || presence.state === 'exited') this.gate.adopt()
    signal.throwIfAborted()
    switch (presence.state) {
      case 'exited':
        return this.#exitStatus(
          await classifyUnwatchedExit(this.#directory, presence.exit, this.#task),
        )
      case 'running':
        this.#owner?.watch()
        return this.createLogRotation().rotateWhile(() => this.#watch(presence))
      case 'created':
        // The process never ran, whatever our record says, so prepare the task again.
        return this.#stopping.aborted
          ? this.#progress.buildStatus('shutdown')
          : this.#prepareAndRun()
      case 'absent':
        if (this.#stopping.aborted) return this.#progress.buildStatus('shutdown')
        return this.#progress.wasStarted() ? this.#exitStatus(LOST_EXIT) : this.#prepareAndRun()
      default:
        return presence satisfies never
    }
  }

  async #prepareAndRun(): Promise<TaskStatus> {
    this.#mayBeRunning = false
    const stopping = this.#stopping
    const combinedSignal = AbortSignal.any([this.#components.signal, stopping])
    const rejection = await this.#guard?.admit()
    if (rejection !== undefined) return this.#progress.buildStatus('rejected', rejection)
    const { delayNs = 0, isDelayedFirst = false, isBackoff = false } = this.#progress.record
    const delayMs = delayNs / NS_PER_MS
    const details = isBackoff ? { message: backoffMessage(delayMs) } : {}
    await this.#withDisk(combinedSignal, () => this.#progress.transition('accepted', details))
    await this.#components.predecessorReleased(this.#task, combinedSignal)
    // If the predecessor never ran, wait before preparing. Otherwise a task that cannot be prepared
    // would be retried in a tight loop.
    if (isDelayedFirst) await this.#wait(delayMs, combinedSignal)
    await this.#progress.transition('preparing')
    const plan = await this.#plan(combinedSignal)
    const { volumeLocks } = this.#components
    const isEarly =
      !this.gate.restraint &&
      !this.#sharesNetwork() &&
      volumeLocks?.mayPrepareEarly(this.#task) !== false
    if (isEarly) await this.#createContainer(plan, combinedSignal)
    await this.#progress.transition('ready')
    await this.#until(() => this.#task.desiredState !== 'ready' || stopping.aborted)
    await this.#components.untilSlotFree?.(this.#task, combinedSignal)
    if (!isDelayedFirst) await this.#wait(delayMs, combinedSignal)
    return this.#runWhenAllowed(plan, isEarly, combinedSignal)
  }

  async #runWhenAllowed(
    firstPlan: TaskPlan,
    isEarly: boolean,
    signal: AbortSignal,
  ): Promise<TaskStatus> {
    const hasClosed = this.gate.restraint !== undefined && (await this.#maybeCloseVolumes())
    const hasContainer = isEarly && !hasClosed
    const hasWaited = await this.gate.pass((condition) => this.#until(condition, signal))
    // A device may have been plugged in again during the wait.
    let plan = hasWaited && this.#devices && !hasContainer ? await this.#plan(signal) : firstPlan
    await this.#untilGranted(signal)
    await this.#components.volumeLocks?.acquire(this.#task, { signal, onWaiting: this.#onWaiting })
    await untilAddressesFree(this.#components.nodeTasks, this.#task, {
      signal,
      onWaiting: this.#onWaiting,
    })
    plan = await this.#joined(plan, signal)
    if (!hasContainer) await this.#createContainer(plan, signal)
    // The lease may have run out during the last two steps.
    await this.#untilGranted(signal)
    return this.createLogRotation().rotateWhile(async () =>
      this.#watch(await this.#start(plan, signal), plan),
    )
  }

  /** Whether the task needs another task's network, or an address that its predecessor has. */
  #sharesNetwork(): boolean {
    const { networks = [] } = this.#task
    return this.#owner !== undefined || networks.some(({ address }) => address !== undefined)
  }

  async #joined(plan: TaskPlan, signal: AbortSignal): Promise<TaskPlan> {
    return (await this.#owner?.join(plan, { signal, onWaiting: this.#onWaiting })) ?? plan
  }

  async #plan(signal: AbortSignal): Promise<TaskPlan> {
    await this.#untilDevicesPlugged(signal)
    const plan = await this.#withDisk(signal, () => this.#planWithRetries(signal))
    this.#recordPlan(plan)
    return plan
  }

  /**
   * A task may have opened its volumes before its gate closed, even before a reboot. While they are
   * open, its node cannot receive a copy of them.
   */
  async #maybeCloseVolumes(): Promise<boolean> {
    const { volumes, runtimes } = this.#components
    const closed = (await volumes?.release(this.#task.id)) ?? []
    if (closed.length > 0) await runtimes.release(this.#directory)
    return closed.length > 0
  }

  /** This is the only step that opens the task's volumes. */
  async #createContainer(plan: TaskPlan, signal: AbortSignal): Promise<void> {
    const { volumes, runtimes, disk } = this.#components
    const onWaiting = (err: string, missingVolumes: readonly string[]): Promise<void> => {
      // Without a leader, the log is the only place where an operator can see this.
      this.#components.log.warn({ task: this.#task.id, err }, 'a task is waiting for its data')
      return this.#progress.transition(this.#progress.status.state, { err, missingVolumes })
    }
    const opened =
      volumes &&
      (await this.#withDisk(signal, () =>
        rejectOnAbort(signal, volumes.prepare(plan, { signal, onWaiting })),
      ))
    if (opened !== undefined)
      await this.#progress.transition(this.#progress.status.state, { volumes: opened })
    const planAgain = async (): Promise<TaskPlan> =>
      await this.#joined(await this.#planWithRetries(signal), signal)
    await this.#withDisk(signal, async () => {
      try {
        await prepareWithRetry(this.#components, plan, { signal, planAgain })
      } catch (error) {
        // A task must not wait for the space that its own files have taken.
        if (disk?.isFull() === true) await runtimes.release(this.#directory)
        throw error
      }
    })
  }

  #withDisk<T>(signal: AbortSignal, step: () => Promise<T>): Promise<T> {
    return waitingForDisk(this.#components, this.#progress, signal, step)
  }

  async #untilGranted(signal: AbortSignal): Promise<void> {
    await this.#guard?.untilGranted(this.#onWaiting, signal)
    signal.throwIfAborted()
  }

  async #untilDevicesPlugged(signal: AbortSignal): Promise<void> {
    if (this.#devices === undefined) return
    const devices = await this.#devices.untilPlugged(this.#onWaiting, signal)
    this.#progress.amend({ devices })
    const { state, err } = this.#progress.status
    if (err !== undefined) await this.#progress.transition(state)
  }

  createLogRotation(): LogRotation {
    const { log, runtimes } = this.#components
    return runtimes.logs.rotation(this.#directory, this.#task, log)
  }

  async #wait(delayMs: number, signal: AbortSignal): Promise<void> {
    if (delayMs > 0) await delay(this.#components.clock, delayMs, signal)
  }

  /** Records what a restarted agent needs in case the image or the store is unavailable. */
  #recordPlan(plan: TaskPlan): void {
    const { networking, readiness, image } = plan
    const { stopSignal: imageStopSignal } = image.config
    const details = { networking, imageStopSignal, readiness, imageDigest: image.digest }
    this.#progress.amend(withoutUndefined(details))
  }

  async #planWithRetries(signal: AbortSignal): Promise<TaskPlan> {
    const { clock } = this.#components
    const retries = new PlanRetries(this.#components.isCutOff)
    for (;;) {
      try {
        return await this.#components.plan(this.#progress.record, {
          signal,
          onWaiting: this.#onWaiting,
        })
      } catch (error) {
        const delayMs = await retries.nextDelayMs(this.#progress.record, error, signal)
        if (delayMs === undefined) throw error
        await this.#onWaiting(errorText(error))
        await delay(clock, delayMs, signal)
      }
    }
  }

  /** Returns a start slot. A failure releases it, so that waiting for the disk holds none. */
  async #enterStarting(signal: AbortSignal): Promise<Disposable> {
    using held = new DisposableStack()
    held.use(await this.#components.startSlots.take(signal))
    await this.#components.checkHostPorts?.(this.#task)
    await this.#devices?.assertUnchanged()
    this.#components.volumeLocks?.onStarted(this.#task)
    await this.#progress.transition('starting')
    return held.move()
  }

  async #start(plan: TaskPlan, signal: AbortSignal): Promise<TaskProcess> {
    using held = new DisposableStack()
    held.use(await this.#withDisk(signal, () => this.#enterStarting(signal)))
    const start = (): Promise<TaskProcess> => this.#components.runtimes.start(plan)
    const process = await (this.#guard?.start(start, signal) ?? start())
    this.#startedMs = this.#components.clock.monotonicMs()
    return process
  }

  /** `plan` is omitted for a process that an earlier daemon started. */
  async #watch(process: TaskProcess, plan?: TaskPlan): Promise<TaskStatus> {
    this.#mayBeRunning = true
    const { pid, ports } = process
    // The container's details are recorded here, and reported with the next status change.
    const status = { ...this.#progress.status, container: { id: this.#task.id, pid } }
    this.#progress.amend({ status: ports === undefined ? status : { ...status, ports } })
    if (plan !== undefined) this.#progress.observer?.onStart(plan.task)
    // A standalone container needs a guard only for its device directories.
    if (this.#devices === undefined && existsSync(join(this.#directory, MIRROR_FILE))) {
      await this.#guardDevices()
    }
    const watched = watchTask(this.#components, {
      observer: this.#progress.observer,
      directory: this.#directory,
      process,
      startedMs: this.#startedMs ?? this.#components.clock.monotonicMs(),
      stopping: this.#stopping,
      record: () => this.#progress.record,
      enter: (state, details) => this.#progress.transition(state, details),
      untilReloadRequested: (known, signal) => {
        return this.#until(() => this.#task.reload?.specVersion !== known?.specVersion, signal)
      },
    })
    const exit = await (this.#devices?.watchWhile(watched) ?? watched)
    const ended = this.#exitStatus(classifyExit(this.#directory, exit))
    const conflict = ended.state === 'failed' ? await this.#findPortConflict(plan) : undefined
    return conflict === undefined ? ended : { ...ended, err: `${ended.err}: ${conflict}` }
  }

  async #findPortConflict(plan: TaskPlan | undefined): Promise<string | undefined> {
    const { runtimes, portHolderOf } = this.#components
    if (portHolderOf === undefined || !isOnHostNetwork(this.#task)) return undefined
    const { describePortConflict } = await import('./port-conflict.ts')
    const log = runtimes.logs.read(this.#directory, { tail: 30 }, () => Promise.resolve(true))
    const exposedPorts = plan?.image.config.exposedPorts ?? []
    const spec = { ...this.#task.spec.ContainerSpec, ...(plan && { Env: plan.env }) }
    return await describePortConflict({ log, spec, exposedPorts }, portHolderOf)
  }

  /**
   * Returns the final status for an exit. An exit that we requested, or that the partition contract
   * caused, counts as a shutdown regardless of its exit code.
   */
  #exitStatus(exit: TaskExit): TaskStatus {
    this.#exit = exit
    // The check reports a full disk immediately, so that the leader does not blame the version.
    if (exit.exitCode !== 0) this.#components.disk?.isFull()
    const ended = this.#progress.complete(
      observeExit(this.#components.clock, exit, this.#progress.status),
    )
    const err = this.#guard?.explain(exit)
    if (!this.#stopping.aborted && err === undefined) return ended
    return this.#progress.buildStatus(
      'shutdown',
      withoutUndefined({ container: ended.container, err }),
    )
  }

  async #failureStatus(error: unknown): Promise<TaskStatus> {
    this.#failedBeforeStart = !this.#progress.wasStarted()
    await this.#components.runtimes.stop(this.#directory, { signalName: 'SIGKILL', graceMs: 0 })
    if (this.#stopping.aborted) return this.#progress.buildStatus('shutdown')
    const expiry = this.#guard?.explain(undefined)
    if (expiry !== undefined) return this.#progress.buildStatus('shutdown', { err: expiry })
    const err = errorText(error)
    this.#components.log.warn({ err: error, task: this.#task.id }, 'a task could not be started')
    const { state: reached, pair } = this.#progress.status
    // A pair cannot count on a leader to replace a task that was prepared and is now rejected.
    const isStarting = reached === 'starting' || (reached === 'ready' && pair !== undefined)
    if (isSwarmError(error, 'RUNTIME_FAILED') || isStarting) {
      const details = { message: 'starting', err: `starting container failed: ${err}` }
      return this.#progress.buildStatus('failed', details)
    }
    // A rejected task waits for the leader, whereas a failed one is restarted by its node.
    const isLocalFault = this.#progress.record.origin === 'local' && isDiskError(error)
    const state = this.#failedBeforeStart && !isLocalFault ? 'rejected' : 'failed'
    return this.#progress.buildStatus(state, { err })
  }
}
