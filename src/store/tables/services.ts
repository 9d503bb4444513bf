/** The table of services. */
import { isDeepStrictEqual } from 'node:util'
import { withoutUndefined } from '../../base/without-undefined.ts'
import {
  fields,
  identifier,
  listOf,
  maybe,
  natural,
  oneOf,
  record,
  text,
} from '../transactions/shape.ts'
import { featuresAt } from '../features.ts'
import { PER_SITE_LABEL } from '../specs/site-replicas.ts'
import type { MountSpec, ServiceSpec, UpdateConfig } from '../specs/spec.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { networkAttachments, type NetworkAttachment, type VirtualAddress } from './networks.ts'
import { rebalanceStatus, type RebalanceStatus } from './rebalance-status.ts'
import { scheduleStatus, type ScheduleStatus } from './schedule-status.ts'

/** A port as the allocator assigned it. */
export interface AllocatedPort {
  readonly name?: string
  readonly protocol: 'tcp' | 'udp' | 'sctp'
  readonly targetPort: number
  readonly publishedPort: number
  readonly publishMode: 'ingress' | 'host'
  /**
   * The addresses and subnets from the label `skein.publish`; absent for all addresses. Nodes read
   * this copy, because a removed port outlives its entry in the label until the allocator has run.
   */
  readonly addresses?: readonly string[]
}

/** Where the node-local volumes of a slot were when a backup was made. */
export interface SavedVolumes {
  readonly slot: number
  /** Empty if the backup does not record it. */
  readonly hostname: string
  readonly volumes: readonly string[]
}

const CANARY_STATES = ['updating', 'waiting', 'offline', 'unmatched'] as const

/** The first phase of an update (`control/services/canary-phase.ts`). */
export interface CanaryPhase {
  /** Only `waiting` means that all canaries are running. */
  readonly state: (typeof CANARY_STATES)[number]
  /** The spec versions after this index have not been promoted. */
  readonly sinceIndex: number
}

/** The slots that are bound to a site. If it needs fewer, it runs the first ones. */
export interface SiteSlots {
  readonly site: string
  readonly slots: readonly number[]
}

/** A service: its spec, its allocated resources, and the progress of its update. */
export interface Service extends StoredObject {
  readonly spec: ServiceSpec
  /**
   * Raft index of the last change to `spec`, other than by the autoscaler. Tasks record the version
   * they were created from.
   */
  readonly specVersion: number
  readonly previousSpec?: ServiceSpec
  readonly previousSpecVersion?: number
  /**
   * Makes a proposal with a new spec keep `previousSpec`, and any `updateStatus` that it has. It is
   * not stored. With `replicas`, the previous spec also gets the new replica count, so that rolling
   * back the update does not undo the scaling. With `rollback`, the spec that is being restored
   * replaces the failed one as the previous spec. Requires the `amendedUpdates` feature.
   */
  readonly amendsUpdate?: true | 'replicas' | 'rollback'
  /**
   * The value of `specVersion` before the user's last update. If it equals the current
   * `specVersion`, that update changed nothing. An automatic rollback sets it to the version that
   * it restores, which distinguishes it from a user's rollback. For display only.
   */
  readonly updatedFrom?: number
  /**
   * Absent until the allocator has seen `spec`. `allocatedFor` is the `specVersion` it reflects.
   */
  readonly endpoint?: {
    readonly ports: readonly AllocatedPort[]
    readonly allocatedFor: number
    /** Absent or empty with endpoint mode `dnsrr` or without an overlay network. */
    readonly virtualAddresses?: readonly VirtualAddress[]
    /** The spec's networks, resolved to IDs. Absent if there are none. */
    readonly networks?: readonly NetworkAttachment[]
  }
  /**
   * A job's iteration count and the start of its last run (RFC 3339). Requires the `jobs` feature.
   */
  readonly jobStatus?: {
    readonly iteration: number
    readonly lastExecution: string
    /**
     * Present if a backup or the rollback of a stack has restored the job, whose spec had already
     * run. The job gets no tasks until it is updated.
     */
    readonly restored?: { readonly completed: number }
  }
  /**
   * Present if the job has a schedule, or had one before its last update. It then gets tasks only
   * while a run is in progress. Requires the `scheduledJobs` feature.
   */
  readonly scheduleStatus?: ScheduleStatus
  /**
   * Present while a restored service waits for its data (`control/volumes/restored-volumes.ts`).
   */
  readonly awaitedVolumes?: readonly SavedVolumes[]
  /**
   * It only grows, and applies while the spec has the label `skein.replicas-per-site`. Requires the
   * `siteReplicas` feature.
   */
  readonly siteSlots?: readonly SiteSlots[]
  /**
   * When a user requested a rebalance (RFC 3339). The leader removes it when that rebalance ends.
   * Requires the `rebalancing` feature, as does `rebalanceStatus`.
   */
  readonly rebalanceRequest?: string
  readonly rebalanceStatus?: RebalanceStatus
  /**
   * Present while only the canaries may run `spec`. The other tasks keep `previousSpec`. Requires
   * the `canaries` feature.
   */
  readonly canary?: CanaryPhase
  readonly updateStatus?: {
    readonly state:
      | 'updating'
      | 'paused'
      | 'completed'
      | 'rollback_started'
      | 'rollback_paused'
      | 'rollback_completed'
    readonly startedAt: string
    readonly completedAt?: string
    /** Set if only the slots that missed the update are paused. Requires `returningNodes`. */
    readonly isLate?: true
    /** The task whose failure paused or undid the update. Older leaders do not record it. */
    readonly taskId?: string
    readonly message: string
  }
}

