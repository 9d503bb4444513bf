/**
 * Orchestrates the services and jobs that have `skein.replicas-per-site`. As in a global service,
 * each slot is planned on its own: it is filled if its site should run it, and removed if not. A
 * site that is down or drained keeps its slots, and its empty ones are filled when it returns.
 */
import type { Task } from '../../store/tables/tasks.ts'
import type { SlotKey } from '../indexes/slot-index.ts'
import { currentSlot, isActive, jobOrchestrator } from '../orchestrator/jobs.ts'
import { removeSlot, replicatedOrchestrator } from '../orchestrator/replicated.ts'
import { planUpdate, trackUpdate } from '../orchestrator/rolling-update.ts'
import { jobSize } from '../orchestrator/service-mode.ts'
import type { Orchestrator, ServiceContext, ServiceWork } from '../orchestrator/service-work.ts'
import { createReplicas, isLost } from '../orchestrator/slots.ts'
import { planRebalance } from '../rebalancing/rebalance.ts'
import { evict } from '../scheduler/constraint-enforcer.ts'
import { isStandby, isUnassigned, shouldRun } from '../task-state.ts'
import { activeRun, isBetweenRuns } from '../../store/tables/schedule-status.ts'
import { isAtSite, siteOfSlot, slotsAt } from './site-slots.ts'
import { siteState } from './site-state.ts'
import { unmetDependency } from './site-dependencies.ts'

export const siteOrchestrator: Orchestrator = {
  planSlots(work) {
    const { plan, service, summary } = work
    const wanted = removeUnwanted(work)
    replicatedOrchestrator.planSlots({ ...work, slotKeys: new Set(wanted.keys()) })
    const empty = [...wanted].filter(([slot, site]) => {
      return !summary.occupied.has(slot) && mayStartAt(work, site)
    })
    createReplicas(
      plan,
      service,
      empty.map(([slot]) => slot),
    )
    trackUpdate(work)
  },
  planService(work) {
    planUpdate(work)
    planRebalance(work)
  },
}

export const siteJobOrchestrator: Orchestrator = {
  planSlots(work) {
    const wanted = removeUnwanted(work)
    jobOrchestrator.planSlots({ ...work, slotKeys: new Set(wanted.keys()) })
    if (isBetweenRuns(work.service)) return
    const numbers = [...new Set(wanted.values())].flatMap((site) => nextJobSlots(work, site))
    createReplicas(work.plan, work.service, numbers)
  },
  planService: () => undefined,
}

/** Removes the changed slots that no site should run. Returns the others, with their sites. */
function removeUnwanted({ plan, service, slotKeys }: ServiceWork): Map<number, string> {
  const wanted = new Map<number, string>()
  for (const key of slotKeys) {
    const [number, slot] = [Number(key), plan.slots.get(service.id, key)]
    const site = siteOfSlot(plan, service, number)
    const isWanted =
      site !== undefined &&
      slotsAt(plan, service, site).includes(number) &&
      siteState(plan, service, site) !== 'absent'
    if (isWanted) wanted.set(number, site)
    else if (slot !== undefined) removeSlot(plan, slot)
  }
  return wanted
}

function mayStartAt({ plan, service }: ServiceContext, site: string): boolean {
  if (siteState(plan, service, site) !== 'available') return false
  return unmetDependency(plan.store, service, site) === undefined
}

/** The limit on a job's concurrency applies to each site. */
function nextJobSlots(work: ServiceWork, site: string): number[] {
  const { plan, service } = work
  if (!mayStartAt(work, site)) return []
  if (activeRun(service.scheduleStatus)?.omitted?.sites.includes(site) === true) return []
  const numbers = slotsAt(plan, service, site)
  const active = numbers.filter((number) => isActive(currentSlot(work, number))).length
  const free = Math.max(0, jobSize(service.spec).concurrent - active)
  return numbers.filter((number) => currentSlot(work, number) === undefined).slice(0, free)
}

/**
 * Updates `Task.site` after the label has been added or removed, which restarts nothing. Also stops
 * the tasks whose nodes are no longer at their site.
 */
export function enforceSites({ plan, service }: ServiceContext, keys: Iterable<SlotKey>): void {
  if (service.siteSlots === undefined) return
  for (const key of keys) {
    const site = siteOfSlot(plan, service, Number(key))
    for (const task of plan.slots.get(service.id, key)?.all.filter(shouldRun) ?? []) {
      // A standby is retired by its own planner, and a lost task is replaced like any other.
      const isExempt = isUnassigned(task) || isStandby(task) || isLost(plan, task)
      if (task.site !== site) plan.maybePut('tasks', withSite(task, site))
      else if (!isExempt && !isAtSite(plan.get('nodes', task.nodeId), site))
        evict(plan, task, `assigned node is no longer at site ${site}`)
    }
  }
}

function withSite({ site: _site, ...task }: Task, site: string | undefined): Task {
  return site === undefined ? task : { ...task, site }
}
