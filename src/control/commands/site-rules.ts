/** Checks a request for a service with `skein.replicas-per-site` against the rest of its spec. */
import { preconditionError } from '../../base/errors.ts'
import { pluralise } from '../../base/wording.ts'
import { AUTOSCALE_LABEL } from '../../store/specs/autoscale-policy.ts'
import { SITE_LABEL, siteOf } from '../../store/specs/node-labels.ts'
import { REPLICAS_MAX } from '../../store/specs/replicas.ts'
import { PER_SITE_LABEL, isPerSite, replicasPerSite } from '../../store/specs/site-replicas.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { isGlobal, serviceMode } from '../model/service-mode.ts'
import { sitesOf, siteState, countOf, totalCount, censusNote } from '../state/site-state.ts'
import { isUnassigned, shouldRun } from '../model/task-state.ts'
import { localMounts } from '../model/task-volumes.ts'

/** Returns why the service cannot have the label, if it has it. */
export function perSiteProblem(
  store: StoreView,
  spec: ServiceSpec,
  current?: ServiceSpec,
): string | undefined {
  const value = spec.Labels?.[PER_SITE_LABEL]
  if (value === undefined) return undefined
  const subject = `label ${PER_SITE_LABEL}`
  const isNew = value !== current?.Labels?.[PER_SITE_LABEL]
  if (isGlobal(spec) && isNew) {
    const reason = 'it already runs on every node; use a replicated mode, or remove the label'
    return `${subject} cannot be used in ${serviceMode(spec)} mode, because ${reason}`
  }
  const count = replicasPerSite(store, spec)
  if (count === undefined) return undefined
  if (spec.Labels?.[AUTOSCALE_LABEL] !== undefined)
    return `${subject} cannot be used with ${AUTOSCALE_LABEL}, which also sets the count`
  const sites = isNew ? sitesOf(store, { spec }).length : 0
  if (count * sites <= REPLICAS_MAX) return undefined
  return `${count} replicas at each of ${sites} sites exceed the limit of ${REPLICAS_MAX}`
}

/** A user's request for the spec `next`. `service` is undefined for a new service. */
interface SiteRequest {
  readonly next: ServiceSpec
  readonly service?: Service | undefined
  /** Whether a count of 1 was stated by the client, as opposed to being the default. */
  readonly hasCount?: boolean
  readonly isRollback?: boolean
  /** Skein's own client names the unavailable sites itself, once it has waited for the others. */
  readonly isSkeinClient?: boolean
}

/** Refuses a request whose count would not be applied. @throws FAILED_PRECONDITION */
export function assertSiteCountApplies(store: StoreView, request: SiteRequest): void {
  const conflict = countConflict(store, { ...request, hasCount: true })
  if (conflict !== undefined) throw preconditionError(conflict)
}

function countConflict(store: StoreView, request: SiteRequest): string | undefined {
  const { next, service, hasCount = false } = request
  const [perSite, requested] = [replicasPerSite(store, next), countOf(next)]
  if (perSite === undefined || (requested === 1 && !hasCount)) return undefined
  // Clients send back the count that they have read.
  if (service !== undefined && requested === totalCount(store, service)) return undefined
  return (
    `service ${next.Name} runs ${pluralise(perSite, 'replica')} at each site, so the count of ` +
    `${requested} does not apply; to scale it: skein service update --label-add ` +
    `${PER_SITE_LABEL}=N ${next.Name}`
  )
}

/** Returns the warnings for a service that is being created or updated. */
export function siteWarnings(store: StoreView, request: SiteRequest): string[] {
  const { next, service } = request
  if (!isPerSite(store, next)) {
    const wasBound = service !== undefined && isPerSite(store, service.spec)
    if (!wasBound || localMounts(next.TaskTemplate).length === 0) return []
    return [
      `without the label ${PER_SITE_LABEL}, the replicas of service ${next.Name} and their ` +
        'volumes may move to other sites',
    ]
  }
  const sites = sitesOf(store, { spec: next })
  const unavailable = sites.filter((site) => siteState(store, { spec: next }, site) !== 'available')
  const isReported = unavailable.length === 0 || request.isSkeinClient === true
  const warnings = [
    isReported ? undefined : `service ${next.Name} is ${censusNote({ sites, unavailable })}`,
    request.isRollback === true ? undefined : countConflict(store, request),
    sites.length === 0
      ? `service ${next.Name} gets no replicas until a node that meets its constraints has a ` +
        `site; to set one: skein node update --label-add ${SITE_LABEL}=NAME NODE`
      : undefined,
    service && sitelessWarning(store, service),
  ]
  return warnings.filter((warning) => warning !== undefined)
}

function sitelessWarning(store: StoreView, { id, spec }: Service): string | undefined {
  const tasks = store.find('tasks', 'serviceId', id).filter((task) => {
    return shouldRun(task) && !isUnassigned(task) && siteOf(store.get('nodes', task.nodeId)) === ''
  })
  if (tasks.length === 0 || isPerSite(store, spec)) return undefined
  return (
    `${pluralise(tasks.length, 'task')} of service ${spec.Name} will stop, because nodes without ` +
    `the label ${SITE_LABEL} get no replicas`
  )
}
