/** How many tasks a service should have, by its spec. */
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'

/** Kinds of services. */
type ServiceMode = 'replicated' | 'global' | 'replicated-job' | 'global-job'

/** The mode; none given means replicated. A null, as Go's clients may write it, is none. */
export function serviceMode(spec: ServiceSpec): ServiceMode {
  const mode = spec.Mode
  if (isGiven(mode?.Global)) return 'global'
  if (isGiven(mode?.ReplicatedJob)) return 'replicated-job'
  if (isGiven(mode?.GlobalJob)) return 'global-job'
  return 'replicated'
}

/** Whether the service's tasks are to end. */
export function isJob(spec: ServiceSpec): boolean {
  const mode = serviceMode(spec)
  return mode === 'replicated-job' || mode === 'global-job'
}

/** Which time a job is done, from 0 on. */
export function iterationOf({ jobStatus }: Pick<Service, 'jobStatus'>): number {
  return jobStatus?.iteration ?? 0
}

function isGiven(member: unknown): boolean {
  return member !== undefined && member !== null
}

/** Replicas of a replicated service; none given means one. */
export function replicasOf(spec: ServiceSpec): number {
  return spec.Mode?.Replicated?.Replicas ?? 1
}
