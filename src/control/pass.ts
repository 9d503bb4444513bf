/**
 * Runs all planners once over the dirty objects, in order: nodes, constraints, each service
 * (volumes, ports, tasks, update, history), and finally the scheduler for all pending tasks. A pass
 * is synchronous and deterministic: its actions depend only on the store, the leader's in-memory
 * observed state (`Observations`) and the plan's context.
 */
import type { Service } from '../store/tables/services.ts'
import { enforceConstraints } from './scheduler/constraint-enforcer.ts'
import { allocateEndpoint } from './allocator/endpoints.ts'
import { planGlobal } from './orchestrator/global.ts'
import { planJob } from './orchestrator/jobs.ts'
import { reapNetworks } from './commands/network-commands.ts'
import { allocateNetworks } from './allocator/networks.ts'
import type { NodePlanner } from './node-planner.ts'
import type { Plan } from './plan.ts'
import { planReplicated } from './orchestrator/replicated.ts'
import { scheduleTasks } from './scheduler/scheduler.ts'
import { serviceMode } from './orchestrator/service-mode.ts'
import type { Observations } from './observations.ts'
import { reapOrphans, reapTasks } from './orchestrator/task-reaper.ts'
import { recordVolumes, releaseVolumes } from './volumes/volume-records.ts'

/** The objects that may need reconciling. */
interface Dirty {
  readonly services: ReadonlySet<string>
  /** Nodes whose record changed. */
  readonly nodes: ReadonlySet<string>
}

/** Adds the changes for all dirty objects to `plan`. */
export function planPass(
  plan: Plan,
  dirty: Dirty,
  components: { readonly nodes: NodePlanner; readonly observations: Observations },
): void {
  components.nodes.plan(plan)
  allocateNetworks(plan)
  reapNetworks(plan)
  for (const nodeId of [...dirty.nodes].toSorted()) planNode(plan, nodeId)
  const blocked = new Map<string, string>()
  for (const serviceId of oldestFirst(plan, dirty.services)) {
    const reason = planService(plan, serviceId, components.observations)
    if (reason !== undefined) blocked.set(serviceId, reason)
  }
  // A pending task can only become schedulable through a change, and every change marks something
  // dirty, so the scheduler is skipped when nothing is dirty.
  if (dirty.services.size > 0 || dirty.nodes.size > 0) {
    scheduleTasks(plan, components.observations, blocked)
  }
}

/** Sorts services oldest first, so that the older one wins when two request the same port. */
function oldestFirst(plan: Plan, serviceIds: ReadonlySet<string>): string[] {
  const createdVersion = (id: string): number => plan.get('services', id)?.meta.createdVersion ?? 0
  return [...serviceIds].toSorted(
    (a, b) => createdVersion(a) - createdVersion(b) || (a < b ? -1 : 1),
  )
}

function planNode(plan: Plan, nodeId: string): void {
  const node = plan.get('nodes', nodeId)
  if (node !== undefined) enforceConstraints(plan, node)
}

/** Plans the changes for one service. Returns the reason if its endpoint cannot be allocated. */
function planService(
  plan: Plan,
  serviceId: string,
  observations: Observations,
): string | undefined {
  const service = plan.get('services', serviceId)
  if (service === undefined) {
    reapOrphans(plan, serviceId)
    releaseVolumes(plan, serviceId)
    return undefined
  }
  // No task may be replaced or reaped until the location of its data has been recorded.
  if (!recordVolumes(plan, service)) return undefined
  const blocked = allocateEndpoint(plan, service)
  const current = plan.get('services', serviceId) ?? service
  if (current.awaitedVolumes === undefined) orchestrate(plan, current, observations)
  reapTasks(plan, current)
  return blocked
}

function orchestrate(plan: Plan, service: Service, observations: Observations): void {
  switch (serviceMode(service.spec)) {
    case 'replicated':
      planReplicated({ plan, service, observations })
      return
    case 'global':
      planGlobal({ plan, service, observations })
      return
    case 'replicated-job':
    case 'global-job':
      planJob({ plan, service, observations })
      return
  }
}
