/** The `/services*` routes, except for logs. */
import { withSiteCount } from '../../control/state/site-state.ts'
import { features } from '../../store/features.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import { withRunOptions } from '../../store/specs/run-options.ts'
import {
  formatForLabels,
  VOLUME_COPY_LABEL,
  invalidLabels,
} from '../../store/specs/service-labels.ts'
import type { Service } from '../../store/tables/services.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { wallTimeText } from '../../base/clock.ts'
import { assertCountApplies, autoscaleWarnings } from '../../control/commands/autoscale-rules.ts'
import { scheduleWarnings } from '../../control/commands/job-commands.ts'
import { droppedOptionWarnings } from '../../control/commands/mounts.ts'
import { pinAdvice, volumeLabelWarnings } from '../../control/volumes/volume-labels.ts'
import { earlierVersionWarnings } from '../../control/commands/file-references.ts'
import {
  limitationWarnings,
  networkWarnings,
  sctpWarnings,
} from '../../control/commands/limitations.ts'
import { localityWarnings } from '../../control/commands/locality-warnings.ts'
import { nameWarnings } from '../../control/commands/name-warnings.ts'
import { portAddressWarnings } from '../../control/commands/port-addresses.ts'
import {
  assertValidTemplates,
  nodeLabelWarnings,
} from '../../control/commands/service-templates.ts'
import { taskWarnings } from '../../control/commands/task-warnings.ts'
import { removeService, updateService } from '../../control/commands/commands.ts'
import { isAutoscaled } from '../../control/state/autoscaled-count.ts'
import { replicasOf, serviceMode, isJob } from '../../control/model/service-mode.ts'
import { serviceAdmission } from '../admission/gates.ts'
import { checkServiceBackups } from '../backups/backup-checks.ts'
import { assertValidSpecStrings, createServiceActions } from '../actions.ts'
import { toStoredForm, withSwapSettings } from './service-spec-json.ts'
import { serviceJson } from './service-json.ts'
import { Filters } from '../../http/filters.ts'
import { withImageLookup } from './image-lookup.ts'
import { pinImage, type PinnedSpec } from './image-pin.ts'
import { withKeptVolumes } from './image-volumes.ts'
import { findService } from '../lookup.ts'
import { requireManager, requireWriter } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'
import { jsonList } from '../../http/json-list.ts'
import { empty, json, type Reply } from '../../http/reply.ts'
import { flag, jsonBody, parameter, versionParameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { decodeServiceSpec, hasReplicaCount } from './service-schema.ts'
import { withAdoptedNetworks } from '../networks/unscoped-networks.ts'
import {
  credentialWarnings,
  withUpdateCredentials,
  withRequestCredentials,
} from './registry-credentials.ts'
import { rebalanceRoutes } from './rebalance-routes.ts'
import { generateServiceName } from './service-name.ts'
import { assertValidWasmService } from './wasm-services.ts'
import { SwarmError } from '../../base/errors.ts'
import { SCHEDULE_LABEL, SCHEDULE_OFF, cronExpression } from '../../store/specs/job-schedule.ts'
import { knownCounts, listedStore } from '../nodes/lost-contact.ts'
import { hasSameContainerName, isUnchangedJob, isUnchangedService } from './unchanged-services.ts'
import { standbyWarnings } from '../../control/volumes/standby-rules.ts'
import { currentTaskFilter } from '../standbys/standby-view.ts'
import { canaryWarnings } from '../../control/commands/canary-commands.ts'
import { serviceState, tasksAt } from '../../control/state/service-state.ts'
import { shownTasks } from '../../store/specs/standby.ts'
import { canaryRoutes } from './canary-routes.ts'
import { assertSiteCountApplies, siteWarnings } from '../../control/commands/site-rules.ts'

const SERVICE_FILTERS = ['id', 'name', 'label', 'mode', 'runtime'] as const

export function serviceRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('GET', '/services', 'read', (request) => list(components, request)),
    route('POST', '/services/create', 'change', (request) => create(components, request)),
    route('GET', '/services/{id}', 'read', (request) => {
      const { store } = requireManager(components)
      const service = findService(store, parameter(request, 'id'))
      return json(serviceJson(service, store, { insertDefaults: flag(request, 'insertDefaults') }))
    }),
    route('POST', '/services/{id}/update', 'change', (request) => update(components, request)),
    route('DELETE', '/services/{id}', 'change', (request) => remove(components, request)),
    ...rebalanceRoutes(components),
    ...canaryRoutes(components),
  ]
}

