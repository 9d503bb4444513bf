/** Starts the successors of tasks that have exited, by the rules in `local-restarts.ts`. */
import { features } from '../store/features.ts'
import { isTerminal, type Task } from '../store/tables/tasks.ts'
import { successorTaskId } from '../store/specs/restart-policy.ts'
import type { Proposer } from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import {
  RestartReporter,
  isHistoryFull,
  restartsLocally,
  successorRecord,
} from './local-restarts.ts'
import type { TaskDirectories, TaskRecord } from '../runtime/task-directory.ts'
import type { TaskRunner } from './task-runner.ts'
import type { TaskRun } from './runner-components.ts'
import type { BaseComponents } from '../base/components.ts'

interface SuccessorComponents extends BaseComponents {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly directories: TaskDirectories
  runnerOf(taskId: string): TaskRunner | undefined
  launch(record: TaskRecord): void
  /** Reports a status that is not part of a restart. */
  onStatus(runner: TaskRun): void
}

export class Successors {
  readonly #components: SuccessorComponents
  readonly #reporter: RestartReporter

  constructor(components: SuccessorComponents, options: { readonly nodeId: string }) {
    this.#components = components
    this.#reporter = new RestartReporter(
      {
        ...components,
        pending: (id) => this.#pendingRestart(id),
        onRejected: (id) => this.#onRejected(id),
      },
      options,
    )
  }

  /** Reports restarts until `signal` aborts, starting with the unreported ones among `records`. */
  report(records: readonly TaskRecord[], signal: AbortSignal): Promise<void> {
    const local = records.filter((record) => record.origin === 'local')
    for (const record of local.toSorted((a, b) => a.task.attempt - b.task.attempt)) {
      this.#reporter.enqueue(record.task.id)
    }
    return this.#reporter.run(signal)
  }

  /** Whether the task's status will be reported together with its restart. */
  willReport({ id, task, status, isEnding }: TaskRunner): boolean {
    if (this.#reporter.isWaiting(successorTaskId(id))) return true
    return isEnding && restartsLocally({ task, status, ranMs: undefined })
  }

  /** Applies the restart policy. Returns a record if the task must run again under the same ID. */
  async onEnded(runner: TaskRun): Promise<TaskRecord | undefined> {
    const { record } = runner
    const ended = { record, task: record.task, status: record.status, ranMs: runner.ranMs() }
    if (!restartsLocally(ended)) {
      this.#components.onStatus(runner)
      return undefined
    }
    const { clock, store } = this.#components
    const successor = successorRecord(ended, {
      clock,
      seenIndex: store.index,
      features: features(store),
      service: store.get('services', record.task.serviceId),
    })
    if (isHistoryFull(record, (entry) => this.#predecessorOf(entry.task)?.record)) return successor
    const { id } = successor.task
    const exists = (): boolean =>
      this.#components.runnerOf(id) !== undefined || store.get('tasks', id) !== undefined
    if (exists()) return undefined
    // The successor's runner saves the record again, and starts nothing until that succeeds.
    await this.#components.directories.write(successor).catch((error: unknown) => {
      this.#components.log.warn({ err: error, task: id }, 'cannot save a restarted task yet')
    })
    // The leader may have created the same successor in the meantime, in which case it is already
    // running.
    if (exists()) return undefined
    this.#reporter.enqueue(id)
    this.#components.launch(successor)
    return undefined
  }

  async untilPredecessorReleased(task: Task, signal: AbortSignal): Promise<void> {
    const before = this.#predecessorOf(task)
    if (before !== undefined && !keepsRunning(before)) await before.untilReleased(signal)
  }

  #predecessorOf({ predecessor }: Task): TaskRunner | undefined {
    return predecessor === undefined ? undefined : this.#components.runnerOf(predecessor)
  }

  #pendingRestart(successorId: string): TaskRecord | undefined {
    const record = this.#components.runnerOf(successorId)?.record
    return record?.origin === 'local' ? record : undefined
  }

  /**
   * Removes a successor that the cluster rejected. Its predecessor's exit must still be reported.
   */
  #onRejected(successorId: string): void {
    const runner = this.#components.runnerOf(successorId)
    if (runner?.record.origin !== 'local') return
    const before = this.#predecessorOf(runner.task)
    if (before !== undefined) this.#components.onStatus(before)
    runner.remove()
  }
}

/** Whether a task keeps running until its successor is running (update order `start-first`). */
function keepsRunning({ task, status }: TaskRunner): boolean {
  return task.desiredState === 'running' && !isTerminal(status.state)
}
