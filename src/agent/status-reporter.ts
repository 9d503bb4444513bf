/**
 * Reports this node's task statuses to the cluster. Reports are collected for a short time, so
 * that the changes of many tasks become one proposal, and a task's newest status replaces any that
 * is still pending. A failed proposal (no leader, partition) is retried indefinitely. It keeps its
 * request ID while its content is unchanged, because the first attempt may still take effect.
 */
import { backoffMs } from '../base/backoff.ts'
import { isSwarmError } from '../base/errors.ts'
import { newIdentifier } from '../base/identifiers.ts'
import { Listeners } from '../base/listeners.ts'
import type { Random } from '../base/random.ts'
import { nextChange } from '../base/wait-until.ts'
import type { TaskStatus } from '../store/tables/tasks.ts'
import { TRANSACTION_ACTIONS_MAX } from '../store/transactions/transaction.ts'
import type { ObserveTaskAction, Proposer } from '../store/transactions/transaction.ts'
import { truncateStatus } from './observations.ts'
import { pause } from '../base/deadline.ts'
import type { BaseComponents } from '../base/components.ts'

/** How long a report waits so that other reports can be batched with it. */
const COALESCE_MS = 10

/**
 * While further tasks keep changing, the wait is repeated up to this many times. Every commit costs
 * CPU time on every node, and competes with the containers that are starting.
 */
const COALESCE_ROUNDS_MAX = 6
/** The limit while containers are queuing to be created, since more reports will follow. */
const BACKLOG_ROUNDS_MAX = 25

/** Delay after a failed proposal. */
const RETRY_BACKOFF = { minMs: 100, maxMs: 5_000 }

interface ReporterComponents extends BaseComponents {
  readonly proposer: Proposer
  readonly hasBacklog?: () => boolean
}

export class StatusReporter {
  readonly #components: ReporterComponents
  readonly #nodeId: string
  /** The newest unreported status of each task. Bounded by the number of tasks on this node. */
  readonly #pending = new Map<string, TaskStatus>()
  readonly #queued = new Listeners()
  #isReporting = false
  /** The promise that {@link settled} returns while reports are outstanding. */
  #settled = Promise.withResolvers<void>()

  constructor(components: ReporterComponents, options: { readonly nodeId: string }) {
    this.#components = components
    this.#nodeId = options.nodeId
  }

  /** Queues `status` for reporting, replacing any pending status of the same task. */
  observe(taskId: string, status: TaskStatus): void {
    this.#pending.set(taskId, status)
    this.#queued.notify()
  }

  /** Drops a task's pending report. */
  forget(taskId: string): void {
    this.#pending.delete(taskId)
  }

  /** Resolves when every observed status has been reported. */
  settled(): Promise<void> {
    const isDone = this.#pending.size === 0 && !this.#isReporting
    return isDone ? Promise.resolve() : this.#settled.promise
  }

  /** Runs the reporting loop until `signal` aborts. Call it only once. */
  async run(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      if (this.#pending.size === 0) {
        using change = nextChange({ sources: [this.#queued.subscribe], signal })
        await change.happened
      }
      this.#isReporting = true
      if (!(await this.#coalesce(signal))) return
      await this.#report(signal)
      this.#isReporting = false
      if (this.#pending.size > 0) continue
      this.#settled.resolve()
      this.#settled = Promise.withResolvers()
    }
  }

  /** Waits for further reports. Returns false if `signal` aborts. */
  async #coalesce(signal: AbortSignal): Promise<boolean> {
    for (let round = 1; round <= BACKLOG_ROUNDS_MAX; round += 1) {
      const before = this.#pending.size
      if (!(await pause(this.#components.clock, COALESCE_MS, signal))) return false
      const isGrowing = this.#pending.size > before && round < COALESCE_ROUNDS_MAX
      if (!isGrowing && this.#components.hasBacklog?.() !== true) break
    }
    return true
  }

  async #report(signal: AbortSignal): Promise<void> {
    let requestId = newIdentifier(this.#components.random)
    let batch = this.#takeBatch()
    for (let failures = 0; batch.size > 0; failures += 1) {
      try {
        await this.#components.proposer.propose(this.#buildActions(batch), { requestId, signal })
        return
      } catch (error) {
        if (signal.aborted) return
        this.#onFailure(error, failures)
        if (isSwarmError(error, 'INVALID_ARGUMENT')) {
          if (batch.size === 1) return
          // The batch is too large or contains an invalid report. Send the first report on its own
          // and requeue the rest, so that the valid ones still succeed.
          this.#requeue(batch)
          batch = this.#takeBatch(1)
          requestId = newIdentifier(this.#components.random)
          continue
        }
      }
      const waitMs = retryDelayMs(failures, this.#components.random)
      if (!(await pause(this.#components.clock, waitMs, signal))) return
      if (this.#pending.size > 0) {
        this.#requeue(batch)
        batch = this.#takeBatch()
        requestId = newIdentifier(this.#components.random)
      }
    }
  }

  #onFailure(error: unknown, failures: number): void {
    const fields = { err: error, failures }
    if (failures === 0) this.#components.log.warn(fields, 'cannot report task states; retrying')
    else this.#components.log.debug(fields, 'still cannot report task states')
  }

  #buildActions(batch: ReadonlyMap<string, TaskStatus>): ObserveTaskAction[] {
    return [...batch].map(([id, status]) => ({
      type: 'observeTask',
      id,
      nodeId: this.#nodeId,
      status: truncateStatus(status),
    }))
  }

  #takeBatch(limit = TRANSACTION_ACTIONS_MAX): Map<string, TaskStatus> {
    const batch = new Map([...this.#pending].slice(0, limit))
    for (const id of batch.keys()) this.#pending.delete(id)
    return batch
  }

  #requeue(batch: ReadonlyMap<string, TaskStatus>): void {
    for (const [id, status] of batch) if (!this.#pending.has(id)) this.#pending.set(id, status)
  }
}

/** Returns a random delay in the upper half of the backoff for a failed proposal. */
export function retryDelayMs(failures: number, random: Random): number {
  const halfMs = backoffMs(failures, RETRY_BACKOFF) / 2
  return halfMs + random.integer(halfMs)
}
