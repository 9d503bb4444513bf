/** Interprets the state of a service's update, rollback or rebalance. */
import type { ServiceFacts, TaskFacts } from './facts.ts'
import type { Problem } from './problem.ts'
import { hasFailed, latestTask, oldestTask, previousTask, taskError } from './task-history.ts'

interface Shortfall {
  readonly missingCount: number
  /** The current tasks that are not running. */
  readonly stopped: readonly TaskFacts[]
  readonly historyOf: (task: TaskFacts) => readonly TaskFacts[]
}

/** Returns the `AwaitedTask` field if a rollout explains all the missing replicas. */
export function awaitedTask(
  service: ServiceFacts,
  { missingCount, stopped, historyOf }: Shortfall,
): Pick<Problem, 'AwaitedTask'> {
  if (missingCount > Math.min(stopped.length, batchSize(service))) return {}
  const isFailing = stopped.some((task) => {
    return hasFailed(task) || hasFailed(previousTask(task, historyOf(task)) ?? task)
  })
  const oldest = oldestTask(stopped)
  return isFailing || oldest === undefined ? {} : { AwaitedTask: oldest.ID }
}

/** Returns how many replicas the rollout may replace at a time, or 0 if there is none. */
function batchSize({ Spec, UpdateStatus, SkeinRebalance }: ServiceFacts): number {
  const isRollback = UpdateStatus?.State === 'rollback_started'
  if (!isRollback && UpdateStatus?.State !== 'updating' && SkeinRebalance?.State !== 'running') {
    return 0
  }
  const config = (isRollback ? Spec.RollbackConfig : Spec.UpdateConfig) ?? { Parallelism: 1 }
  const { Parallelism: parallelism = 0 } = config
  return parallelism === 0 ? Infinity : parallelism
}

/**
 * Appends the error of the task that a paused rollout's message names. Restarts soon push that task
 * out of the history, and the latest failure is then used instead.
 */
export function pauseReason(message: string, tasks: readonly TaskFacts[]): string {
  const failed = tasks.filter((task) => hasFailed(task) && taskError(task) !== '')
  const culprit = failed.find(({ ID }) => message.endsWith(` task ${ID}`))
  if (culprit !== undefined) return `${message}: ${taskError(culprit)}`
  const last = latestTask(failed)
  return last === undefined ? message : `${message}; last error: ${taskError(last)}`
}
