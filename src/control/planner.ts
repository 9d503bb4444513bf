/**
 * One pass over what is dirty, all planners in order: nodes, constraints, then each service
 * (volumes, ports, tasks, update, history), then the scheduler over everything that waits for a
 * node. Synchronous and deterministic: store, observations, moment in; actions out.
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

/** What may need work. */
interface Dirty {
  readonly services: ReadonlySet<string>
  /** Nodes whose record changed. */
  readonly nodes: ReadonlySet<string>
}

/** Decides everything that `dirty` calls for. */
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
  for (const serviceId of inOrder(plan, dirty.services)) {
    const reason = planService(plan, serviceId, components.observations)
    if (reason !== undefined) blocked.set(serviceId, reason)
  }
  // What waits for a node can only be helped by a change, and changes leave dirt.
  if (dirty.services.size > 0 || dirty.nodes.size > 0) {
    scheduleTasks(plan, components.observations, blocked)
  }
}

/** The dirty services, oldest first: of two that want one port, the older has it. */
function inOrder(plan: Plan, serviceIds: ReadonlySet<string>): string[] {
  const age = (id: string): number => plan.get('services', id)?.meta.createdVersion ?? 0
  return [...serviceIds].toSorted((a, b) => age(a) - age(b) || (a < b ? -1 : 1))
}

function planNode(plan: Plan, nodeId: string): void {
  const node = plan.get('nodes', nodeId)
  if (node !== undefined) enforceConstraints(plan, node)
}

/** Returns why the service's endpoint cannot be had, if so. */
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
  // No task may be replaced or reaped before the location of its data is on record.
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
