/**
 * Chooses the slots to fill and to remove. The behaviour follows SwarmKit's
 * `manager/orchestrator/replicated` and `manager/orchestrator/jobs`.
 *
 * - A replicated service fills the lowest free numbers, and first those of slots that have data.
 * - A replicated job completes each slot once, and its spec limits how many run at a time. A task
 *   on a lost node is replaced, so a slot may do its work twice but counts once.
 * - With `skein.replicas-per-site`, each site has its own slots. A site that is down or drained
 *   keeps them, and its empty ones are filled when it returns.
 *
 * A global service is not scaled here, because each of its slots depends only on its node.
 */
import { setMember } from '../../base/set-member.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import { isBetweenRuns, activeRun } from '../../store/tables/schedule-status.ts'
import { TRANSACTION_ACTIONS_MAX } from '../../store/transactions/transaction.ts'
import type { Slot, SlotKey } from '../model/slot-index.ts'
import { unmetDependency } from '../state/site-dependencies.ts'
import { siteOfSlot, slotsAt } from '../model/site-slots.ts'
import { siteState } from '../state/site-state.ts'
import { chooseSlot } from '../slot/apply.ts'
import { shouldRun } from '../model/task-state.ts'
import { localVolumeNames } from '../model/task-volumes.ts'
import { slotsWithData, hasLocalData } from '../volumes/volume-records.ts'
import { isJob, iterationOf, isGlobal, replicasOf, jobSize } from '../model/service-mode.ts'
import type { ServiceWork } from '../plan/service-work.ts'
import { isOccupied, listSlots, isServing, occupants } from '../state/slots.ts'

/** Records a slot's state in the summary, from which the slots to fill are chosen. */
export function countSlot({ plan, service, summary }: ServiceWork, key: SlotKey): void {
  const slot = plan.slots.get(service.id, key)
  const site = siteOfSlot(plan, service, Number(key))
  if (site !== undefined) summary.countedSites.add(site)
  if (!isJob(service.spec)) return summary.occupied.set(key, slot !== undefined && isOccupied(slot))
  const tasks = slot?.tasks.filter((task) => task.jobIteration === iterationOf(service)) ?? []
  const isCompleted = tasks.some(({ status }) => status.state === 'complete')
  summary.occupied.set(key, tasks.length > 0)
  setMember(summary.active, key, !isCompleted && tasks.some(shouldRun))
}

/** Fills or removes slots until the service has its size. The summary must be complete. */
export function planScaling(work: ServiceWork): void {
  const { plan, service, summary } = work
  if (isGlobal(service.spec) || isBetweenRuns(service)) return
  if (isPerSite(plan.store, service.spec)) return fillSites(work)
  if (isJob(service.spec)) return fillJob(work)
  const missing = replicasOf(service.spec) - summary.occupied.size
  const displaced = displacedBySites(work)
  if (displaced.length > 0) fill(work, displaced)
  else if (missing > 0) fillReplicas(work, missing)
  else if (missing < 0) removeSurplus(work, -missing)
}

/**
 * Returns the empty slots to which a rollback from replicas per site returns. Their data is on
 * nodes without a site, so the sites got new slots, which then become surplus.
 */
function displacedBySites(work: ServiceWork): number[] {
  if (!returnsToLocalData(work)) return []
  const { plan, service, summary } = work
  const bound = new Set(service.siteSlots?.flatMap(({ slots }) => slots))
  const kept = slotsWithData(plan, service).slice(0, replicasOf(service.spec))
  return kept.filter((number) => !bound.has(number) && !summary.occupied.has(number))
}

/** Whether the service has been rolled back from replicas per site to a spec with local volumes. */
function returnsToLocalData({ plan, service }: ServiceWork): boolean {
  const { spec, previousSpec, updateStatus } = service
  if (!previousSpec || updateStatus?.state.startsWith('rollback') !== true) return false
  return isPerSite(plan.store, previousSpec) && localVolumeNames(spec).length > 0
}

function fill(work: ServiceWork, [first, ...others]: readonly number[]): void {
  if (first !== undefined) chooseSlot(work, first, { type: 'fill', others })
}

