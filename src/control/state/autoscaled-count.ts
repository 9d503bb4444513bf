/**
 * The replica count of an autoscaled service belongs to the autoscaler. Clients send a count with
 * every update, and it may be stale or come from a stack file, so updates and rollbacks keep the
 * current one.
 */
import { features } from '../../store/features.ts'
import type { FormatSource } from '../../store/format.ts'
import {
  AUTOSCALE_LABEL,
  parseAutoscalePolicy,
  withinRange,
  type AutoscalePolicy,
} from '../../store/specs/autoscale-policy.ts'
import { withReplicas } from '../../store/specs/replicas.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { replicasOf, serviceMode } from '../model/service-mode.ts'
import { withSiteCount } from './site-state.ts'

/** Returns the spec's policy, if any. Older releases stored the label without checking it. */
export function autoscalePolicyOf(
  store: FormatSource,
  spec: ServiceSpec,
): AutoscalePolicy | undefined {
  const value = spec.Labels?.[AUTOSCALE_LABEL]
  if (value === undefined || serviceMode(spec) !== 'replicated') return undefined
  const policy = parseAutoscalePolicy(value)
  return typeof policy === 'string' || !features(store).autoscaling ? undefined : policy
}

export function isAutoscaled(store: FormatSource, spec: ServiceSpec | undefined): boolean {
  return spec !== undefined && autoscalePolicyOf(store, spec) !== undefined
}

/**
 * Returns the spec to store when a user requests `next`, with the count that its labels decide.
 * `current` is the stored spec, if any.
 */
export function withEffectiveCount(
  store: FormatSource,
  next: ServiceSpec,
  current?: ServiceSpec,
): ServiceSpec {
  const policy = autoscalePolicyOf(store, next)
  if (policy === undefined) return withSiteCount(store, next)
  const source = current !== undefined && isAutoscaled(store, current) ? current : next
  return withReplicas(next, withinRange(policy, replicasOf(source)))
}

/** Returns the spec to store when a service is rolled back from `current` to `previous`. */
export function rollbackSpec(
  store: FormatSource,
  { current, previous }: { readonly current: ServiceSpec; readonly previous: ServiceSpec },
): ServiceSpec {
  if (!isAutoscaled(store, current) && !isAutoscaled(store, previous))
    return withSiteCount(store, previous)
  return withEffectiveCount(store, withReplicas(previous, replicasOf(current)))
}
