/**
 * Owns one task on this node until it is removed: follows its desired state, runs it
 * (`task-attempt.ts`), releases its resources, and runs it again or deletes its directory.
 *
 * A single loop performs all transitions; `update` and `remove` only change the desired state and
 * wake the loop. A step that throws is repeated, so that no error leaves a task without a runner.
 */
import { rejectOnAbort } from '../base/deadline.ts'
import { Listeners } from '../base/listeners.ts'
import { waitUntil } from '../base/wait-until.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { compareTaskStates, isTerminal, type Task, type TaskStatus } from '../store/tables/tasks.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import type { RunObserver } from './run-observer.ts'
import type { RestartState, RunnerComponents } from './runner-components.ts'
import { TaskAttempt } from './task-attempt.ts'
import { TaskProgress } from './task-progress.ts'
import { keepTrying } from './keep-trying.ts'
import type { GatePosition } from './gate-guard.ts'

/** Runs one task. */
export class TaskRunner {
  readonly #components: RunnerComponents
  readonly observer: RunObserver | undefined
  readonly #progress: TaskProgress
  #attempt: TaskAttempt
  /** Aborts when the task should no longer be running. */
  readonly #stopping = new AbortController()
  readonly #removed = new AbortController()
  readonly #abandoned = new AbortController()
  #released = Promise.withResolvers<void>()
  #isEnding = false
  #isCleanedUp = false
  readonly #changes = new Listeners()

  constructor(record: TaskRecord, components: RunnerComponents) {
    this.#components = components
    const { clock, log, directories, observe, gate } = components
    const onTransition = (): void => components.onStatus(this)
    const parts = { clock, log, directories, observe, gate, onTransition }
    this.#progress = new TaskProgress(record, parts)
    this.observer = this.#progress.observer
    this.#attempt = this.#createAttempt()
    if (shouldStop(record.task)) this.#stopping.abort()
    if (this.#progress.wasStarted() && !isTerminal(this.status.state))
      components.volumeLocks?.onStarted(record.task)
  }

  get id(): string {
    return this.#progress.record.task.id
  }

  get task(): Task {
    return this.#progress.record.task
  }

  get status(): TaskStatus {
    return this.#progress.record.status
  }

  get presumedStatus(): TaskStatus {
    return this.#progress.presumedStatus
  }

  get record(): TaskRecord {
    return this.#progress.record
  }

  /** Whether the task has exited, but the restart policy has not been applied yet. */
  get isEnding(): boolean {
    return this.#isEnding
  }

  /** Whether the task should keep running. Becomes false as soon as it is asked to stop. */
  get shouldRun(): boolean {
    const isRecalled = this.gatePosition === 'recalled' && !isTerminal(this.status.state)
    return !this.#stopping.signal.aborted && !isRecalled
  }

  get gatePosition(): GatePosition {
    return this.#attempt.gate.position
  }

  /** Follows a change in the node's gate. */
  recheck(): void {
    if (isTerminal(this.status.state)) return
    if (this.#attempt.gate.recheck()) this.#components.onStopRequested()
    this.#progress.refreshPair()
    this.#changes.notify()
  }

  /** @throws if the record cannot be saved, in which case the hold is unchanged */
  async setHeld(isHeld: boolean): Promise<void> {
    const wasHeld = this.record.isHeld === true
    this.#progress.amend({ isHeld })
    try {
      await this.#progress.save()
    } catch (error) {
      this.#progress.amend({ isHeld: wasHeld })
      throw error
    } finally {
      this.recheck()
    }
  }

  /**
   * Resolves when the task has ended and its address is free.
   * @throws the signal's reason
   */
  async untilReleased(signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    await rejectOnAbort(signal, this.#released.promise)
  }

  ranMs(): number | undefined {
    return this.#attempt.ranMs()
  }

  /** Applies a new version of the task from the store. */
  update(stored: Task): void {
    const { predecessorStatus: _reported, ...kept } = this.#progress.record
    const task = withLatestDesiredState(stored, kept)
    this.#progress.amend({ task, origin: 'store', seenIndex: this.#components.store.index }, kept)
    if (shouldStop(task) || isTerminal(task.status.state)) this.#stop()
    this.#changes.notify()
  }

  /** Stops the task and deletes its directory, because it has been removed from the store. */
  remove(): void {
    this.#progress.markRemoved()
    this.#removed.abort()
    // Other nodes' balancers must reach the current store index before the task is stopped.
    this.#progress.amend({ seenIndex: this.#components.store.index })
    this.#stop()
    this.#changes.notify()
  }

  /** Like `remove`, but gives up on failing steps, so that the node can leave its swarm. */
  abandon(): void {
    this.remove()
    this.#abandoned.abort()
  }

  #stop(): void {
    if (this.#stopping.signal.aborted) return
    this.#stopping.abort()
    this.#components.onStopRequested()
  }

  /** Runs the task's loop. Resolves when its directory has been deleted or the agent stops. */
  async run(): Promise<void> {
    const { signal, runtimes, directories, log } = this.#components
    const giveUp = this.#abandoned.signal
    try {
      for (;;) {
        const next = await this.#runAttempt(giveUp)
        if (next === undefined) break
        await this.#keepTrying(giveUp, () => this.#restart(next))
      }
      // The task may stay in the service's history for years.
      await this.#keepTrying(giveUp, async () => {
        if (!this.#isCleanedUp && !this.#progress.isRemoved) await this.#cleanUp()
      })
      await this.#until(() => this.#progress.isRemoved)
      await this.#keepTrying(giveUp, async () => {
        await runtimes.remove(directories.path(this.id))
        await directories.delete(this.id)
      })
      this.observer?.onRemove?.()
    } catch (error) {
      if (signal.aborted) return
      log.error({ err: error, task: this.id }, 'a task runner failed')
      throw error
    }
  }

