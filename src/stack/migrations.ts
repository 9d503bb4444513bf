/** Finds the jobs that a step of a deployment could stop halfway. */
import { isJob } from '../api/problems/task-history.ts'
import type { ServiceJson } from '../api/services/service-json.ts'
import type { ServiceStep } from './steps.ts'

/**
 * Returns the existing jobs among a step's service and those that depend on it, directly or not. A
 * service whose completion another one waits for counts as a job.
 */
export function jobsThatNeed(step: ServiceStep, steps: readonly ServiceStep[]): ServiceJson[] {
  const needing = new Set([step.name])
  // Each service comes after its dependencies.
  for (const { name, dependencies } of steps)
    if (dependencies.some((each) => needing.has(each.name))) needing.add(name)
  const awaited = steps
    .flatMap(({ dependencies }) => dependencies)
    .flatMap(({ name, condition }) => (condition === 'service_completed_successfully' ? name : []))
  return steps.flatMap(({ name, current }) =>
    current && needing.has(name) && (awaited.includes(name) || isJob(current)) ? current : [],
  )
}
