/** Decides whether a service meets a condition of `depends_on` at the moment. */
import { hasEnded, isJob, slotKey } from '../../api/problems/task-history.ts'
import { filterQuery, type SwarmApi } from '../../client/swarm-api.ts'
import type { Dependency } from '../../compose/start-order.ts'
import type { ServiceProgress } from './progress-state.ts'

export async function meetsCondition(
  api: SwarmApi,
  progress: ServiceProgress,
  condition: Dependency['condition'],
): Promise<boolean> {
  const { service, slots, tasks, done, desired } = progress
  if (condition === 'service_started') {
    return (
      done >= desired || tasks.some(({ Status }) => ['running', 'complete'].includes(Status.State))
    )
  }
  const { Global, GlobalJob } = service.Spec.Mode ?? {}
  // Zero replicas are the user's choice, whereas a global service merely has no node.
  if (desired === 0) return !(Global ?? GlobalJob)
  if (condition === 'service_completed_successfully')
    return (isJob(service) ? done : await completedSlots(api, progress)) >= desired
  if (isJob(service))
    return done >= desired || slots.some(({ Status }) => Status.State === 'running')
  // An update that is still in progress may yet be paused or rolled back.
  return progress.isConverged && done >= desired
}

/**
 * Counts the slots whose last result is a success of the current spec. After a return to an
 * earlier spec, that spec's old tasks are up to date again, but are not the last of their slots.
 */
async function completedSlots(api: SwarmApi, { service, tasks }: ServiceProgress): Promise<number> {
  const completed = tasks.filter(({ Status }) => Status.State === 'complete')
  if (completed.length === 0) return 0
  const all = await api.tasks(filterQuery({ service: [service.ID] }))
  const current = new Set(tasks.map(({ ID }) => ID))
  const results = all
    .filter((task) => hasEnded(task) || !current.has(task.ID))
    .toSorted((a, b) => a.Version.Index - b.Version.Index)
  const lastIds = new Map(results.map((task) => [slotKey(task), task.ID]))
  return completed.filter((task) => lastIds.get(slotKey(task)) === task.ID).length
}
