/**
 * Converts services and their endpoints to Docker's API format.
 * Source: `npm run compare`: 254, 258, 356.
 */
import {
  censusNote,
  siteCensus,
  withCount,
  type SiteCensus,
} from '../../control/state/site-state.ts'
import type { KnownCounts } from '../nodes/lost-contact.ts'
import { unservedNodes } from '../../control/commands/port-addresses.ts'
import { customIngress } from '../../control/allocator/ingress.ts'
import { holdAdvice, holdReason } from '../../control/volumes/restored-volumes.ts'
import { isJob, iterationOf } from '../../control/model/service-mode.ts'
import { withTemplateDefaults } from '../../control/model/task-template.ts'
import { toIpv6Address, deriveIpv6Prefix, isIpv6Network } from '../../store/ipv6.ts'
import type { Network } from '../../store/tables/networks.ts'
import type { AllocatedPort, Service } from '../../store/tables/services.ts'
import type { ServiceSpec, UpdateConfig } from '../../store/specs/spec.ts'
import { effectiveTemplate } from '../../store/specs/job-schedule.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import { spiffeId } from '../../store/specs/spiffe-id.ts'
import { identitySettings } from '../../store/spiffe-authority.ts'
import type { StoreView } from '../../store/view.ts'
import { backupsJson, type BackupJson } from './backup-json.ts'
import { rebalanceJson, type RebalanceJson } from './rebalance-json.ts'
import { scheduleJson, type ScheduleJson } from './schedule-json.ts'
import { specJson } from './service-spec-json.ts'
import type { ObjectJson } from '../object-json.ts'
import { outstandingNodes, outstandingText } from '../../control/state/late-slots.ts'
import { canaryJson, type CanaryJson } from './canary-json.ts'
import { stateJson, type StateJson } from './state-json.ts'
import type { Readiness } from '../../control/state/readiness.ts'

export interface PortJson {
  readonly Protocol: string
  readonly TargetPort: number
  readonly PublishedPort: number
  readonly PublishMode: string
  /**
   * Absent for all addresses. A service lists the addresses and subnets that it asks for, and a
   * task lists the matching addresses of its node.
   */
  readonly SkeinAddresses?: readonly string[] | undefined
  readonly Name?: string | undefined
  readonly SkeinUnservedNodes?: readonly string[]
}

export interface ServiceJson extends ObjectJson {
  readonly Spec: ServiceSpec
  readonly Endpoint: {
    readonly Spec: ServiceSpec['EndpointSpec']
    readonly Ports?: readonly PortJson[]
    readonly VirtualIPs?: ReturnType<typeof virtualAddresses>
  }
  readonly ServiceStatus?: ReturnType<typeof countsJson>
  /** Present in a list that was requested with `state=true`. */
  readonly SkeinState?: StateJson | undefined
  readonly UpdateStatus?: ReturnType<typeof updateStatusJson>
  readonly JobStatus?: ReturnType<typeof jobStatusJson>
  /** Present while a restored service waits for its volumes. */
  readonly SkeinHold?: { readonly Reason: string; readonly Advice: string } | undefined
  /** Present while only the canaries of an update may run `Spec`. */
  readonly SkeinCanary?: CanaryJson | undefined
  /** Present if a rebalance has been requested, or one has run since the last update. */
  readonly SkeinRebalance?: RebalanceJson | undefined
  /** Present if some nodes were down or paused during an update, and still lack it. */
  readonly SkeinOutstanding?:
    | { readonly NodeIDs: readonly string[]; readonly Message: string }
    | undefined
  /** Present with the label `skein.replicas-per-site`. The count in `Spec` is then the total. */
  readonly SkeinSites?: SitesJson | undefined
  readonly SkeinBackups?: readonly BackupJson[] | undefined
  readonly SkeinSchedule?: ScheduleJson | undefined
  readonly SkeinSpiffeID?: string | undefined
  readonly PreviousSpec?: ServiceSpec | undefined
}

interface SitesJson {
  readonly ReplicasPerSite: number
  readonly Sites: readonly string[]
  /** The sites whose nodes are all down or drained. */
  readonly Unavailable: readonly string[]
  readonly Message?: string | undefined
}

const IPV4_BITS = 32
const IPV6_BITS = 128