async function list(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const store = listedStore(components, requireManager(components).store)
  const filters = Filters.parse(request.query, SERVICE_FILTERS)
  filters.requireOneOf('mode', ['replicated', 'global', 'replicated-job', 'global-job'])
  const shown = await currentTaskFilter(components)
  const [withStatus, withState] = [flag(request, 'status'), flag(request, 'state')]
  const services = store.list('services').filter((service) => matches(service, filters))
  const stateOf = (service: Service) =>
    serviceState(store, service, undefined, shownTasks(tasksAt(store, service), shown))
  return await jsonList(services, (service) =>
    serviceJson(service, store, {
      counts: withStatus ? knownCounts(components.swarm, store, service, shown) : undefined,
      state: withState ? stateOf(service) : undefined,
    }),
  )
}

function matches(service: Service, filters: Filters): boolean {
  return (
    filters.prefix('id', service.id) &&
    filters.prefix('name', service.spec.Name) &&
    filters.labels('label', service.spec.Labels) &&
    filters.some('mode', (mode) => serviceMode(service.spec) === mode) &&
    filters.some(
      'runtime',
      (runtime) => runtime === (service.spec.TaskTemplate.Runtime ?? 'container'),
    )
  )
}

function specWarnings(store: StoreView, requested: ServiceSpec): readonly string[] {
  const spec = withSiteCount(store, requested)
  return [
    ...credentialWarnings(store, spec),
    ...taskWarnings(spec, features(store)),
    ...volumeLabelWarnings(store, spec),
    ...standbyWarnings(store, spec),
    ...sctpWarnings(store, spec),
    ...networkWarnings(store, spec),
    ...nameWarnings(store, spec),
  ]
}

async function create(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { store } = requireManager(components)
  const decoded = decodeServiceSpec(await jsonBody(request))
  const Name = decoded.Name || generateServiceName(store, request.requestId)
  const named = withRunOptions({ ...decoded, Name }, features(store))
  await assertValidCron(named)
  const withAuth = withRequestCredentials(withImageLookup(components, named), request)
  const withDigest = await pinImage(components, withAuth, request)
  const resolved = await withKeptVolumes(components, request, withDigest)
  assertValidWasmService(resolved.spec)
  const pinned = (await (await serviceAdmission(components, request))?.admit(resolved)) ?? resolved
  const spec = await withAdoptedNetworks(components, request, pinned.spec)
  await request.key?.admitService(spec)
  const warnings = [
    ...pinned.warnings,
    ...specWarnings(store, spec),
    ...limitationWarnings(store, spec),
    ...localityWarnings(store, spec),
    ...nodeLabelWarnings(store, spec),
    ...portAddressWarnings(store, spec),
    ...pinAdvice(store, withSiteCount(store, spec)),
    ...canaryWarnings(store, spec),
    ...(await checkServiceBackups(store, spec)),
    ...autoscaleWarnings(store, { next: spec }),
    ...siteWarnings(store, { next: spec, isSkeinClient: request.isSkeinClient }),
    ...scheduleWarnings(spec, request),
  ]
  const { id, actions } = createServiceActions(store, { spec, requestId: request.requestId })
  assertValidTemplates(store, spec)
  const minimumFormat = formatForLabels(spec.Labels)
  await requireWriter(components, request, { minimumFormat }).propose(actions)
  return json({ ID: id, ...(warnings.length === 0 ? {} : { Warnings: warnings }) }, 201)
}

