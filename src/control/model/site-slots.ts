/** Finds the sites of slots, and the slots and nodes of sites (docs/internals/slot.md#sites). */
import { siteOf } from '../../store/specs/node-labels.ts'
import { isPerSite, replicasPerSite } from '../../store/specs/site-replicas.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service, SiteSlots } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'

/** A plan, or a store on its own. */
export type SiteView = StoreView | (Pick<StoreView, 'get'> & { readonly store: StoreView })

interface Layout {
  readonly siteBySlot: ReadonlyMap<number, string>
  readonly slotsBySite: ReadonlyMap<string, readonly number[]>
}

const NO_SITES: readonly SiteSlots[] = []
const layouts = new WeakMap<readonly SiteSlots[], Layout>()

function layoutOf({ siteSlots = NO_SITES }: Pick<Service, 'siteSlots'>): Layout {
  const layout = layouts.get(siteSlots) ?? {
    siteBySlot: new Map(siteSlots.flatMap(({ site, slots }) => slots.map((slot) => [slot, site]))),
    slotsBySite: new Map(siteSlots.map(({ site, slots }) => [site, slots])),
  }
  layouts.set(siteSlots, layout)
  return layout
}

export function storeOf(view: SiteView): StoreView {
  return 'store' in view ? view.store : view
}

/** Returns undefined if the slot is not bound, or if the service does not have the label. */
export function siteOfSlot(view: SiteView, service: Service, slot: number): string | undefined {
  if (service.siteSlots === undefined || !isPerSite(storeOf(view), service.spec)) return undefined
  return layoutOf(service).siteBySlot.get(slot)
}

/** Returns the slots that the site should run, as far as they have been bound. */
export function slotsAt(view: SiteView, service: Service, site: string): readonly number[] {
  const count = replicasPerSite(storeOf(view), service.spec) ?? 0
  return layoutOf(service).slotsBySite.get(site)?.slice(0, count) ?? []
}

/** Returns the slots that one site, or by default every site, should run. */
export function slotsOfSites(view: SiteView, service: Service, site?: string): number[] {
  const sites = site === undefined ? (service.siteSlots ?? []).map((each) => each.site) : [site]
  return sites.flatMap((each) => slotsAt(view, service, each))
}

/** Returns the slot of a service that has only one, or only one at each site. */
export function onlySlot(service: Service, site: string | undefined): number | undefined {
  return site === undefined ? 1 : layoutOf(service).slotsBySite.get(site)?.[0]
}

/** Returns the nodes of a site, or all nodes if there is no site. */
export function nodesAt(view: SiteView, site: string | undefined): Node[] {
  const store = storeOf(view)
  const nodes = site === undefined ? store.list('nodes') : store.find('nodes', 'site', site)
  return nodes.flatMap(({ id }) => view.get('nodes', id) ?? [])
}

/** Whether a task or data that is bound to `site`, if to any, may be on the node. */
export function isAtSite(node: Node | undefined, site: string | undefined): boolean {
  return site === undefined || siteOf(node) === site
}
