/** Decides whether to try again when a task's image, runtime or network is unavailable. */
import { isSwarmError } from '../base/errors.ts'
import type { Semaphore } from '../base/semaphore.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import type { TaskPlan } from '../runtime/executor.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'

/** The peer that has the image may be briefly offline, or containerd may be starting. */
const RETRY_MS = 2_000

/** After this many attempts, the task is rejected and can be rescheduled. */
const ATTEMPTS_MAX = 5

const SLOW_RETRY_MS = 15_000

/**
 * Returns the delay before the next attempt, or undefined to reject the task. A task that the node
 * has restarted on its own keeps waiting, because no leader can replace it.
 */
export function planRetryDelayMs(
  { origin }: Pick<TaskRecord, 'origin'>,
  { error, attempt }: { readonly error: unknown; readonly attempt: number },
): number | undefined {
  if (!isSwarmError(error, 'UNAVAILABLE')) return undefined
  if (attempt < ATTEMPTS_MAX) return RETRY_MS
  return origin === 'local' ? SLOW_RETRY_MS : undefined
}

/**
 * Prepares a task. The first task to find its runtime down has already been planned, so it calls
 * `planAgain`, which waits for the runtime as any later task would.
 */
export async function prepareWithRetry(
  { runtimes, slots }: { readonly runtimes: Runtimes; readonly slots: Semaphore },
  plan: TaskPlan,
  {
    signal,
    planAgain,
  }: { readonly signal: AbortSignal; readonly planAgain: () => Promise<unknown> },
): Promise<void> {
  const prepare = (): Promise<void> => slots.run(signal, () => runtimes.prepare(plan, { signal }))
  try {
    await prepare()
  } catch (error) {
    if (!isSwarmError(error, 'UNAVAILABLE') || !runtimes.isFailing(plan.task.spec)) throw error
    await planAgain()
    await prepare()
  }
}