/** Formats a service. `insertDefaults` fills in the settings that the user omitted. */
export function serviceJson(
  service: Service,
  store: StoreView,
  options: {
    readonly insertDefaults?: boolean
    readonly counts?: KnownCounts | undefined
    readonly state?: Readiness | undefined
  } = {},
): ServiceJson {
  const { spec } = service
  // Tools such as shepherd compare `Spec` with `PreviousSpec` to learn whether their update changed
  // anything, so the two must be equal after a no-op update.
  const previousSpec = service.updatedFrom === service.specVersion ? spec : service.previousSpec
  const census = siteCensus(store, service)
  const counted = census === undefined ? spec : withCount(spec, census.total)
  const visibleSpec = options.insertDefaults === true ? withServiceDefaults(counted) : counted
  const path = spec.TaskTemplate.RunOptions?.identity
  const outstanding = outstandingJson(store, service)
  return {
    ID: service.id,
    Version: { Index: versionOfSpec(service) },
    CreatedAt: service.meta.createdAt,
    UpdatedAt: service.meta.updatedAt,
    Spec: specJson(visibleSpec),
    PreviousSpec: previousSpec && specJson(previousSpec === spec ? counted : previousSpec),
    Endpoint: endpointJson(service, store),
    UpdateStatus: updateStatusJson(service.updateStatus, outstanding?.Message),
    JobStatus: jobStatusJson(service),
    ServiceStatus: countsJson(options.counts),
    SkeinState: options.state && stateJson(options.state),
    SkeinHold: holdJson(service),
    SkeinCanary: canaryJson(service),
    SkeinOutstanding: outstanding,
    SkeinSites: census && sitesJson(census),
    SkeinRebalance: rebalanceJson(service),
    SkeinSchedule: scheduleJson(service),
    SkeinBackups: backupsJson(store, service.id),
    SkeinSpiffeID: path && spiffeId(identitySettings(store).trustDomain, path),
  }
}

/** Formats a port with Docker's field names. */
export function portJson(port: AllocatedPort): PortJson {
  return {
    Name: port.name,
    Protocol: port.protocol,
    TargetPort: port.targetPort,
    PublishedPort: port.publishedPort,
    PublishMode: port.publishMode,
    SkeinAddresses: port.addresses,
  }
}

function servicePortJson(port: AllocatedPort, { spec }: Service, store: StoreView): PortJson {
  if (port.addresses === undefined) return portJson(port)
  const names = unservedNodes(store, spec, port).map(({ description }) => description.hostname)
  return { ...portJson(port), SkeinUnservedNodes: names.toSorted() }
}

function endpointJson(service: Service, store: StoreView): ServiceJson['Endpoint'] {
  if (service.endpoint === undefined) return { Spec: {} }
  const ports = service.endpoint.ports.map((port) => servicePortJson(port, service, store))
  const addresses = virtualAddresses(service, store)
  if (ports.length === 0 && addresses.length === 0) return { Spec: {} }
  return {
    Spec: { Mode: 'vip', ...service.spec.EndpointSpec },
    ...(ports.length === 0 ? {} : { Ports: ports }),
    ...(addresses.length === 0 ? {} : { VirtualIPs: addresses }),
  }
}

/**
 * Returns an address for the service's published ports. Clients such as Prometheus look for one on
 * the ingress network. The ports are open on every node, so one ready manager's address is used.
 * That address may not serve a port that has its own addresses.
 */
function publishedAddresses({ endpoint }: Service, store: StoreView) {
  const isPublished = endpoint?.ports.some(
    ({ publishMode, addresses }) => publishMode === 'ingress' && addresses === undefined,
  )
  const node = store.list('nodes').find(({ spec, status }) => {
    return spec.Role === 'manager' && status.state === 'ready'
  })
  if (isPublished !== true || node === undefined) return []
  const bits = node.advertiseHost.includes(':') ? IPV6_BITS : IPV4_BITS
  const NetworkID = customIngress(store)?.id ?? store.cluster()?.id
  return [{ NetworkID, Addr: `${node.advertiseHost}/${bits}` }]
}