async function update(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { store } = requireManager(components)
  const service = findService(store, parameter(request, 'id'))
  const version = versionParameter(request, 'service')
  const defaultReplicas = isAutoscaled(store, service.spec) ? replicasOf(service.spec) : 1
  const body = await jsonBody(request)
  const decoded = decodeServiceSpec(body, defaultReplicas)
  const completed = request.isSkeinClient ? decoded : withSwapSettings(decoded, service.spec)
  // An unchanged template gets its stored `RunOptions` back, even if their labels were removed.
  const stored = toStoredForm(completed, service.spec)
  const submitted = withRunOptions(stored, features(store))
  const rollback = request.query.get('rollback') === 'previous'
  const pinned = rollback
    ? { spec: submitted, warnings: [] }
    : await checkAndPin(components, request, { service, submitted })
  const adopted = await withAdoptedNetworks(components, request, pinned.spec)
  await request.key?.admitService(resultingSpec(service, { spec: adopted, rollback }))
  // Skein extensions for deployments.
  const maySkip = (name: string): boolean =>
    flag(request, name) && !rollback && version === versionOfSpec(service)
  const keepsRun = maySkip('skipUnchangedJob') && isUnchangedJob(store, service, adopted)
  if (keepsRun && hasSameContainerName(service.spec, adopted)) {
    return json({ Warnings: null, SkeinSkipped: true })
  }
  const candidate = { service, proposed: { spec: adopted, warnings: pinned.warnings }, rollback }
  const { spec, ...admitted } = await admitUpdate(components, request, candidate)
  const specs = { next: spec, current: service.spec }
  const resulting = resultingSpec(service, { spec, rollback })
  // A Skein extension for commands in which the user has typed the count.
  if (flag(request, 'requireReplicas')) assertCountApplies(store, specs)
  const warnings = [
    ...admitted.warnings,
    ...specWarnings(store, spec),
    ...droppedOptionWarnings(service.spec, spec),
    ...(await checkServiceBackups(store, resulting, service.spec)),
    ...limitationWarnings(store, resulting),
    ...localityWarnings(store, resulting),
    ...nodeLabelWarnings(store, resulting),
    ...portAddressWarnings(store, resulting, service.spec),
    ...(rollback
      ? earlierVersionWarnings(store, resulting)
      : [...autoscaleWarnings(store, specs), ...canaryWarnings(store, spec, service)]),
    ...checkSites(store, request, { next: resulting, service, body }),
    ...scheduleWarnings(resulting, { current: service.spec, isSkeinClient: request.isSkeinClient }),
  ]
  const Warnings = warnings.length === 0 ? null : warnings
  if (maySkip('skipUnchanged') && isUnchangedService(store, service, spec)) {
    return json({ Warnings, SkeinUnchanged: true })
  }
  if (!rollback) assertValidSpecStrings(spec, service.spec)
  assertValidTemplates(store, resulting, { service })
  const at = wallTimeText(components.clock.wallMs())
  const minimumFormat = formatForLabels(spec.Labels, service.spec.Labels)
  const { change } = requireWriter(components, request, { minimumFormat })
  // A Skein extension for the rollback of a stack.
  const skipsRun = flag(request, 'skipRun')
  await change(() =>
    updateService(store, { id: service.id, version, spec, rollback, skipsRun, keepsRun, at }),
  )
  return json({ Warnings, ...(keepsRun && { SkeinSkipped: true }) })
}

/** Completes and checks the spec of an update that is not a rollback. */
async function checkAndPin(
  components: ApiComponents,
  request: ApiRequest,
  { service, submitted }: { readonly service: Service; readonly submitted: ServiceSpec },
): ReturnType<typeof pinChangedImage> {
  const withLookup = withImageLookup(components, submitted, service)
  const requested = withUpdateCredentials(service, withLookup, request)
  await assertValidCron(requested, service.spec)
  const pinned = await pinChangedImage(components, request, { service, requested })
  assertValidWasmService(pinned.spec)
  return pinned
}

