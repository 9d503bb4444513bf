/**
 * The sites at which a service with `skein.replicas-per-site` runs, and its replica counts. Its
 * stored spec has the count for one site, and clients see the total. As in a global service, the
 * total leaves out the sites where nothing can run now, so a deployment does not wait for them.
 */
import { byName } from '../../base/wording.ts'
import type { FormatSource } from '../../store/format.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { withReplicas } from '../../store/specs/replicas.ts'
import { replicasPerSite } from '../../store/specs/site-replicas.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { STATUS_NAMES_MAX, namedList } from '../model/messages.ts'
import { isUsable } from '../model/node-condition.ts'
import { isJob, jobSize, replicasOf } from '../model/service-mode.ts'
import { nodesAt, siteOfSlot, type SiteView, slotsAt } from '../model/site-slots.ts'
import { serviceOnNode } from '../model/canaries.ts'
import { isUpToDate } from './outdated-tasks.ts'
import { hasCompleted } from './slots.ts'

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

export interface SiteCensus {
  readonly perSite: number
  readonly sites: readonly string[]
  /** The sites whose nodes are all down or drained. */
  readonly unavailable: readonly string[]
  /** The sites that a deployment waits for. If none is available, it waits for all of them. */
  readonly awaited: readonly string[]
  /** The replicas that should be running, or the completions that a job needs. */
  readonly total: number
}

/** Returns undefined for a service without the label. */
export function siteCensus(store: StoreView, service: Service): SiteCensus | undefined {
  const perSite = replicasPerSite(store, service.spec)
  if (perSite === undefined) return undefined
  const sites = sitesOf(store, service)
  const { available = [], unavailable = [] } = Object.groupBy(sites, (site) =>
    siteState(store, service, site),
  )
  if (available.length === 0)
    return { perSite, sites, unavailable, awaited: sites, total: perSite * sites.length }
  const total = perSite * available.length + completionsAt(store, service, unavailable)
  return { perSite, sites, unavailable, awaited: available, total }
}

/** Clients count a slot that has finished as done, wherever it is. */
function completionsAt(store: StoreView, service: Service, sites: readonly string[]): number {
  if (sites.length === 0) return 0
  const completed = store
    .find('tasks', 'serviceId', service.id)
    .filter((task) => hasCompleted(task) && isUpToDate(store, service, task))
  const slots = new Set(sites.flatMap((site) => slotsAt(store, service, site)))
  return slots.intersection(new Set(completed.map(({ slot }) => slot))).size
}

/** Returns the replicas of a replicated service, or the completions of a replicated job. */
export function totalCount(store: StoreView, service: Service): number {
  return siteCensus(store, service)?.total ?? countOf(service.spec)
}

export function countOf(spec: ServiceSpec): number {
  return isJob(spec) ? jobSize(spec).completions : replicasOf(spec)
}

/** Returns the spec with another number of replicas or completions. */
export function withCount(spec: ServiceSpec, count: number): ServiceSpec {
  if (!isJob(spec)) return withReplicas(spec, count)
  const MaxConcurrent = Math.min(Math.max(1, jobSize(spec).concurrent), count)
  return { ...spec, Mode: { ReplicatedJob: { MaxConcurrent, TotalCompletions: count } } }
}

/** Returns the spec to store, whichever count a client has sent with the label. */
export function withSiteCount(store: FormatSource, spec: ServiceSpec): ServiceSpec {
  const count = replicasPerSite(store, spec)
  return count === undefined ? spec : withCount(spec, count)
}

/** Says where the service does not run, if there is anything to say. */
export function censusNote({
  sites,
  unavailable,
}: Pick<SiteCensus, 'sites' | 'unavailable'>): string | undefined {
  if (sites.length === 0) return 'not running anywhere, because no site has a suitable node'
  if (unavailable.length === 0) return undefined
  return `waiting for ${namedList('site', unavailable, STATUS_NAMES_MAX)}, whose nodes are down or drained`
}
