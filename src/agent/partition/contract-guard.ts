/**
 * Holds one run of a task to its partition contract: the process starts only under a lease, and is
 * stopped before the lease runs out. `stop` contracts use leases too, but the leader grants those
 * without waiting for another holder.
 *
 * With `single`, the keeper accepts the deadline while the container is created but not started, so
 * the task never runs without one. A renewal counts only once the keeper has accepted it too.
 */
import type { Timer } from '../../base/clock.ts'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError, errorText } from '../../base/errors.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { Logger } from '../../base/log.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { ProcessState, StopRequest, TaskExit } from '../../runtime/executor.ts'
import type { TaskDeadline, TaskDeadlines } from '../../runtime/task-deadlines.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import { readRun } from '../../runtime/task-runs.ts'
import type { TaskContract } from '../../store/specs/partition-contract.ts'
import { UNENFORCEABLE_MESSAGE } from '../../store/specs/restart-policy.ts'
import type { TaskStatus } from '../../store/tables/tasks.ts'
import { stopOptions } from '../task-watch.ts'
import { NO_LEADER, type LeaseRenewer, type LeaseState, type LeaseUser } from './lease-renewer.ts'
import { stopTimes } from './lease-times.ts'

/** The exit code of a process that was killed with SIGKILL. */
const KILLED = 137

/**
 * How long a starting task waits for the keeper, during which it holds up the start of other tasks.
 * By then the keeper counts as unresponsive, so the task's successor moves to another node.
 */
const KEEPER_WAIT_MS = 15_000

export interface GuardComponents {
  readonly renewer: LeaseRenewer
  readonly deadlines: TaskDeadlines
  readonly runtimes: Runtimes
  readonly log: Logger
}

export interface GuardedTask {
  readonly contract: TaskContract
  readonly directory: string
  readonly record: () => TaskRecord
  readonly onStopSignal: StopRequest['onSignal']
}

export class ContractGuard implements LeaseUser {
  readonly #components: GuardComponents
  readonly #task: GuardedTask
  readonly #extension: LatestTask<'extend'>
  #lease: LeaseState = { grantedMs: -Infinity, rejection: undefined }
  #phase: 'preparing' | 'waiting' | 'running' | 'closed' = 'preparing'
  /** The deadline that is being enforced. Undefined before the task starts. */
  #deadline: TaskDeadline | undefined
  /** Whether the process exited while no daemon was watching. */
  #hasExitedUnwatched = false
  /** Why the keeper did not accept the last deadline. */
  #keeperError: string | undefined
  #stopTimer: Timer | undefined
  #wake: (() => void) | undefined

