/** Works out `SkeinState` from the responses of daemons up to 0.4.0, which do not report it. */
import {
  finalTasks,
  hasEnded,
  hasFailed,
  isDesired,
  isJob,
  slotKey,
} from '../../api/problems/task-history.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'
import type { ServiceJson } from '../../api/services/service-json.ts'
import { stateJson, type StateJson } from '../../api/services/state-json.ts'
import type { TaskJson } from '../../api/services/task-json.ts'
import { filterQuery, type SwarmApi } from '../../client/swarm-api.ts'
import { isGlobal, jobSize, replicasOf } from '../../control/model/service-mode.ts'
import { judgeReadiness, type SlotOutcome } from '../../control/state/readiness.ts'

interface Responses {
  /** The tasks that are up to date. */
  readonly tasks: readonly TaskJson[]
  readonly nodes: readonly NodeJson[]
}

export async function servicesWithState(
  api: SwarmApi,
  ids: readonly string[],
  { tasks, nodes }: Responses,
): Promise<ServiceJson[]> {
  // After a rollback, a slot's old tasks are up to date again while its latest task is not.
  const all = tasks.some(hasEnded) ? await api.tasks(filterQuery({ service: ids })) : tasks
  // Read the services last, so that a failed task is never seen without the update it is part of.
  const services = await api.services({ ...filterQuery({ id: ids }), status: 'true' })
  return services.map((service) => {
    const isOwn = ({ ServiceID }: TaskJson): boolean => ServiceID === service.ID
    const SkeinState = stateOf(service, all.filter(isOwn), { tasks: tasks.filter(isOwn), nodes })
    return { ...service, SkeinState }
  })
}

function stateOf(service: ServiceJson, all: readonly TaskJson[], responses: Responses): StateJson {
  const { Spec: spec, ServiceStatus: counts, UpdateStatus: update } = service
  const slots = latestSlots(all, responses)
  const completed = isJob(service) ? (counts?.CompletedTasks ?? 0) : successes(all, responses)
  const replicas = isJob(service) ? jobSize(spec).completions : replicasOf(spec)
  const phase = service.SkeinSchedule ? 'scheduled' : service.SkeinCanary && 'canary'
  return stateJson(
    judgeReadiness({
      spec,
      phase: service.SkeinHold ? 'held' : phase,
      update: update && { state: update.State },
      slots,
      desired: isGlobal(spec) ? nodeCount(service, slots.length, responses) : replicas,
      completed,
    }),
  )
}

/** Until a global service has tasks, every active node is assumed to be eligible. */
function nodeCount(service: ServiceJson, slotCount: number, { nodes }: Responses): number {
  const { CompletedTasks = 0, DesiredTasks = 0 } = service.ServiceStatus ?? {}
  const active = nodes.filter(
    ({ Status, Spec }) => Status.State === 'ready' && Spec.Availability === 'active',
  )
  // Only the canaries have up-to-date tasks.
  return Math.max(slotCount, service.SkeinCanary ? DesiredTasks : CompletedTasks) || active.length
}

function latestSlots(all: readonly TaskJson[], { tasks, nodes }: Responses): SlotOutcome[] {
  const final = new Set(finalTasks(all).map(({ ID }) => ID))
  const usable = nodes.filter(
    ({ Status, Spec }) => Status.State !== 'down' && Spec.Availability !== 'drain',
  )
  const usableIds = new Set([undefined, ...usable.map(({ ID }) => ID)])
  const latest = tasks.filter((task) => {
    if (final.has(task.ID)) return usableIds.has(task.NodeID) || task.Slot !== undefined
    return isDesired(task) && (usableIds.has(task.NodeID) || isJobDone(task))
  })
  return [...new Map(latest.map((task) => [slotKey(task), task])).values()].map((task) => {
    const ending = hasFailed(task) ? 'failed' : 'succeeded'
    const progress = task.Status.State === 'running' ? 'running' : 'starting'
    return { taskId: task.ID, state: final.has(task.ID) ? ending : progress }
  })
}

function isJobDone({ JobIteration, Status }: TaskJson): boolean {
  return JobIteration !== undefined && Status.State === 'complete'
}

/** Counts the slots whose last result is a success of the current spec. */
function successes(all: readonly TaskJson[], { tasks }: Responses): number {
  const current = new Set(tasks.map(({ ID }) => ID))
  const results = all
    .filter((task) => hasEnded(task) || !current.has(task.ID))
    .toSorted((a, b) => a.Version.Index - b.Version.Index)
  const last = [...new Map(results.map((task) => [slotKey(task), task])).values()]
  return last.filter(({ ID, Status }) => current.has(ID) && Status.State === 'complete').length
}