function fillReplicas(work: ServiceWork, missing: number): void {
  const { occupied } = work.summary
  const preferred = new Set(slotsWithData(work.plan, work.service))
  const count = Math.min(missing, TRANSACTION_ACTIONS_MAX + 1)
  const free = [...preferred].filter((number) => !occupied.has(number))
  const others = occupied.gaps(count).filter((number) => !preferred.has(number))
  fill(work, [...free, ...others].slice(0, count))
}

function fillJob(work: ServiceWork): void {
  const { active, occupied } = work.summary
  const { concurrent, completions } = jobSize(work.service.spec)
  const count = Math.min(concurrent - active.size, TRANSACTION_ACTIONS_MAX + 1)
  fill(
    work,
    occupied.gaps(count).filter((number) => number <= completions),
  )
}

/** Examines only the sites of the slots that have been counted since they were last filled. */
function fillSites(work: ServiceWork): void {
  const { plan, summary } = work
  const numbers = [...summary.countedSites].flatMap((site) => emptySlotsAt(work, site))
  if (plan.fitsAll(() => fill(work, numbers))) summary.countedSites.clear()
}

/** The limit on a job's concurrency applies to each site. */
function emptySlotsAt({ plan, service, summary }: ServiceWork, site: string): number[] {
  const numbers = slotsAt(plan, service, site)
  const empty = numbers.filter((number) => !summary.occupied.has(number))
  if (empty.length === 0 || siteState(plan, service, site) !== 'available') return []
  if (unmetDependency(plan.store, service, site) !== undefined) return []
  if (!isJob(service.spec)) return empty
  if (activeRun(service.scheduleStatus)?.omitted?.sites.includes(site) === true) return []
  const active = numbers.filter((number) => summary.active.has(number)).length
  return empty.slice(0, Math.max(0, jobSize(service.spec).concurrent - active))
}

/** Removes `count` slots. They are chosen once, even if removing them takes several passes. */
function removeSurplus(work: ServiceWork, count: number): void {
  const { summary } = work
  const chosen = summary.surplus.filter((key) => summary.occupied.has(key))
  const keys = chosen.length === count ? chosen : surplusSlots(work).map(({ key }) => key)
  summary.surplus = keys.every((key) => chooseSlot(work, key, { type: 'scale-down' })) ? [] : keys
}

/**
 * Chooses the slots to remove when scaling down. Slots on the nodes with the most replicas go
 * first, then slots that are not running. If the service has node-local data, the lowest-numbered
 * slots with data are kept instead.
 */
function surplusSlots(work: ServiceWork): Slot[] {
  const { plan, service } = work
  const occupied = listSlots(plan, service).filter(isOccupied)
  const replicas = replicasOf(service.spec)
  const hasData = occupied.some(({ live }) => live.some((task) => hasLocalData(plan, task)))
  if (hasData || returnsToLocalData(work)) {
    const withData = new Set(slotsWithData(plan, service))
    const rank = ({ number }: Slot): number => Number(!withData.has(number))
    return occupied.toSorted((a, b) => rank(a) - rank(b) || a.number - b.number).slice(replicas)
  }
  const servingRank = (slot: Slot): number =>
    Number(slot.live.some((task) => isServing(plan, task)))
  const runningFirst = occupied.toSorted(
    (a, b) => servingRank(b) - servingRank(a) || a.number - b.number,
  )
  const replicasPerNode = new Map<string, number>()
  const ranked = runningFirst.map((slot, order) => {
    const nodeId = occupants(slot).at(-1)?.nodeId ?? ''
    const indexOnNode = replicasPerNode.get(nodeId) ?? 0
    replicasPerNode.set(nodeId, indexOnNode + 1)
    // Unassigned slots are removed first, because removing them loses nothing.
    return { slot, order, copy: nodeId === '' ? Number.MAX_SAFE_INTEGER : indexOnNode }
  })
  const kept = ranked.toSorted((a, b) => a.copy - b.copy || a.order - b.order)
  return kept.slice(replicas).map(({ slot }) => slot)
}
