/**
 * The node's own restarts. When a task ends that should be running, the node creates its successor
 * and starts it at once, whether or not there is a leader, and reports it when one can be reached.
 * Reports go in order: a successor's successor can only be reported after it.
 *
 * A refused report (the task was moved, or is no longer wanted) means that the successor must stop.
 *
 * A crash loop that nobody can be told of must not fill the disk: the last of
 * `UNTOLD_RESTARTS_MAX` successors is forgotten when it ends, and begins anew under its own id.
 */
import type { Clock } from '../base/clock.ts'
import { isSwarmError } from '../base/errors.ts'
import { newIdentifier } from '../base/identifiers.ts'
import type { Logger } from '../base/log.ts'
import type { Random } from '../base/random.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { Features } from '../store/features.ts'
import { isTerminal } from '../store/tables/tasks.ts'
import type { Task, TaskStatus } from '../store/tables/tasks.ts'
import {
  restartDelayNs,
  successorOf,
  successorTaskId,
  wantsRestart,
} from '../store/specs/restart-policy.ts'
import type { Proposer, RestartTaskAction } from '../store/transactions/transaction.ts'
import { observe, reportable } from './observations.ts'
import { pause, retryDelayMs } from './status-reporter.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'

/** A task that ran for less, milliseconds, ended rapidly. */
const RAPID_END_MS = 1_000
/** The least delay after a rapid end, nanoseconds: a broken program must not eat the node. */
export const RAPID_RESTART_NS = 1_000_000_000
/** So many restarts of a slot are as quick as the policy says, rapid or not. */
export const RAPID_FREE_ATTEMPTS = 3

/**
 * Successors of one task that are kept while the cluster has not been told of them: as many ended
 * ones as the leader keeps of a slot.
 */
export const UNTOLD_RESTARTS_MAX = 5

/** Most restarts in one proposal. */
const BATCH_MAX = 50

/** An ended task as the decision sees it. */
interface EndedTask {
  readonly task: Task
  readonly status: TaskStatus
  /** Undefined: nobody watched. */
  readonly ranMs: number | undefined
}

/**
 * Whether the node itself restarts an ended task. Rejected ones are the leader's: maybe elsewhere.
 */
export function restartsLocally({ task, status }: EndedTask): boolean {
  if (status.state === 'rejected' || status.state === 'orphaned') return false
  if (task.desiredState !== 'running' || isTerminal(task.status.state)) return false
  return wantsRestart({ ...task, status })
}

/** The successor of an ended task, ready to be written and run. */
export function successorRecord(
  ended: EndedTask & { readonly record: TaskRecord },
  context: { readonly clock: Clock; readonly seenIndex: number; readonly features: Features },
): TaskRecord {
  const { task, status } = ended
  const policyNs = restartDelayNs(task.spec.RestartPolicy)
  const brief = ended.ranMs !== undefined && ended.ranMs < RAPID_END_MS
  const rapid = brief && task.attempt >= RAPID_FREE_ATTEMPTS
  const delayNs = Math.max(policyNs, rapid ? RAPID_RESTART_NS : 0)
  const accepted = observe(context.clock, 'accepted', { message: 'restarted by its node' })
  const { networking, imageStopSignal } = ended.record
  return {
    task: { ...successorOf({ ...task, status }, accepted, context.features), meta: task.meta },
    origin: 'local',
    seenIndex: context.seenIndex,
    status: accepted,
    predecessorStatus: status,
    delayNs,
    isDelayedFirst: ended.ranMs === 0,
    ...withoutUndefined({ networking, imageStopSignal }),
  }
}

/**
 * Whether a successor that ended has to make room for the next. Where attempts are limited all are
 * kept, as the leader does: they are counted by their tasks, unless there is a window.
 */
export function isHistoryFull(
  record: TaskRecord,
  predecessorOf: (record: TaskRecord) => TaskRecord | undefined,
): boolean {
  const { spec, restarts } = record.task
  if ((spec.RestartPolicy?.MaxAttempts ?? 0) > 0 && restarts === undefined) return false
  let untold = 0
  for (
    let one: TaskRecord | undefined = record;
    one?.origin === 'local';
    one = predecessorOf(one)
  ) {
    untold += 1
    if (untold >= UNTOLD_RESTARTS_MAX) return true
  }
  return false
}

