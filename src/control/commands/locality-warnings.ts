/** Warns if `skein.locality` is missing, can have no effect, or would cut callers off. */
import { byName } from '../../base/wording.ts'
import { LOCALITY_LABEL, localityOf } from '../../store/specs/locality.ts'
import { SITE_LABEL, siteOf } from '../../store/specs/node-labels.ts'
import { PER_SITE_LABEL, isPerSite } from '../../store/specs/site-replicas.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { WARNING_NAMES_MAX, namedList } from '../model/messages.ts'
import { isJob } from '../model/service-mode.ts'
import { meetsPlacement } from '../model/constraints.ts'
import { persistentMounts } from '../model/task-volumes.ts'

export function localityWarnings(store: StoreView, spec: ServiceSpec): readonly string[] {
  const locality = localityOf(spec.Labels)
  if (locality !== 'site' && servesSiteData(store, spec)) {
    return [
      `service ${spec.Name} keeps separate data at each site, but a caller may reach another ` +
        `site's replica; to prevent that, set the label ${LOCALITY_LABEL}=site`,
    ]
  }
  if (locality === undefined) return []
  const problem =
    uselessReason(store, spec) ?? (locality === 'site' ? uncoveredSites(store, spec) : undefined)
  return problem === undefined ? [] : [`label ${LOCALITY_LABEL}=${locality} ${problem}`]
}

/** A job, such as a migration, has no callers. */
function servesSiteData(store: StoreView, spec: ServiceSpec): boolean {
  if (!isPerSite(store, spec) || isJob(spec) || !isReachable(spec)) return false
  return persistentMounts(spec.TaskTemplate).some((mount) => mount.ReadOnly !== true)
}

function isReachable(spec: ServiceSpec): boolean {
  const networks = [...(spec.TaskTemplate.Networks ?? []), ...(spec.Networks ?? [])]
  const hasNames = networks.some(({ Target }) => Target !== 'host' && Target !== 'none')
  const isBalanced = (spec.EndpointSpec?.Ports ?? []).some((port) => port.PublishMode !== 'host')
  return hasNames || isBalanced
}

function uselessReason(store: StoreView, spec: ServiceSpec): string | undefined {
  if (!isReachable(spec)) {
    return 'has no effect, because the service has no overlay network and no port in ingress mode'
  }
  if (store.list('nodes').some((node) => siteOf(node) !== '')) return undefined
  const advice = `set it with: skein node update --label-add ${SITE_LABEL}=NAME NODE`
  return `has no effect until nodes have the label ${SITE_LABEL}; ${advice}`
}

function uncoveredSites(store: StoreView, spec: ServiceSpec): string | undefined {
  const nodes = store.list('nodes').filter((node) => node.spec.Availability !== 'drain')
  const sites = new Set(nodes.map(siteOf))
  const eligible = nodes.filter((node) => meetsPlacement(spec.TaskTemplate, node))
  const covered = new Set(eligible.map(siteOf))
  const replicas = spec.Mode?.Replicated?.Replicas
  if (replicas !== undefined && replicas > 0 && !isPerSite(store, spec) && covered.size > 1) {
    const advice = `use ${PER_SITE_LABEL} or global mode`
    return `refuses callers at a site without a replica, and this service may not get one at each site; ${advice}`
  }
  // Unlabelled nodes, such as the managers, often have no callers.
  const missing = [...sites.difference(covered)].filter((site) => site !== '').toSorted(byName)
  if (missing.length === 0) return undefined
  const subject = namedList('site', missing, WARNING_NAMES_MAX)
  return `refuses all callers at ${subject}, where no node meets the service's constraints`
}
