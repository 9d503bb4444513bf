/**
 * Binds slots to sites. A binding is never changed or removed, so that a slot's number and its data
 * stay with one site for as long as the service exists.
 */
import { siteOf } from '../../store/specs/node-labels.ts'
import { REPLICAS_MAX } from '../../store/specs/replicas.ts'
import { replicasPerSite } from '../../store/specs/site-replicas.ts'
import type { Service } from '../../store/tables/services.ts'
import { slotVolumesId } from '../../store/tables/slot-volumes.ts'
import type { ServiceWork } from '../plan/service-work.ts'
import { listSlots } from '../state/slots.ts'
import type { Plan } from '../plan/plan.ts'
import { isUnassigned } from '../model/task-state.ts'
import { slotsAt } from '../model/site-slots.ts'
import { siteState, sitesOf } from '../state/site-state.ts'

/**
 * Gives each of the service's sites enough slots. Returns false if the slots must wait for the next
 * pass. Until a new binding is in the store, the slot's own data would count as another site's.
 */
export function bindSlots({ plan, service: { id }, summary }: ServiceWork): boolean {
  const service = plan.get('services', id)
  const count = service && replicasPerSite(plan.store, service.spec)
  if (service === undefined || count === undefined) return true
  const lacksSlots = (site: string): boolean =>
    slotsAt(plan, service, site).length < count && siteState(plan, service, site) !== 'absent'
  const isDue = [...(summary.changedSites ?? sitesOf(plan.store, service))].some(lacksSlots)
  if (isDue && !plan.fitsAll(() => extendBindings(plan, service, count))) return false
  summary.changedSites = new Set()
  return plan.get('services', id) === service
}

function extendBindings(plan: Plan, service: Service, count: number): void {
  const { siteSlots: before = [] } = service
  const bySite = new Map(before.map(({ site, slots }) => [site, [...slots]]))
  const bound = new Set(before.flatMap(({ slots }) => slots))
  const boundBefore = bound.size
  const bind = (slot: number, site: string): void => {
    const slots = bySite.get(site) ?? []
    slots.push(slot)
    bySite.set(site, slots)
    bound.add(slot)
  }
  const used = usedSlots(plan, service)
  for (const [slot, site] of used) if (site !== '' && !bound.has(slot)) bind(slot, site)
  let next = 1
  for (const site of sitesOf(plan.store, service)) {
    while ((bySite.get(site)?.length ?? 0) < count && bound.size < REPLICAS_MAX) {
      while (bound.has(next) || used.has(next)) next += 1
      bind(next, site)
    }
  }
  if (bound.size === boundBefore) return
  const siteSlots = [...bySite].map(([site, slots]) => ({ site, slots }))
  plan.maybePut('services', { ...service, siteSlots })
}

/**
 * Returns the site, or '', of each slot that has data or a task on a node. That includes the data
 * of a removed service of the same name. The slots that most deserve to be kept come first.
 */
function usedSlots(plan: Plan, service: Service): Map<number, string> {
  const siteOfNode = (nodeId: string): string => siteOf(plan.get('nodes', nodeId))
  // The leader may not have released all records of the removed service yet.
  const withData = plan.store
    .list('slotVolumes')
    .filter(({ id, slot }) => id === slotVolumesId(service.spec.Name, slot))
    .filter(({ serviceId }) => serviceId === service.id || !plan.get('services', serviceId))
    .map(({ slot, site, current }) => [slot, site ?? siteOfNode(current.nodeId)] as const)
  const placed = listSlots(plan, service).flatMap(({ number, live }) => {
    const task = live.findLast((each) => !isUnassigned(each))
    return task === undefined ? [] : [[number, siteOfNode(task.nodeId)] as const]
  })
  const [dataSites, taskSites] = [new Map(withData), new Map(placed)]
  const rank = (slot: number): number =>
    2 * Number(!dataSites.has(slot)) + Number(!taskSites.has(slot))
  const slots = [...new Map([...placed, ...withData])]
  return new Map(slots.toSorted(([a], [b]) => rank(a) - rank(b) || a - b))
}
