/** Reads the mode and the replica count from a service's spec. */
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { slotKeyOf } from './slot-index.ts'

type ServiceMode = 'replicated' | 'global' | 'replicated-job' | 'global-job'

/**
 * Returns the mode, which defaults to replicated. A null, which Go clients may send, means unset.
 */
export function serviceMode(spec: ServiceSpec): ServiceMode {
  const mode = spec.Mode
  if (isSet(mode?.Global)) return 'global'
  if (isSet(mode?.ReplicatedJob)) return 'replicated-job'
  if (isSet(mode?.GlobalJob)) return 'global-job'
  return 'replicated'
}

/** Whether the service's tasks run to completion. */
export function isJob(spec: ServiceSpec): boolean {
  const mode = serviceMode(spec)
  return mode === 'replicated-job' || mode === 'global-job'
}

/** Whether the service has a slot for each node. */
export function isGlobal(spec: ServiceSpec): boolean {
  const mode = serviceMode(spec)
  return mode === 'global' || mode === 'global-job'
}

/** Returns a job's current iteration, starting at 0. */
export function iterationOf({ jobStatus }: Pick<Service, 'jobStatus'>): number {
  return jobStatus?.iteration ?? 0
}

function isSet(value: unknown): boolean {
  return value !== undefined && value !== null
}

/** Returns the replica count of a replicated service, which defaults to one. */
export function replicasOf(spec: ServiceSpec): number {
  return spec.Mode?.Replicated?.Replicas ?? 1
}

/** Returns a replicated job's concurrency and total number of completions. */
export function jobSize({ Mode: mode }: ServiceSpec): {
  readonly concurrent: number
  readonly completions: number
} {
  const { MaxConcurrent: concurrent = 1, TotalCompletions: total = 0 } = mode?.ReplicatedJob ?? {}
  return { concurrent, completions: total === 0 ? concurrent : total }
}

/** Whether the service was restored from a backup, and must not start yet. */
export function isOnHold({ awaitedVolumes, jobStatus }: Service): boolean {
  return awaitedVolumes !== undefined || jobStatus?.restored !== undefined
}

/** Counts the slots that have completed in the current iteration. */
export function completedCount(service: Service, tasks: readonly Task[]): number {
  const restored = service.jobStatus?.restored
  if (restored !== undefined) return restored.completed
  const current = tasks.filter((task) => task.jobIteration === iterationOf(service))
  const completed = current.filter(({ status }) => status.state === 'complete')
  return new Set(completed.map(slotKeyOf)).size
}