/** Returns the rollback configuration during and after a rollback, and otherwise the update's. */
export function activeUpdateConfig({ spec, updateStatus }: Service): UpdateConfig | undefined {
  return updateStatus?.state.startsWith('rollback') ? spec.RollbackConfig : spec.UpdateConfig
}

/** The minimum shape of a list of {@link AllocatedPort}s. */
export const allocatedPorts = listOf(
  fields({
    protocol: oneOf(['tcp', 'udp', 'sctp']),
    targetPort: natural,
    publishedPort: natural,
    publishMode: oneOf(['ingress', 'host']),
    addresses: maybe(listOf(text)),
  }),
)

/** The minimum shape of a task template. */
export const taskTemplate = fields({
  ContainerSpec: fields({ Image: text }),
  Placement: maybe(fields({ Constraints: maybe(listOf(text)) })),
})

/** The key in the `volume` index that stands for all names with a template. */
export const TEMPLATED_VOLUME = '{{'

/** The sources of the service's volume mounts. */
function volumeKeys({ spec }: Service): readonly string[] {
  const { Mounts: mounts } = spec.TaskTemplate.ContainerSpec
  // The shape of a stored service does not cover its mounts.
  if (!Array.isArray(mounts)) return []
  const volumes = (mounts as readonly (MountSpec | null)[]).filter((m) => m?.Type === 'volume')
  const names = volumes.flatMap((mount) => (typeof mount?.Source === 'string' ? mount.Source : []))
  return [
    ...new Set(names.map((name) => (name.includes(TEMPLATED_VOLUME) ? TEMPLATED_VOLUME : name))),
  ]
}

export const services: TableDefinition<Service, 'name' | 'port' | 'volume'> = {
  indexes: { name: (service) => service.spec.Name, port: portKeys, volume: volumeKeys },
  unique: {
    index: 'name',
    conflictMessage: (service) => `service "${service.spec.Name}": name is taken`,
  },
  shape: fields({
    id: identifier,
    spec: fields({
      Name: text,
      TaskTemplate: taskTemplate,
      Mode: maybe(record),
      EndpointSpec: maybe(fields({ Ports: maybe(listOf(fields({ TargetPort: natural }))) })),
    }),
    endpoint: maybe(
      fields({
        ports: allocatedPorts,
        allocatedFor: natural,
        virtualAddresses: maybe(listOf(fields({ networkId: identifier, address: text }))),
        networks: networkAttachments,
      }),
    ),
    jobStatus: maybe(fields({ iteration: natural, lastExecution: text })),
    scheduleStatus,
    awaitedVolumes: maybe(listOf(fields({ slot: natural, hostname: text, volumes: listOf(text) }))),
    siteSlots: maybe(listOf(fields({ site: text, slots: listOf(natural) }))),
    rebalanceRequest: maybe(text),
    rebalanceStatus,
    canary: maybe(fields({ state: oneOf(CANARY_STATES), sinceIndex: natural })),
    updateStatus: maybe(fields({ state: text, startedAt: text, message: text })),
  }),
  complete: completeService,
}

