/** Decides whether a service can be autoscaled, and what its targets are relative to. */
import { preconditionError } from '../../base/errors.ts'
import { pluralise } from '../../base/wording.ts'
import { AUTOSCALE_LABEL, parseAutoscalePolicy } from '../../store/specs/autoscale-policy.ts'
import type { AutoscaleTarget, ScaledResource } from '../../store/specs/autoscale-policy.ts'
import { PARTITION_LABEL, partitionContract } from '../../store/specs/partition-contract.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { StoreView } from '../../store/view.ts'
import { autoscalePolicyOf, isAutoscaled, withEffectiveCount } from '../state/autoscaled-count.ts'
import { replicasOf, serviceMode } from '../model/service-mode.ts'
import { formatVolumes, localMounts } from '../model/task-volumes.ts'

/** A load that is within this fraction of its target causes no scaling. */
export const TOLERANCE = 0.1

const ONE_CORE = 1_000_000_000
const RESOURCE_FIELDS = { cpu: 'NanoCPUs', memory: 'MemoryBytes' } as const

/** The usage of one task that counts as 100%. */
export interface Baseline {
  readonly kind: 'reservation' | 'limit' | 'core'
  /** Billionths of a core, or bytes. It is 0 for memory without a reservation or a limit. */
  readonly amount: number
}

export function baselineOf(spec: ServiceSpec, resource: ScaledResource): Baseline {
  const reserved = spec.TaskTemplate.Resources?.Reservations?.[RESOURCE_FIELDS[resource]] ?? 0
  if (reserved > 0) return { kind: 'reservation', amount: reserved }
  const limit = limitOf(spec, resource)
  if (limit > 0 || resource === 'memory') return { kind: 'limit', amount: limit }
  return { kind: 'core', amount: ONE_CORE }
}

function limitOf(spec: ServiceSpec, resource: ScaledResource): number {
  return spec.TaskTemplate.Resources?.Limits?.[RESOURCE_FIELDS[resource]] ?? 0
}

/**
 * Returns why the service cannot be autoscaled as its label asks, if it cannot. The spec's volume
 * options must be decrypted.
 */
export function autoscaleProblem(spec: ServiceSpec): string | undefined {
  const value = spec.Labels?.[AUTOSCALE_LABEL]
  if (value === undefined) return undefined
  const policy = parseAutoscalePolicy(value)
  if (typeof policy === 'string') return `label ${AUTOSCALE_LABEL} is invalid: ${policy}`
  const conflict =
    modeConflict(spec) ??
    policy.targets.flatMap((target) => targetConflict(spec, target) ?? [])[0] ??
    volumeConflict(spec)
  return conflict && `label ${AUTOSCALE_LABEL} ${conflict}`
}

function modeConflict(spec: ServiceSpec): string | undefined {
  const mode = serviceMode(spec)
  if (mode === 'replicated') return undefined
  return `cannot be used in ${mode} mode; use a replicated service, or remove the label`
}

function targetConflict(
  spec: ServiceSpec,
  { resource, percent }: AutoscaleTarget,
): string | undefined {
  const { amount } = baselineOf(spec, resource)
  if (amount === 0) {
    return (
      'has a memory target, but the service has no memory reservation or limit to compare with; ' +
      'set --reserve-memory or --limit-memory (deploy.resources in a stack file)'
    )
  }
  const limitPercent = (100 * limitOf(spec, resource)) / amount
  if (limitPercent === 0 || percent * (1 + TOLERANCE) < limitPercent) return undefined
  const highest = Math.ceil(limitPercent / (1 + TOLERANCE)) - 1
  const advice = highest < 1 ? 'raise the limit' : `use ${resource}:${highest}% or less`
  return (
    `would never add a replica, because the ${resource} limit keeps the usage from rising far ` +
    `enough above ${percent}%; ${advice}`
  )
}

function volumeConflict({ TaskTemplate }: ServiceSpec): string | undefined {
  const writable = localMounts(TaskTemplate).filter(({ ReadOnly }) => ReadOnly !== true)
  if (writable.length === 0) return undefined
  const volumes = formatVolumes([...new Set(writable.map(({ Source = '' }) => Source))])
  return (
    `cannot be used with the node-local ${volumes}, because scaling down would leave data ` +
    'behind; mount it read-only, or use a network volume, an anonymous volume or a tmpfs'
  )
}

/** A user's request for the spec `next`. `current` is undefined for a new service. */
interface SpecRequest {
  readonly next: ServiceSpec
  readonly current?: ServiceSpec | undefined
}

/** Returns the warnings for a service that is being created or updated. */
export function autoscaleWarnings(store: StoreView, request: SpecRequest): readonly string[] {
  // Clients send 1 if the user gave no count.
  const isDefault = replicasOf(request.next) === 1 && !isAutoscaled(store, request.current)
  const count = isDefault ? undefined : countConflict(store, request)
  const warnings = [
    count,
    capacityWarning(store, request.next),
    contractWarning(store, request.next),
  ]
  return warnings.filter((warning) => warning !== undefined)
}

/** Refuses a request whose replica count would not be applied. @throws FAILED_PRECONDITION */
export function assertCountApplies(store: StoreView, request: SpecRequest): void {
  const conflict = countConflict(store, request)
  if (conflict !== undefined) throw preconditionError(conflict)
}

function countConflict(store: StoreView, { next, current }: SpecRequest): string | undefined {
  if (!isAutoscaled(store, next)) return undefined
  const [requested, actual] = [next, withEffectiveCount(store, next, current)].map(replicasOf)
  if (actual === undefined || actual === requested) return undefined
  return (
    `service ${next.Name} is autoscaled, so it gets ${pluralise(actual, 'replica')} instead of ` +
    `${requested}; change min and max in its label ${AUTOSCALE_LABEL}, or remove the label to ` +
    'set the count yourself'
  )
}

function contractWarning(store: StoreView, spec: ServiceSpec): string | undefined {
  const { max = 1 } = autoscalePolicyOf(store, spec) ?? {}
  if (max === 1 || partitionContract(spec.Labels)?.mode !== 'single') return undefined
  return (
    `label ${PARTITION_LABEL}=single applies to each replica, so up to ${max} copies of service ` +
    `${spec.Name} can run; remove the label ${AUTOSCALE_LABEL} if there must be only one`
  )
}

/** Nodes may join later, so this is only a warning. */
function capacityWarning(store: StoreView, spec: ServiceSpec): string | undefined {
  const policy = autoscalePolicyOf(store, spec)
  const hasHostPort = (spec.EndpointSpec?.Ports ?? []).some(
    ({ PublishMode, PublishedPort = 0 }) => PublishMode === 'host' && PublishedPort > 0,
  )
  const perNode = hasHostPort ? 1 : (spec.TaskTemplate.Placement?.MaxReplicas ?? 0)
  if (policy === undefined || perNode === 0) return undefined
  const nodes = store.list('nodes').length
  if (policy.max <= perNode * nodes) return undefined
  const cause = hasHostPort ? 'a port in host mode' : 'its placement'
  return (
    `service ${spec.Name} cannot reach max:${policy.max} on ${pluralise(nodes, 'node')}, because ` +
    `${cause} allows only ${pluralise(perNode, 'replica')} per node`
  )
}