/** What the reports need. */
interface RestartComponents {
  readonly proposer: Proposer
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** The record of a local successor; undefined when it is gone or the store knows it already. */
  pending(successorId: string): TaskRecord | undefined
  /** The cluster does not want this successor. */
  onRefused(successorId: string): void
}

/** Reports local restarts, in order, until each is accepted or refused. */
export class RestartReporter {
  readonly #parts: RestartComponents
  readonly #nodeId: string
  /** Ids of successors to report, oldest first. */
  readonly #queue = new Set<string>()
  #wake: (() => void) | undefined

  constructor(components: RestartComponents, options: { readonly nodeId: string }) {
    this.#parts = components
    this.#nodeId = options.nodeId
  }

  /** Whether this successor is still to be told. */
  isWaiting(successorId: string): boolean {
    return this.#queue.has(successorId)
  }

  /** Tells of a successor soon. */
  enqueue(successorId: string): void {
    this.#queue.add(successorId)
    this.#wake?.()
  }

  /** The one loop; ends when `signal` aborts. */
  async run(signal: AbortSignal): Promise<void> {
    let most = BATCH_MAX
    while (!signal.aborted) {
      await this.#untilSome(signal)
      const batch = this.#takeBatch(most)
      if (batch.length === 0) continue
      most = (await this.#report(batch, signal)) ? BATCH_MAX : 1
    }
  }

  #takeBatch(most: number): RestartTaskAction[] {
    const batch: RestartTaskAction[] = []
    for (const id of this.#queue) {
      const record = this.#parts.pending(id)
      const action = record === undefined ? undefined : this.#action(record)
      if (action === undefined) this.#queue.delete(id)
      else batch.push(action)
      if (batch.length >= most) break
    }
    return batch
  }

  #action(record: TaskRecord): RestartTaskAction | undefined {
    const { predecessor } = record.task
    if (predecessor === undefined || record.predecessorStatus === undefined) return undefined
    const { clock } = this.#parts
    const ended = isTerminal(record.status.state)
    return {
      type: 'restartTask',
      predecessor,
      nodeId: this.#nodeId,
      status: reportable(record.predecessorStatus),
      successorStatus: ended ? observe(clock, 'accepted') : reportable(record.status),
    }
  }

  /**
   * Proposes until there is an answer. Returns false when a batch was refused and must be divided.
   */
  async #report(batch: readonly RestartTaskAction[], signal: AbortSignal): Promise<boolean> {
    const requestId = newIdentifier(this.#parts.random)
    for (let failures = 0; ; failures += 1) {
      try {
        await this.#parts.proposer.propose(batch, { requestId, signal })
        for (const { predecessor } of batch) this.#queue.delete(successorTaskId(predecessor))
        return true
      } catch (error) {
        if (isRefusal(error)) return this.#onRefusal(batch, error)
        const fields = { err: error, failures, restarts: batch.length }
        if (failures === 0) this.#parts.log.warn(fields, 'cannot report local restarts now')
        const waitMs = retryDelayMs(failures, this.#parts.random)
        if (!(await pause(this.#parts.clock, waitMs, signal))) return true
      }
    }
  }

  #onRefusal(batch: readonly RestartTaskAction[], error: unknown): boolean {
    if (batch.length > 1) return false
    for (const { predecessor } of batch) {
      const successorId = successorTaskId(predecessor)
      this.#queue.delete(successorId)
      this.#parts.log.info({ err: error, task: successorId }, 'local restart refused')
      this.#parts.onRefused(successorId)
    }
    return true
  }

  #untilSome(signal: AbortSignal): Promise<void> {
    if (this.#queue.size > 0 || signal.aborted) return Promise.resolve()
    return new Promise((resolve) => {
      const finish = (): void => {
        this.#wake = undefined
        signal.removeEventListener('abort', finish)
        resolve()
      }
      this.#wake = finish
      signal.addEventListener('abort', finish, { once: true })
    })
  }
}

/** Codes with which the cluster answers "no", as opposed to not answering. */
function isRefusal(error: unknown): boolean {
  return (
    isSwarmError(error, 'FAILED_PRECONDITION') ||
    isSwarmError(error, 'NOT_FOUND') ||
    isSwarmError(error, 'PERMISSION_DENIED') ||
    isSwarmError(error, 'INVALID_ARGUMENT')
  )
}