/** Returns the warnings about a service's sites. @throws FAILED_PRECONDITION */
function checkSites(
  store: StoreView,
  request: ApiRequest,
  { body, ...change }: { next: ServiceSpec; service: Service; body: unknown },
): readonly string[] {
  if (flag(request, 'requireReplicas')) assertSiteCountApplies(store, change)
  // Skein's own client sends 1 if a stack file has no count.
  const hasCount = !request.isSkeinClient && hasReplicaCount(body)
  const isRollback = request.query.get('rollback') === 'previous'
  return siteWarnings(store, {
    ...change,
    hasCount,
    isRollback,
    isSkeinClient: request.isSkeinClient,
  })
}

async function admitUpdate(
  components: ApiComponents,
  request: ApiRequest,
  { service, proposed, rollback }: { service: Service; proposed: PinnedSpec; rollback: boolean },
): Promise<PinnedSpec> {
  const admission = await serviceAdmission(components, request)
  if (admission === undefined) return proposed
  if (!rollback) return await admission.admit(proposed, service)
  return { ...proposed, warnings: await admission.admitRollback(service) }
}

/** A rollback ignores the spec that the client has sent. */
function resultingSpec(
  { previousSpec }: Service,
  { spec, rollback }: { readonly spec: ServiceSpec; readonly rollback: boolean },
): ServiceSpec {
  return rollback ? (previousSpec ?? spec) : spec
}

/**
 * Pins the image if the update changes it. An unchanged image stays pinned or unpinned as it was.
 */
async function pinChangedImage(
  components: ApiComponents,
  request: ApiRequest,
  { service, requested }: { readonly service: Service; readonly requested: Service['spec'] },
): Promise<PinnedSpec> {
  const { ContainerSpec: before, ImagePlatforms } = service.spec.TaskTemplate
  if (requested.TaskTemplate.ContainerSpec.Image === before.Image) {
    const keepsPlatforms =
      ImagePlatforms !== undefined && requested.TaskTemplate.Placement?.Platforms === undefined
    const TaskTemplate = {
      ...requested.TaskTemplate,
      ...(keepsPlatforms ? { ImagePlatforms } : {}),
    }
    const unchanged = { spec: { ...requested, TaskTemplate }, warnings: [] }
    return await withKeptVolumes(components, request, unchanged, service.spec)
  }
  const pinned = await pinImage(components, requested, request)
  return await withKeptVolumes(components, request, pinned, service.spec)
}

async function remove(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { store, propose } = requireWriter(components, request)
  const service = findService(store, parameter(request, 'id'))
  const actions = removeService(store, service.id)
  await propose(actions)
  return empty()
}

/**
 * Checks what the table of labels cannot: the fields of a new cron expression.
 * @throws INVALID_ARGUMENT
 */
async function assertValidCron(spec: ServiceSpec, current?: ServiceSpec): Promise<void> {
  for (const label of [...(isJob(spec) ? [SCHEDULE_LABEL] : []), VOLUME_COPY_LABEL]) {
    const expression = cronExpression(spec.Labels?.[label])
    const isNew = expression !== cronExpression(current?.Labels?.[label])
    if (expression === SCHEDULE_OFF || !isNew || invalidLabels(spec.Labels).has(label)) continue
    const { parseCron } = await import('../../formats/cron.ts')
    const parsed = parseCron({ expression, timezone: 'UTC' })
    if (typeof parsed !== 'string') continue
    const problem = `label ${label} "${expression}" is invalid: ${parsed}`
    throw new SwarmError('INVALID_ARGUMENT', `service "${spec.Name}": ${problem}`)
  }
}
