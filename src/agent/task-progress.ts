/** A task's record on this node: how its status advances, and which changes are saved to disk. */
import { isDeepStrictEqual } from 'node:util'
import { SerialQueue } from '../base/serial-queue.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { compareTaskStates, isTerminal } from '../store/tables/tasks.ts'
import type { Task, TaskState, TaskStatus } from '../store/tables/tasks.ts'
import { observe } from './observations.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import type { RunObserver } from './run-observer.ts'
import type { RunnerComponents } from './runner-components.ts'

const BRIEF_STEP_MS = 2_000

interface ProgressComponents extends Pick<
  RunnerComponents,
  'clock' | 'log' | 'directories' | 'observe' | 'gate'
> {
  onTransition(): void
}

export class TaskProgress {
  readonly #components: ProgressComponents
  readonly observer: RunObserver | undefined
  #record: TaskRecord
  /** Whether the status is still the one that was read from disk. */
  #isStatusFromDisk = true
  #isRemoved = false
  #saveError: unknown
  readonly #saves = new SerialQueue()

  constructor(record: TaskRecord, components: ProgressComponents) {
    this.#record = record
    this.#components = components
    if (!isTerminal(record.status.state)) this.amend({ status: this.#withPair(record.status) })
    this.observer = components.observe?.(() => ({ ...this.task, status: this.status }))
  }

  get record(): TaskRecord {
    return this.#record
  }

  get task(): Task {
    return this.#record.task
  }

  get status(): TaskStatus {
    return this.#record.status
  }

  get isRemoved(): boolean {
    return this.#isRemoved
  }

  /** Why the latest attempt to save the record failed, or undefined if it succeeded. */
  get saveError(): unknown {
    return this.#saveError
  }

  /** Reports why the task is not advancing, without using the disk. */
  explainWait(err: string): void {
    if (err === this.status.err) return
    this.amend({ status: { ...this.status, err } })
    if (err !== this.task.status.err) this.#components.onTransition()
  }

  /** Changes the record without saving or reporting it. Pass `base` in order to drop a field. */
  amend(changes: Partial<TaskRecord>, base: TaskRecord = this.#record): void {
    this.#record = { ...base, ...changes }
  }

  /** The record of a removed task is no longer saved. */
  markRemoved(): void {
    this.#isRemoved = true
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

  async transition(state: TaskState, details: Partial<TaskStatus> = {}): Promise<void> {
    this.#isStatusFromDisk = false
    const { health = this.status.health } = details
    const isNewHealth = health !== this.status.health && health !== 'starting'
    // Carry over the result of the last config reload.
    const { reload = this.status.reload ?? this.task.status.reload } = details
    const kept = withoutUndefined({ reload, err: reload?.err })
    this.#record = { ...this.#record, status: this.buildStatus(state, { ...kept, ...details }) }
    if (isNewHealth && health !== undefined) this.observer?.onHealthChange(health)
    // Only these states matter to a restarted agent. Skipping the others reduces flash wear.
    if (state === 'accepted' || state === 'starting') await this.#saveStart()
    this.#report(this.status)
    if (state === 'running' && this.#record.readiness !== undefined) await this.#saveReadiness()
  }

  /** The steps before a start in a crash loop are committed only if they take a while. */
  #report({ state }: TaskStatus): void {
    const isBrief = state === 'preparing' || state === 'ready'
    if (this.#record.isBackoff !== true || !isBrief) return this.#components.onTransition()
    this.#components.clock.after(BRIEF_STEP_MS, () => {
      if (this.status.state === state) this.#components.onTransition()
    })
  }

  /** A process starts only after its record is saved, but keeps running if a later save fails. */
  async #saveStart(): Promise<void> {
    const { state, container } = this.status
    await (state === 'starting' && container !== undefined ? this.#saveReadiness() : this.save())
  }

  /**
   * Saves whether the process is ready. A failure is only logged, because a full disk must not
   * stop a running task. A restarted agent then checks readiness again.
   */
  async #saveReadiness(): Promise<void> {
    try {
      await this.save()
    } catch (error) {
      this.#components.log.warn(
        { err: error, task: this.task.id },
        'a task’s readiness could not be saved',
      )
    }
  }

  buildStatus(state: TaskState, details: Partial<TaskStatus> = {}): TaskStatus {
    return this.complete(observe(this.#components.clock, state, details))
  }

  /** Reports a change in the task's pair. A status from disk is reported once it is confirmed. */
  refreshPair(): void {
    if (this.#isStatusFromDisk || isTerminal(this.status.state)) return
    const status = this.#withPair(this.status)
    if (isDeepStrictEqual(status.pair, this.status.pair)) return
    this.amend({ status })
    this.#components.onTransition()
  }

  #withPair({ pair: _earlier, ...status }: TaskStatus): TaskStatus {
    const pair = this.#components.gate?.reportOf(this.task)
    return pair === undefined ? status : { ...status, pair }
  }

  /**
   * Adds the pair's report, the start times, and the versions on which the task was started. After
   * a power cut, only the store has those.
   */
  complete(status: TaskStatus): TaskStatus {
    const volumes = status.volumes ?? this.status.volumes ?? this.task.status.volumes
    const startTimes = status.startTimes ?? this.status.startTimes ?? this.task.status.startTimes
    return this.#withPair({ ...status, ...withoutUndefined({ volumes, startTimes }) })
  }

  /** Whether the process may have run, according to this node's record or the reported status. */
  wasStarted(): boolean {
    const { status, task } = this.#record
    return (
      compareTaskStates(status.state, 'starting') >= 0 ||
      compareTaskStates(task.status.state, 'starting') >= 0
    )
  }

  async save(): Promise<void> {
    if (this.#isRemoved) return
    try {
      await this.#saves.run(() => this.#components.directories.write(this.#record))
      this.#saveError = undefined
    } catch (error) {
      this.#saveError = error
      throw error
    }
  }
}