  constructor(components: GuardComponents, task: GuardedTask) {
    this.#components = components
    this.#task = task
    this.#extension = new LatestTask<'extend'>(
      () => this.#extend(),
      (error) =>
        components.log.warn(
          { err: error, task: task.record().task.id },
          'cannot extend a deadline',
        ),
    )
  }

  /**
   * Keeps any lease of the task's predecessor alive while the task is prepared. Returns the details
   * of a rejection if this node cannot enforce the contract.
   */
  async admit(): Promise<Pick<TaskStatus, 'message' | 'err'> | undefined> {
    const { deadlines, runtimes, renewer } = this.#components
    const { contract, record } = this.#task
    const executor =
      contract.mode === 'single' ? await runtimes.select(record().task.spec) : undefined
    const problem = executor && deadlines.leaseProblem(executor)
    if (problem !== undefined) {
      const err = `this node cannot enforce skein.partition=single: ${problem}`
      return { message: UNENFORCEABLE_MESSAGE, err: `${err}; run "skein doctor" on it` }
    }
    this.#lease = renewer.join(contract, this)
    return undefined
  }

  /** Takes over the task's process, if an earlier daemon started one. */
  async adopt(state: ProcessState['state']): Promise<void> {
    if (state !== 'running' && state !== 'exited') return
    const { deadlines, renewer } = this.#components
    const { contract, directory } = this.#task
    const saved = await deadlines.read(directory)
    this.#deadline = saved ?? this.#deadlineFor(-Infinity)
    this.#hasExitedUnwatched = state === 'exited'
    if (state === 'exited') return
    this.#phase = 'running'
    this.#lease = renewer.join(contract, this, saved?.grantedMs)
    // If it is already time to stop the task, first use half of the time that is left to renew.
    const { grantedMs, killAtMs, isStopping } = this.#deadline
    const halfwayMs = (this.#nowMs() + killAtMs) / 2
    this.#stopAt(isStopping ? 0 : Math.max(this.#stopTime(grantedMs), halfwayMs))
  }

  /**
   * Resolves when the task may start. `onWaiting` is called whenever the reason to wait changes.
   * @throws the signal's reason
   */
  async untilGranted(
    onWaiting: (text: string) => Promise<void>,
    signal: AbortSignal,
  ): Promise<void> {
    const { contract, record } = this.#task
    const subject = contract.mode === 'single' ? 'a lease' : 'a leader'
    this.#phase = 'waiting'
    if (!this.#mayRun()) this.#components.renewer.hurry(contract.leaseId)
    let reported: string | undefined
    while (!this.#mayRun()) {
      const reason = this.#lease.rejection ?? (record().origin === 'local' ? NO_LEADER : undefined)
      if (reason === undefined || reason === reported) {
        await rejectOnAbort(signal, new Promise<void>((resolve) => (this.#wake = resolve)))
        continue
      }
      reported = reason
      await onWaiting(`waiting for ${subject}: ${reason}`)
    }
  }

  /** Sets the deadline, and then calls `start`. @throws if the lease has run out in the meantime */
  async start<T>(start: () => Promise<T>, signal: AbortSignal): Promise<T> {
    const { deadlines } = this.#components
    const first = this.#deadlineFor(this.#lease.grantedMs)
    // Until the deadline is in place, any failure is the contract's and not the task's.
    this.#deadline = { ...first, isStopping: true }
    const waitMs = Math.min(first.killAtMs - this.#nowMs(), KEEPER_WAIT_MS)
    using timeout = deadline(deadlines.clock, waitMs, 'keeper', signal)
    await rejectOnAbort(timeout.signal, this.#enforce(first))
    if (this.#nowMs() >= this.#stopTime(first.grantedMs))
      throw new SwarmError('TIMED_OUT', 'the lease ran out before the task could start')
    this.#deadline = first
    const started = await start()
    // Some executors only have a process at this point.
    if (this.#task.contract.mode === 'stop') await this.#enforce(first)
    this.#phase = 'running'
    this.#stopAt(this.#stopTime(first.grantedMs))
    this.onAnswer()
    return started
  }

  /**
   * Returns the status error of a task that its contract has ended, or undefined if it ended for
   * another reason. `exit` is undefined if the task failed to start.
   */
  explain(exit: TaskExit | undefined): string | undefined {
    if (this.#deadline === undefined || exit?.isNodeShutdown === true) return undefined
    const { isStopping, killAtMs } = this.#deadline
    const wasKilled = (exit?.exitCode ?? KILLED) === KILLED && exit?.outOfMemory !== true
    const wasDue = this.#hasExitedUnwatched || this.#nowMs() >= killAtMs
    if (!isStopping && !(wasKilled && wasDue)) return undefined
    const startError = this.#phase === 'waiting' ? this.#keeperError : undefined
    const cause = this.#keeperError ?? this.#lease.rejection
    const reason = startError ?? describeExpiry(this.#task.contract, cause)
    return `stopped by its partition contract: ${reason}`
  }

  /** Stops renewing. The deadline stays in force unless the task has ended. */
  close({ hasEnded }: { readonly hasEnded: boolean }): void {
    const { renewer, deadlines } = this.#components
    this.#phase = 'closed'
    this.#stopTimer?.cancel()
    renewer.leave(this.#task.contract.leaseId, this)
    if (hasEnded) deadlines.clear(this.#task.record().task.id)
  }

  /**
   * A successor that is not in the store may only inherit a lease. The end of its predecessor may
   * already be in flight to the leader, which would then release a new lease.
   */
  wantsLease(): boolean {
    return this.#phase === 'waiting' && this.#task.record().origin === 'store'
  }

  onAnswer(): void {
    this.#wake?.()
    if (this.#phase === 'running') this.#extension.request('extend')
  }

  async #extend(): Promise<void> {
    const { grantedMs } = this.#lease
    if (!this.#mayExtendTo(grantedMs)) return
    const next = this.#deadlineFor(grantedMs)
    await this.#enforce(next)
    if (!this.#mayExtendTo(grantedMs)) return
    this.#deadline = next
    this.#stopAt(this.#stopTime(grantedMs))
  }

  #mayExtendTo(grantedMs: number): boolean {
    const current = this.#deadline
    if (this.#phase !== 'running' || current === undefined || current.isStopping) return false
    return grantedMs > current.grantedMs && this.#nowMs() < current.killAtMs
  }

  async #enforce(next: TaskDeadline): Promise<void> {
    const { deadlines } = this.#components
    const { contract, directory } = this.#task
    if (contract.mode === 'stop') return deadlines.set(directory, next)
    this.#keeperError = 'the keeper is not responding'
    try {
      await deadlines.guarantee(directory, next)
      this.#keeperError = undefined
    } catch (error) {
      this.#keeperError = errorText(error)
      throw error
    }
  }

  #stopAt(timeMs: number): void {
    const { deadlines, log } = this.#components
    this.#stopTimer?.cancel()
    this.#stopTimer = deadlines.clock.after(timeMs - this.#nowMs(), () => {
      this.#stop().catch((error: unknown) => {
        log.error(
          { err: error, task: this.#task.record().task.id },
          'cannot stop a task at its deadline',
        )
      })
    })
  }

  async #stop(): Promise<void> {
    const { deadlines, runtimes, log } = this.#components
    const { directory, record, onStopSignal: onSignal } = this.#task
    // A daemon that was frozen may find that the task has already ended, for whatever reason.
    if ((await readRun(directory)).exit !== undefined) return
    if (this.#phase !== 'running' || this.#deadline === undefined) return
    this.#deadline = { ...this.#deadline, isStopping: true }
    const graceMs = Math.max(0, this.#deadline.killAtMs - this.#nowMs())
    log.warn(
      { task: record().task.id, reason: this.#lease.rejection },
      'stopping a task whose lease is ending',
    )
    await deadlines.save(directory, this.#deadline)
    await runtimes.stop(directory, { ...stopOptions(record()), graceMs, onSignal })
  }

  #mayRun(): boolean {
    return this.#nowMs() < this.#stopTime(this.#lease.grantedMs)
  }

  #stopTime(grantedMs: number): number {
    return grantedMs + this.#times().stopAfterMs
  }

  #deadlineFor(grantedMs: number): TaskDeadline {
    const killAtMs = Math.max(0, grantedMs + this.#times().killAfterMs)
    return { grantedMs, killAtMs, isStopping: false }
  }

  #times(): ReturnType<typeof stopTimes> {
    return stopTimes(this.#task.contract, stopOptions(this.#task.record()).graceMs)
  }

  #nowMs(): number {
    return this.#components.deadlines.clock.monotonicMs()
  }
}

function describeExpiry({ mode, durationMs }: TaskContract, cause: string | undefined): string {
  const seconds = `${durationMs / 1_000}s`
  if (mode === 'stop') return `${seconds} without a leader`
  return `its ${seconds} lease ran out${cause === undefined ? '' : ` (${cause})`}`
}
