/** Warns about the jobs of a stack that do not wait for its canaries. */
import { isJob } from '../api/problems/task-history.ts'
import { nameList } from '../base/wording.ts'
import { canaryConstraint } from '../store/specs/canary-labels.ts'
import { hasSchedule } from '../store/specs/job-schedule.ts'
import type { ServiceStep } from './steps.ts'

const NAMES_MAX = 10

/**
 * Returns the warning for the step `name`, which runs a job or, in a dry run, may run one. `steps`
 * are in the order of deployment. A service that is being created has no canaries.
 */
export function earlyJobWarning(
  steps: readonly ServiceStep[],
  { name: jobName, isDryRun }: { readonly name: string; readonly isDryRun: boolean },
): string | undefined {
  const canaries = steps.filter(({ spec, current }) => current && canaryConstraint(spec.Labels))
  if (canaries.length === 0) return undefined
  const names = new Set(canaries.map(({ name }) => name))
  // A deployment stops at a gate, so every later step waits too.
  const gate = steps.findIndex(({ dependencies }) =>
    dependencies.some(({ name, condition }) => names.has(name) && condition !== 'service_started'),
  )
  const job = steps.slice(0, gate === -1 ? undefined : gate).find(({ name }) => name === jobName)
  if (job === undefined || !isJob({ Spec: job.spec }) || hasSchedule(job.spec.Labels))
    return undefined
  const list = nameList(
    canaries.map(({ spec }) => spec.Name),
    NAMES_MAX,
  )
  const subject = `job ${job.spec.Name}`
  return (
    `Warning: ${isDryRun && job.current ? `if ${subject} has changed, it` : subject} runs ` +
    `everywhere without waiting for the canaries of ${list}, so the old version must still work ` +
    'after the job.'
  )
}
