/**
 * Holds back the first start of a spec at a site until the service's dependencies are met there. A
 * deployment cannot do that for a site that is offline or does not exist yet.
 *
 * No task of the current spec is created at a site that is held, so any such task shows that the
 * wait is over. Scheduled runs have their own check (`features/schedules/dependencies.ts`).
 */
import { at } from '../../base/assert.ts'
import {
  AFTER_LABEL,
  jobDependencies,
  type JobDependency,
} from '../../store/specs/job-dependencies.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { STATUS_NAMES_MAX, namedList } from '../model/messages.ts'
import { isDirty } from './outdated-tasks.ts'
import { isJob, iterationOf } from '../model/service-mode.ts'
import { isSameTemplate } from '../model/task-template.ts'
import { shouldRun, withoutStandbys } from '../model/task-state.ts'
import { siteOfSlot } from '../model/site-slots.ts'
import { serviceState, tasksAt } from './service-state.ts'
import { siteState, countOf, siteCensus } from './site-state.ts'

export function awaitsDependency(store: StoreView, service: Service, slot: number): boolean {
  const site = siteOfSlot(store, service, slot)
  return site !== undefined && unmetDependency(store, service, site) !== undefined
}

/** Returns why the site must not start the service's spec yet, if it must not. */
export function unmetDependency(
  store: StoreView,
  service: Service,
  site: string,
): { readonly name: string; readonly problem: string } | undefined {
  const dependencies = jobDependencies(service.spec.Labels)
  if (dependencies.length === 0 || service.scheduleStatus !== undefined) return undefined
  const tasks = withoutStandbys(tasksAt(store, service, site))
  if (tasks.some((task) => endsWait(store, service, task))) return undefined
  for (const dependency of dependencies) {
    const problem = problemOf(store, dependency, site)
    if (problem !== undefined) return { name: dependency.name, problem }
  }
  return undefined
}

/** Explains the waits of the available sites, one for each cause. */
export function dependencyWaits(
  store: StoreView,
  service: Service,
): { readonly reason: string; readonly advice: string }[] {
  if (jobDependencies(service.spec.Labels).length === 0) return []
  if (service.jobStatus?.restored !== undefined || countOf(service.spec) === 0) return []
  const waits = (siteCensus(store, service)?.sites ?? []).flatMap((site) => {
    const unmet = unmetDependency(store, service, site)
    return unmet && siteState(store, service, site) === 'available' ? { ...unmet, site } : []
  })
  const causes = Map.groupBy(waits, ({ name, problem }) => `${name} ${problem}`)
  const command = `skein service update --label-rm ${AFTER_LABEL} ${service.spec.Name}`
  return [...causes].map(([cause, alike]) => {
    const sites = alike.map(({ site }) => site)
    const place = namedList('site', sites, STATUS_NAMES_MAX)
    const { name } = at(alike, 0)
    const verb = store.find('services', 'name', name).length > 0 ? 'fix' : 'create'
    return {
      reason: `waiting at ${place}, because its dependency ${cause}`,
      advice: `${verb} ${name}; to stop waiting: ${command}`,
    }
  })
}

/** Whether the task shows that its site has the current spec, or the one being rolled back. */
function endsWait(store: StoreView, service: Service, task: Task): boolean {
  const { spec, previousSpec = spec, specVersion, updateStatus } = service
  // A site that has missed both specs of a rollback receives an ordinary late update.
  const isUndone =
    updateStatus?.state.startsWith('rollback') === true &&
    [spec, previousSpec].some(({ TaskTemplate }) => isSameTemplate(task.spec, TaskTemplate))
  if (isUndone) return true
  if (isJob(spec)) return task.jobIteration === iterationOf(service)
  if (task.specVersion >= specVersion) return true
  // After a return to an earlier spec, that spec's history is up to date again.
  const mayRun = shouldRun(task) || task.specVersion >= (service.previousSpecVersion ?? 0)
  return mayRun && !isDirty(store, service, task)
}

function problemOf(
  store: StoreView,
  { name, mustComplete }: JobDependency,
  site: string,
): string | undefined {
  const [service] = store.find('services', 'name', name)
  if (service === undefined) return 'does not exist'
  const { spec, scheduleStatus, jobStatus } = service
  if (!isPerSite(store, spec) || siteState(store, service, site) === 'absent') return undefined
  // Neither kind of job has a run that the site could wait for.
  if (scheduleStatus !== undefined || jobStatus?.restored !== undefined) return undefined
  const { isCompleted, isFinished, running } = serviceState(store, service, site)
  if (mustComplete) return isCompleted ? undefined : 'has not completed'
  return isFinished || running > 0 ? undefined : 'is not ready'
}
