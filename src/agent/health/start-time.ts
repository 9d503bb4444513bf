/**
 * Decides how long a task of a Compose project may take to become healthy. Compose never stops a
 * container that is slow to start, so published checks are often too short for a small machine.
 *
 * A task gets twice the time that an earlier one needed, or that one of its version ran out of.
 * Both times are kept in task statuses, and a node's own restarts inherit them, so they survive a
 * reboot, a partition, an update and a move to another node.
 */
import type { HealthCheck } from '../../runtime/health/health-check.ts'
import { PROJECT_LABEL } from '../../store/specs/spec.ts'
import { START_TIME_MAX_MS, slowStartError, startMessage } from '../../store/specs/start-time.ts'
import type { Service } from '../../store/tables/services.ts'
import { startTimesOf, type Task, type TaskStatus } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { startPaceMs } from './health-state.ts'

/** The time for a start, and what each of its stages adds to the task's status. */
export interface TimedStart {
  readonly allowedMs?: number
  readonly waiting: Partial<TaskStatus>
  succeeded(tookMs: number): Partial<TaskStatus>
  failed(healthError: string): Partial<TaskStatus>
}

/** Returns undefined if Docker Swarm's rules apply to the task. */
export function planStart(
  store: StoreView,
  task: Task,
  check: HealthCheck,
): TimedStart | undefined {
  const service = store.get('services', task.serviceId)
  if (service?.spec.Labels?.[PROJECT_LABEL] === undefined) return undefined
  let [neededMs, exceededMs] = [0, 0]
  for (const other of [task, ...store.find('tasks', 'serviceId', service.id)]) {
    const times = startTimesOf(other.status)
    neededMs = Math.max(neededMs, times.neededMs)
    if (other.specVersion === task.specVersion) exceededMs = Math.max(exceededMs, times.exceededMs)
  }
  const { startPeriodMs, retries, intervalMs } = check
  const maxMs = Math.max(START_TIME_MAX_MS, startPeriodMs + retries * intervalMs)
  const usualMs = Math.max(
    startPeriodMs + retries * startPaceMs(check),
    2 * neededMs,
    2 * exceededMs,
  )
  const allowedMs = mayFailEarly(service, task) ? Math.min(usualMs, maxMs) : maxMs
  return {
    allowedMs,
    waiting: { message: startMessage(allowedMs) },
    succeeded: (tookMs) => ({ startTimes: { neededMs: Math.ceil(tookMs), exceededMs: 0 } }),
    failed: (healthError) => ({
      err: `${healthError}; ${slowStartError({ allowedMs, maxMs })}`,
      startTimes: { neededMs, exceededMs: Math.ceil(allowedMs) },
    }),
  }
}

/**
 * A slow start must not use up a limited number of restarts. Such a task gets the longest time
 * immediately, unless that would delay a rollback.
 */
function mayFailEarly({ spec, updateStatus, canary }: Service, task: Task): boolean {
  const { Condition: condition, MaxAttempts: attempts = 0 } = task.spec.RestartPolicy ?? {}
  if ((condition !== 'none' && attempts === 0) || canary !== undefined) return true
  return updateStatus?.state === 'updating' && spec.UpdateConfig?.FailureAction === 'rollback'
}
