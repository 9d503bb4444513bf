/** The sites at which a service with `skein.replicas-per-site` runs, and their states. */
import { byName } from '../../base/wording.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { isUsable } from '../model/node-condition.ts'
import { nodesAt, siteOfSlot, type SiteView } from '../model/site-slots.ts'
import { serviceOnNode } from '../model/canaries.ts'

/**
 * A site is `absent` if none of its nodes meets the service's constraints, and `unavailable` if all
 * those that do are down or drained.
 */
type SiteState = 'available' | 'unavailable' | 'absent'

/** A stored service, or the spec that a user has requested. */
type Subject = Service | Pick<Service, 'spec'>

/** New constraints apply only to the canaries until they are promoted. */
function suits(subject: Subject, node: Node): boolean {
  const { spec } = 'id' in subject ? serviceOnNode(subject, node) : subject
  return meetsPlacement(spec.TaskTemplate, node)
}

export function siteState(view: SiteView, subject: Subject, site: string): SiteState {
  const nodes = nodesAt(view, site).filter((node) => suits(subject, node))
  if (nodes.length === 0) return 'absent'
  return nodes.some(isUsable) ? 'available' : 'unavailable'
}

/** Whether the slot is bound to a site at which nothing can run at the moment. */
export function awaitsItsSite(view: SiteView, service: Service, slot: number): boolean {
  const site = siteOfSlot(view, service, slot)
  return site !== undefined && siteState(view, service, site) !== 'available'
}

/** Returns the sites at which the service runs, sorted by name. It examines every node. */
export function sitesOf(store: StoreView, subject: Subject): string[] {
  const nodes = store.list('nodes').filter((node) => suits(subject, node))
  return [...new Set(nodes.map(siteOf))].filter((site) => site !== '').toSorted(byName)
}
