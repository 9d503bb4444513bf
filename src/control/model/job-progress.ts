import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { iterationOf } from './service-mode.ts'

/** Counts the slots that have completed in the current iteration. */
export function completedCount(service: Service, tasks: readonly Task[]): number {
  const restored = service.jobStatus?.restored
  if (restored !== undefined) return restored.completed
  const current = tasks.filter((task) => task.jobIteration === iterationOf(service))
  const completed = current.filter(({ status }) => status.state === 'complete')
  return new Set(completed.map((task) => (task.slot === 0 ? task.nodeId : task.slot))).size
}