  /**
   * Runs the task until it ends, but leaves its directory to the caller.
   * @throws if the agent stops, or if a step fails after the task was asked to stop
   */
  async runOnce(): Promise<void> {
    await this.#runAttempt(this.#stopping.signal)
  }

  #keepTrying<T>(giveUp: AbortSignal, step: () => Promise<T>): Promise<T> {
    return keepTrying(this.#components, { task: this.id, giveUp }, step)
  }

  #createAttempt(): TaskAttempt {
    return new TaskAttempt(this.#components, this.#progress, {
      stopping: this.#stopping.signal,
      until: (condition, signal) => this.#until(condition, signal),
    })
  }

  /**
   * Runs the task until it ends, and releases its address before a successor starts. The final
   * status is saved last, so that a full disk delays neither the report nor the successor.
   */
  async #runAttempt(giveUp: AbortSignal): Promise<RestartState | undefined> {
    const report = () => this.#keepTrying(giveUp, () => this.#releaseAndReport())
    if (isTerminal(this.status.state)) return report()
    this.#progress.amend({ status: await this.#keepTrying(giveUp, () => this.#attempt.run()) })
    const { exit } = this.#attempt
    if (exit !== undefined) this.observer?.onExit?.(exit, this.ranMs())
    this.#isEnding = true
    // Balancers must not wait for the clean-up, which is slow after a reboot.
    if (this.shouldRun) this.#components.onStopRequested()
    const next = await report()
    this.#isEnding = false
    await this.#keepTrying(this.#removed.signal, () => this.#progress.save())
    return next
  }

  async #restart(next: RestartState): Promise<void> {
    await this.#components.runtimes.remove(this.#components.directories.path(this.id))
    this.observer?.onRemove?.()
    const { status, delayNs = 0, isDelayedFirst = false, isBackoff = false, failures = 0 } = next
    const task = { ...this.task, ...withoutUndefined({ restarts: next.task.restarts }) }
    const { devices: _devices, ...kept } = this.#progress.record
    this.#progress.amend({ task, status, delayNs, isDelayedFirst, isBackoff, failures }, kept)
    this.#attempt = this.#createAttempt()
    this.#released = Promise.withResolvers()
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

  /** Releases the finished task's resources. A failure must not delay its successor. */
  async #release(): Promise<void> {
    await this.#attempt.createLogRotation().finish()
    await this.#components.untilFilesClosed?.()
    await this.#cleanUp().catch((err: unknown) => {
      this.#components.log.error({ err, task: this.id }, 'could not clean up a finished task')
    })
    this.#components.volumeLocks?.release(this.id)
    this.#released.resolve()
  }

  async #cleanUp(): Promise<void> {
    const { runtimes, directories, volumes } = this.#components
    this.#isCleanedUp = false
    await runtimes.release(directories.path(this.id))
    const names = await volumes?.release(this.id)
    this.observer?.onRelease?.(names ?? [])
    this.#isCleanedUp = true
  }

  async #until(condition: () => boolean, signal = this.#components.signal): Promise<void> {
    await waitUntil(condition, { sources: [this.#changes.subscribe], signal })
  }
}

/**
 * A desired state only advances, but after a power cut the replica may lack the last commits. If
 * the task went back to READY, it would not be restarted until a leader is reachable.
 */
function withLatestDesiredState(stored: Task, { origin, task }: TaskRecord): Task {
  const isStale =
    origin === 'store' && compareTaskStates(stored.desiredState, task.desiredState) < 0
  return isStale ? { ...stored, desiredState: task.desiredState } : stored
}

function shouldStop(task: Task): boolean {
  return compareTaskStates(task.desiredState, 'running') > 0
}
