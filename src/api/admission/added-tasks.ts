/** Recognises the updates that start tasks although they leave the task template as it is. */
import { isDeepStrictEqual } from 'node:util'
import { autoscalePolicyOf, withEffectiveCount } from '../../control/state/autoscaled-count.ts'
import { isJob, jobSize, replicasOf } from '../../control/model/service-mode.ts'
import { SCHEDULE_OFF, hasSchedule, jobSchedule } from '../../store/specs/job-schedule.ts'
import { rebalancesAutomatically } from '../../store/specs/service-labels.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'

/** Whether the leader may start tasks, now or later, that it would not start without the update. */
export function addsTasks(store: StoreView, service: Service, next: ServiceSpec): boolean {
  if (isPerSite(store, next) !== isPerSite(store, service.spec)) return true
  if (isJob(next)) return addsRuns(service, withEffectiveCount(store, next))
  const { spec: current, updateStatus } = service
  const count = replicasOf(withEffectiveCount(store, next, current))
  // Every change to a service resumes its paused update.
  const resumesUpdate = count > 0 && updateStatus?.state.endsWith('paused') === true
  return (
    count > replicasOf(current) ||
    resumesUpdate ||
    scalesFurther(store, service, next) ||
    (rebalancesAutomatically(next.Labels) && !rebalancesAutomatically(current.Labels))
  )
}

function addsRuns({ spec: current }: Service, next: ServiceSpec): boolean {
  if (!hasSchedule(next.Labels)) return true
  if (jobSize(next).completions > jobSize(current).completions) return true
  const [before, after] = [jobSchedule(current.Labels), jobSchedule(next.Labels)]
  if (after.expression === SCHEDULE_OFF) return false
  // The time limit is the only setting that does not decide when a run starts.
  return !isDeepStrictEqual({ ...before, timeoutMs: after.timeoutMs }, after)
}

function scalesFurther(store: StoreView, { spec: current }: Service, next: ServiceSpec): boolean {
  const [before, after] = [autoscalePolicyOf(store, current), autoscalePolicyOf(store, next)]
  if (after === undefined || after.max <= replicasOf(current)) return false
  if (before === undefined || after.max > before.max) return true
  return after.targets.some(({ resource, percent }) => {
    return !before.targets.some((old) => old.resource === resource && old.percent <= percent)
  })
}
