/** Lets optional features take part in starting a task, without the agent importing them. */
import type { TaskPlan } from '../runtime/executor.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import type { LocalPairs, PairCopies } from './standby/interfaces.ts'

/**
 * `admit` and `complete` run before every start of a task, but not when a running task is adopted.
 * An error rejects the task, unless `plan-retries.ts` retries it.
 */
export interface TaskHook {
  /** Runs once, before any task starts, with the records that an earlier daemon left. */
  recover?(records: readonly TaskRecord[]): Promise<void>
  /** Runs before the task's image is fetched. */
  admit?(record: TaskRecord, signal: AbortSignal): Promise<void>
  /** Runs when the image is ready, and returns the plan to use. */
  complete?(
    plan: TaskPlan,
    record: TaskRecord,
    signal: AbortSignal,
    onWaiting: TaskWait['onWaiting'],
  ): Promise<TaskPlan>
  /** Runs when this node first belongs to a pair, before any of the pair's tasks starts. */
  openPairCopies?(pairs: LocalPairs): Promise<PairCopies>
}

/** For a hook that delays a task. */
export interface TaskWait {
  readonly signal: AbortSignal
  /** Shows the reason in the task's status. */
  readonly onWaiting: (reason: string) => Promise<void>
}

type Planner = (record: TaskRecord, wait: TaskWait) => Promise<TaskPlan>

/** Returns a planner that runs the hooks, in order, before and after `build`. */
export function withHooks(hooks: readonly TaskHook[] | undefined, build: Planner): Planner {
  if (hooks === undefined) return build
  return async (record, wait) => {
    const { signal, onWaiting } = wait
    for (const hook of hooks) await hook.admit?.(record, signal)
    let plan = await build(record, wait)
    for (const hook of hooks) {
      plan = (await hook.complete?.(plan, record, signal, onWaiting)) ?? plan
    }
    return plan
  }
}