/** Key of the `port` index of services and nodes, such as `tcp/8080`. */
export function portKey(port: Pick<AllocatedPort, 'protocol' | 'publishedPort'>): string {
  return `${port.protocol}/${port.publishedPort}`
}

/** Returns the keys of the ports that a service holds or requests by number. */
function portKeys({ spec, endpoint }: Service): readonly string[] {
  const requested = (spec.EndpointSpec?.Ports ?? []).flatMap((port) => {
    const [protocol, publishedPort] = [port.Protocol ?? 'tcp', port.PublishedPort]
    // The table's shape does not check these fields.
    const isValid = typeof protocol === 'string' && typeof publishedPort === 'number'
    return isValid && publishedPort !== 0 ? [{ protocol, publishedPort }] : []
  })
  return [...(endpoint?.ports ?? []), ...requested].map(portKey)
}

/**
 * Sets the service's spec version and previous spec. A new spec clears the previous update's
 * status, and that of a rebalance that has ended.
 */
function completeService(proposed: Service, before: Service | undefined, format: number): Service {
  const amends = featuresAt(format).amendedUpdates && proposed.amendsUpdate !== undefined
  const service = amends ? without(proposed, ['amendsUpdate']) : proposed
  const rest = without(service, ['previousSpec', 'previousSpecVersion', 'updateStatus'])
  const { updateStatus, meta } = service
  if (before === undefined) return { ...rest, specVersion: meta.version }
  const changed = !isDeepStrictEqual(service.spec, before.spec)
  const stale = changed && !amends && isDeepStrictEqual(updateStatus, before.updateStatus)
  return {
    ...(changed && rest.rebalanceStatus?.state !== 'running'
      ? without(rest, ['rebalanceStatus'])
      : rest),
    ...withoutUndefined({ updateStatus: stale ? undefined : updateStatus }),
    ...(changed && !amends
      ? { previousSpec: before.spec, previousSpecVersion: before.specVersion }
      : previousSpecFields(before, amends ? proposed : undefined)),
    specVersion: changed ? meta.version : before.specVersion,
  }
}

function previousSpecFields(
  service: Service,
  amendment: Service | undefined,
): Pick<Service, 'previousSpec' | 'previousSpecVersion'> {
  const { previousSpecVersion } = service
  const kept = amendment?.amendsUpdate === 'rollback' ? service.spec : service.previousSpec
  const isScaled = kept !== undefined && amendment?.amendsUpdate === 'replicas'
  const previousSpec = isScaled ? withScaleOf(kept, amendment.spec) : kept
  return withoutUndefined({ previousSpec, previousSpecVersion })
}

function withScaleOf(spec: ServiceSpec, { Mode, Labels }: ServiceSpec): ServiceSpec {
  const perSite = Labels?.[PER_SITE_LABEL]
  return {
    ...spec,
    ...(Mode && { Mode }),
    ...(perSite !== undefined && { Labels: { ...spec.Labels, [PER_SITE_LABEL]: perSite } }),
  }
}

/** Returns `object` without the fields in `names`. */
function without<T extends object, K extends keyof T & string>(
  object: T,
  names: readonly K[],
): Omit<T, K> {
  const entries = Object.entries(object).filter(([name]) => !names.some((other) => other === name))
  return Object.fromEntries(entries) as Omit<T, K>
}
