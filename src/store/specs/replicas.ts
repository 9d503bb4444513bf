/** The replica count of a replicated service. */
import type { ServiceSpec } from './spec.ts'

/**
 * Maximum number of tasks of one service, or total completions of a job. Every node stores every
 * task, at one or two kilobytes each. For comparison, 300 nodes with 30 replicas each have 9,000
 * tasks.
 * @limit services Replicas of a service, or completions of a job.
 */
export const REPLICAS_MAX = 10_000

/** Returns the spec of a replicated service with another replica count. */
export function withReplicas(spec: ServiceSpec, Replicas: number): ServiceSpec {
  return { ...spec, Mode: { ...spec.Mode, Replicated: { ...spec.Mode?.Replicated, Replicas } } }
}
