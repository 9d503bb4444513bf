/** Warns about the jobs of a stack that do not wait for its canaries. */
import { isJob } from '../api/problems/task-history.ts'
import { nameList } from '../base/wording.ts'
import { canaryConstraint } from '../store/specs/canary-labels.ts'
import { hasSchedule } from '../store/specs/job-schedule.ts'
import type { ServiceStep } from './steps.ts'

const NAMES_MAX = 10

/** `steps` are in the order of deployment. A service that is being created has no canaries. */
export function earlyJobWarnings(steps: readonly ServiceStep[]): string[] {
  const canaries = steps.filter(({ spec, current }) => current && canaryConstraint(spec.Labels))
  if (canaries.length === 0) return []
  const names = new Set(canaries.map(({ name }) => name))
  // A deployment stops at a gate, so every later step waits too.
  const gate = steps.findIndex(({ dependencies }) =>
    dependencies.some(({ name, condition }) => names.has(name) && condition !== 'service_started'),
  )
  const jobs = steps
    .slice(0, gate === -1 ? undefined : gate)
    .filter(({ spec }) => isJob({ Spec: spec }) && !hasSchedule(spec.Labels))
  const list = nameList(
    canaries.map(({ spec }) => spec.Name),
    NAMES_MAX,
  )
  return jobs.map(
    ({ spec }) =>
      `Warning: if job ${spec.Name} has changed, it runs everywhere before the canaries of ${list} ` +
      'have passed. To hold it back, add depends_on with the condition service_healthy.',
  )
}
