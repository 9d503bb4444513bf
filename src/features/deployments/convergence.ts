/** The last phase of a deployment or a rollback, in which its services must come to work. */
import { isJob } from '../../api/problems/task-history.ts'
import type { DeploymentSettings } from '../../api/stacks/deployment-json.ts'
import { watchServices } from '../../stack/progress/service-watch.ts'
import { convergenceResult, deliveryResult, resultOf } from '../../stack/result.ts'
import { convergenceWait } from '../../stack/step-waits.ts'
import type { DeploymentResult } from '../../store/tables/deployments.ts'
import type { Run } from './run.ts'

/** Resolves to undefined if no client awaits the result, and the next deployment may begin. */
export async function converge(
  run: Run,
  ids: readonly string[],
  { TimeoutMs: timeoutMs, Detached, Unattended, Waits }: DeploymentSettings,
): Promise<DeploymentResult | undefined> {
  const { context, api, components } = run
  run.update({ ServiceIDs: ids, Remaining: [] })
  if (Waits === 'none') return undefined
  if (ids.length === 0) return resultOf('ready')
  const rules = { ids, timeoutMs, isUnattended: Unattended, isRollback: run.record.isRollback }
  const deadlineMs = components.clock.monotonicMs() + (timeoutMs || Infinity)
  for await (const observation of watchServices(context, rules, context.interruption())) {
    const { state, services } = observation
    const result = convergenceResult(observation, { timeoutMs, nowMs: context.now() })
    if (state === 'ready') return await deliveryResult(api, ids)
    if (result !== undefined && state !== 'unpromoted') return result
    if (Detached === true && run.hasSuccessor) return undefined
    // A job may run for any length of time, but must not lock the stack for that long.
    const hasJobs = services.some(({ service, isConverged }) => !isConverged && isJob(service))
    const isOverdue = components.clock.monotonicMs() >= deadlineMs && state === 'waiting'
    if (hasJobs && isOverdue && run.hasSuccessor) run.supersede()
    await context.onWait({ ...convergenceWait(observation), ...(Detached && { Yields: true }) })
  }
  return resultOf('interrupted', 'Every change had been made. The services continue to update.')
}