/** Lists IPv4 addresses first, because clients that expect one address use the first. */
function virtualAddresses(service: Service, store: StoreView) {
  const all = service.endpoint?.virtualAddresses ?? []
  const ipv4 = all.map(({ networkId, address }) => ({
    NetworkID: networkId,
    Addr: withPrefix(address, store.get('networks', networkId)),
  }))
  const ipv6 = all.flatMap(({ networkId, address }) => {
    const network = store.get('networks', networkId)
    if (!isIpv6Network(network)) return []
    return ipv6WithPrefix(address, network, store).map((Addr) => ({ NetworkID: networkId, Addr }))
  })
  return [...publishedAddresses(service, store), ...ipv4, ...ipv6]
}

/** Appends the network's prefix length to an address: `10.0.1.2/24`. */
export function withPrefix(address: string, network: Network | undefined): string {
  return `${address}/${network?.subnet?.split('/')[1] ?? IPV4_BITS}`
}

/**
 * Like {@link withPrefix}, but for the IPv6 address derived from an IPv4 one. Empty outside a
 * cluster.
 */
export function ipv6WithPrefix(
  address: string,
  network: Network | undefined,
  store: StoreView,
): readonly string[] {
  const cluster = store.cluster()
  if (cluster === undefined) return []
  const bits = IPV6_BITS - IPV4_BITS + Number(network?.subnet?.split('/')[1] ?? IPV4_BITS)
  return [`${toIpv6Address(deriveIpv6Prefix(cluster.id), address)}/${bits}`]
}

function outstandingJson(store: StoreView, service: Service): ServiceJson['SkeinOutstanding'] {
  const nodes = outstandingNodes(store, service)
  if (nodes.length === 0) return undefined
  return { NodeIDs: nodes.map(({ id }) => id), Message: outstandingText(nodes) }
}

function sitesJson(census: SiteCensus): SitesJson {
  const { perSite: ReplicasPerSite, sites: Sites, unavailable: Unavailable } = census
  return { ReplicasPerSite, Sites, Unavailable, Message: censusNote(census) }
}

function updateStatusJson(status: Service['updateStatus'], note: string | undefined) {
  if (status === undefined) return undefined
  // Older clients read the ID of the failed task from the end of the other states' messages.
  const hasNote =
    note !== undefined && (status.state === 'updating' || status.state.endsWith('completed'))
  return {
    State: status.state,
    StartedAt: status.startedAt,
    CompletedAt: status.completedAt,
    Message: hasNote ? `${status.message}; ${note}` : status.message,
  }
}

export function holdJson(service: Service): Record<'Reason' | 'Advice', string> | undefined {
  const Reason = holdReason(service)
  return Reason === undefined ? undefined : { Reason, Advice: holdAdvice(service.spec.Name) }
}

function jobStatusJson(service: Service) {
  if (!isJob(service.spec)) return undefined
  const LastExecution = service.jobStatus?.lastExecution ?? service.meta.createdAt
  return { JobIteration: iterationJson(iterationOf(service)), LastExecution }
}

/** Formats a job iteration. Like Go's JSON encoding, it omits a zero. */
export function iterationJson(iteration: number): { readonly Index?: number } {
  return iteration === 0 ? {} : { Index: iteration }
}

function countsJson(counts: KnownCounts | undefined) {
  if (counts === undefined) return undefined
  return {
    RunningTasks: counts.runningTasks,
    DesiredTasks: counts.desiredTasks,
    CompletedTasks: counts.completedTasks,
    ...(counts.unknownTasks > 0 && { SkeinUnknownTasks: counts.unknownTasks }),
  }
}

const UPDATE_DEFAULTS: UpdateConfig = {
  Parallelism: 1,
  FailureAction: 'pause',
  Monitor: 5_000_000_000,
  MaxFailureRatio: 0,
  Order: 'stop-first',
}

/** Returns the effective spec (`?insertDefaults=true`). */
function withServiceDefaults(spec: ServiceSpec): ServiceSpec {
  return {
    ...spec,
    TaskTemplate: withTemplateDefaults(isJob(spec) ? effectiveTemplate(spec) : spec.TaskTemplate),
    UpdateConfig: { ...UPDATE_DEFAULTS, ...spec.UpdateConfig },
    RollbackConfig: { ...UPDATE_DEFAULTS, ...spec.RollbackConfig },
    EndpointSpec: { Mode: 'vip', ...spec.EndpointSpec },
  }
}
