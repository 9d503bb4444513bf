/**
 * Local restarts. When a task that should be running exits, the node creates its successor and
 * starts it immediately, with or without a leader, and reports the restart once a leader is
 * reachable. Restarts are reported in order, because each successor depends on the one before it.
 *
 * If a report is rejected because the task was moved or is no longer desired, the successor stops.
 *
 * A crash loop during a partition must not fill the disk. Once there are `UNREPORTED_RESTARTS_MAX`
 * unreported successors, the newest is therefore discarded when it exits, and is started again
 * under the same ID.
 */
import type { Clock } from '../base/clock.ts'
import { isSwarmError } from '../base/errors.ts'
import { newIdentifier } from '../base/identifiers.ts'
import { Listeners } from '../base/listeners.ts'
import { nextChange } from '../base/wait-until.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { Features } from '../store/features.ts'
import type { Service } from '../store/tables/services.ts'
import { isTerminal, type Task, type TaskStatus } from '../store/tables/tasks.ts'
import {
  restartDelayNs,
  buildSuccessor,
  isInterrupted,
  successorTaskId,
  shouldRestart,
} from '../store/specs/restart-policy.ts'
import {
  RESTART_BACKOFF_MAX_MS,
  backoffMessage,
  hasOwnDelay,
  restartBackoffMs,
} from '../store/specs/restart-backoff.ts'
import { NS_PER_MS } from '../base/numbers.ts'
import type { Proposer, RestartTaskAction } from '../store/transactions/transaction.ts'
import { observe, truncateStatus } from './observations.ts'
import { pause } from '../base/deadline.ts'
import { retryDelayMs } from './status-reporter.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import type { BaseComponents } from '../base/components.ts'

/** A task that runs for less than this counts as having exited rapidly. */
const RAPID_EXIT_MS = 1_000
/** Minimum delay after a rapid exit, so that a broken program cannot overload the node. */
export const CRASH_LOOP_DELAY_NS = 1_000_000_000
/**
 * Number of restarts per slot that wait only for the restart policy's delay, even after a rapid
 * exit.
 */
export const ATTEMPTS_BEFORE_THROTTLING = 3
const BACKOFF = { freeFailures: 3, minMs: 30_000, maxMs: RESTART_BACKOFF_MAX_MS }

/**
 * Maximum number of unreported successors of one task. It matches the number of finished tasks that
 * the leader keeps per slot.
 */
export const UNREPORTED_RESTARTS_MAX = 5

/** Maximum number of restarts in one proposal. */
const BATCH_MAX = 50

/** The inputs to the decision whether to restart a task. */
interface EndedTask {
  readonly task: Task
  readonly status: TaskStatus
  /** How long the task ran. Undefined if its exit was not observed. */
  readonly ranMs: number | undefined
}

/**
 * Whether the node restarts a finished task itself. Rejected tasks are left to the leader, which
 * may schedule them elsewhere.
 */
export function restartsLocally({ task, status }: EndedTask): boolean {
  if (status.state === 'rejected' || status.state === 'orphaned') return false
  if (task.desiredState !== 'running' || isTerminal(task.status.state)) return false
  return shouldRestart({ ...task, status })
}

/** Builds the record of a finished task's successor. */
export function successorRecord(
  ended: EndedTask & { readonly record: TaskRecord },
  context: {
    readonly clock: Clock
    readonly seenIndex: number
    readonly features: Features
    readonly service?: Service | undefined
  },
): TaskRecord {
  const { task, status } = ended
  const delay = restartDelay(ended, context.service)
  const message = delay.isBackoff
    ? backoffMessage(delay.delayNs / NS_PER_MS)
    : 'restarted by its node'
  const details = withoutUndefined({ message, startTimes: status.startTimes })
  const accepted = observe(context.clock, 'accepted', details)
  const { networking, imageStopSignal, imageDigest } = ended.record
  return {
    task: { ...buildSuccessor({ ...task, status }, accepted, context.features), meta: task.meta },
    origin: 'local',
    seenIndex: context.seenIndex,
    status: accepted,
    predecessorStatus: status,
    ...delay,
    // During a long wait, a container would only hold memory and get out of date.
    isDelayedFirst: ended.ranMs === 0 || delay.isBackoff,
    ...withoutUndefined({ networking, imageStopSignal, imageDigest }),
    ...(ended.record.isHeld === true && { isHeld: true }),
  }
}

function restartDelay(ended: EndedTask & { readonly record: TaskRecord }, service?: Service) {
  const { task, record, ranMs = Infinity } = ended
  const policy = task.spec.RestartPolicy
  const isCrashLooping = ranMs < RAPID_EXIT_MS && task.attempt >= ATTEMPTS_BEFORE_THROTTLING
  const usualNs = Math.max(restartDelayNs(policy), isCrashLooping ? CRASH_LOOP_DELAY_NS : 0)
  const hasRunWell = ranMs >= BACKOFF.maxMs || isInterrupted(ended)
  // Setting a delay that equals the default replaces no task, so only the service shows it.
  const isFixed = service !== undefined && hasOwnDelay(service.spec.TaskTemplate)
  const failures = hasRunWell || isFixed ? 0 : (record.failures ?? 0) + 1
  const backoffNs = Math.round(restartBackoffMs(task.spec, failures, BACKOFF) - ranMs) * NS_PER_MS
  return { failures, delayNs: Math.max(usualNs, backoffNs), isBackoff: backoffNs > usualNs }
}

