/** The label that gives a service or a job the same number of replicas at each site. */
import { features } from '../features.ts'
import type { FormatSource } from '../format.ts'
import { REPLICAS_MAX } from './replicas.ts'
import type { ServiceSpec } from './spec.ts'

export const PER_SITE_LABEL = 'skein.replicas-per-site'
export const PER_SITE_VALUES = `a whole number from 0 to ${REPLICAS_MAX}`

export function parsePerSite(value: string): number | undefined {
  return /^\d+$/.test(value) && Number(value) <= REPLICAS_MAX ? Number(value) : undefined
}

/**
 * Returns the number of replicas at each site, or undefined for an ordinary service. Older releases
 * stored the label without checking it.
 */
export function replicasPerSite(
  store: FormatSource,
  { Labels: labels, Mode: mode }: ServiceSpec,
): number | undefined {
  const value = labels?.[PER_SITE_LABEL]
  if (value === undefined || (mode?.Global ?? mode?.GlobalJob)) return undefined
  return features(store).siteReplicas ? parsePerSite(value) : undefined
}

export function isPerSite(store: FormatSource, spec: ServiceSpec): boolean {
  return replicasPerSite(store, spec) !== undefined
}
