/** Decides whether to try again when a task's image, runtime or network is unavailable. */
import { isSwarmError } from '../base/errors.ts'
import type { Semaphore } from '../base/semaphore.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import type { TaskPlan } from '../runtime/executor.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'
import type { RunnerComponents } from './runner-components.ts'

/** The peer that has the image may be briefly offline, or containerd may be starting. */
const RETRY_MS = 2_000

/** After this many attempts, the task is rejected and can be rescheduled. */
const ATTEMPTS_MAX = 5

const SLOW_RETRY_MS = 15_000

/** Counts the failed attempts to plan one task. */
export class PlanRetries {
  readonly #isCutOff: RunnerComponents['isCutOff']
  #attempts = 0
  #cutOffAttempts = 0

  constructor(isCutOff: RunnerComponents['isCutOff']) {
    this.#isCutOff = isCutOff
  }

  /**
   * Returns the delay before the next attempt, or undefined to reject the task. A task waits
   * while no leader could replace it, because the node is cut off or has restarted the task on its
   * own. An outage therefore does not fail an update.
   */
  async nextDelayMs(
    { origin }: Pick<TaskRecord, 'origin'>,
    error: unknown,
    signal: AbortSignal,
  ): Promise<number | undefined> {
    const isTransient = isSwarmError(error, 'UNAVAILABLE')
    // An image is also "not found" if the nodes that have it are out of reach.
    if (!isSwarmError(error, 'UNAVAILABLE', 'NOT_FOUND', 'TIMED_OUT')) return undefined
    if ((await this.#isCutOff?.(signal)) === true) {
      this.#attempts = 0
      this.#cutOffAttempts += 1
      return this.#cutOffAttempts < ATTEMPTS_MAX ? RETRY_MS : SLOW_RETRY_MS
    }
    // After an earlier failure, the link may have returned only just now.
    if (!isTransient && this.#attempts + this.#cutOffAttempts === 0) return undefined
    this.#attempts += 1
    if (this.#attempts < ATTEMPTS_MAX) return RETRY_MS
    return origin === 'local' && isTransient ? SLOW_RETRY_MS : undefined
  }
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