/**
 * Whether a finished successor must be discarded to make space for the next. If the restart policy
 * limits attempts but has no window, each task counts as one attempt, so all tasks are kept, as
 * they are on the leader. A task that was interrupted is not an attempt.
 */
export function isHistoryFull(
  record: TaskRecord,
  predecessorOf: (record: TaskRecord) => TaskRecord | undefined,
): boolean {
  const { spec, restarts } = record.task
  const countsTasks = (spec.RestartPolicy?.MaxAttempts ?? 0) > 0 && restarts === undefined
  if (countsTasks && !isInterrupted(record)) return false
  let unreported = 0
  for (
    let current: TaskRecord | undefined = record;
    current?.origin === 'local';
    current = predecessorOf(current)
  ) {
    unreported += 1
    if (unreported >= UNREPORTED_RESTARTS_MAX) return true
  }
  return false
}

interface RestartComponents extends BaseComponents {
  readonly proposer: Proposer
  /** Returns a local successor's record, or undefined if it is gone or already in the store. */
  pending(successorId: string): TaskRecord | undefined
  /** Called when the cluster rejects a successor. */
  onRejected(successorId: string): void
}

/** Reports local restarts in order, retrying until each is accepted or rejected. */
export class RestartReporter {
  readonly #components: RestartComponents
  readonly #nodeId: string
  /** IDs of the successors to report, oldest first. */
  readonly #queue = new Set<string>()
  readonly #queued = new Listeners()

  constructor(components: RestartComponents, options: { readonly nodeId: string }) {
    this.#components = components
    this.#nodeId = options.nodeId
  }

  /** Whether this successor has yet to be reported. */
  isWaiting(successorId: string): boolean {
    return this.#queue.has(successorId)
  }

  /** Queues a successor for reporting. */
  enqueue(successorId: string): void {
    this.#queue.add(successorId)
    this.#queued.notify()
  }

  /** Runs the reporting loop until `signal` aborts. Call it only once. */
  async run(signal: AbortSignal): Promise<void> {
    let batchSize = BATCH_MAX
    while (!signal.aborted) {
      if (this.#queue.size === 0) {
        using change = nextChange({ sources: [this.#queued.subscribe], signal })
        await change.happened
      }
      const batch = this.#takeBatch(batchSize)
      if (batch.length === 0) continue
      batchSize = (await this.#report(batch, signal)) ? BATCH_MAX : 1
    }
  }

  #takeBatch(batchSize: number): RestartTaskAction[] {
    const batch: RestartTaskAction[] = []
    for (const id of this.#queue) {
      const record = this.#components.pending(id)
      const action = record === undefined ? undefined : this.#buildAction(record)
      if (action === undefined) this.#queue.delete(id)
      else batch.push(action)
      if (batch.length >= batchSize) break
    }
    return batch
  }

  #buildAction(record: TaskRecord): RestartTaskAction | undefined {
    const { predecessor } = record.task
    if (predecessor === undefined || record.predecessorStatus === undefined) return undefined
    const { clock } = this.#components
    const ended = isTerminal(record.status.state)
    return {
      type: 'restartTask',
      predecessor,
      nodeId: this.#nodeId,
      status: truncateStatus(record.predecessorStatus),
      successorStatus: ended ? observe(clock, 'accepted') : truncateStatus(record.status),
    }
  }

  /**
   * Proposes a batch of restarts, retrying until the cluster responds. Returns false if the batch
   * was rejected and must be split.
   */
  async #report(batch: readonly RestartTaskAction[], signal: AbortSignal): Promise<boolean> {
    const requestId = newIdentifier(this.#components.random)
    for (let failures = 0; ; failures += 1) {
      try {
        await this.#components.proposer.propose(batch, { requestId, signal })
        for (const { predecessor } of batch) this.#queue.delete(successorTaskId(predecessor))
        return true
      } catch (error) {
        if (isRejection(error)) return this.#onRejection(batch, error)
        const fields = { err: error, failures, restarts: batch.length }
        if (failures === 0)
          this.#components.log.warn(fields, 'cannot report local restarts; retrying')
        const waitMs = retryDelayMs(failures, this.#components.random)
        if (!(await pause(this.#components.clock, waitMs, signal))) return true
      }
    }
  }

  #onRejection(batch: readonly RestartTaskAction[], error: unknown): boolean {
    if (batch.length > 1) return false
    for (const { predecessor } of batch) {
      const successorId = successorTaskId(predecessor)
      this.#queue.delete(successorId)
      this.#components.log.info({ err: error, task: successorId }, 'local restart rejected')
      this.#components.onRejected(successorId)
    }
    return true
  }
}

/** Whether the cluster rejected the proposal, as opposed to not responding. */
function isRejection(error: unknown): boolean {
  return (
    isSwarmError(error, 'FAILED_PRECONDITION', 'NOT_FOUND') ||
    isSwarmError(error, 'PERMISSION_DENIED', 'INVALID_ARGUMENT')
  )
}
