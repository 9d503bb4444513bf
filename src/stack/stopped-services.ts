/** Handles an unchanged Compose service whose containers have all stopped. */
import { hasEnded, hasFailed, isJob } from '../api/problems/task-history.ts'
import { at } from '../base/assert.ts'
import { SwarmApi } from '../client/swarm-api.ts'
import type { DeployContext } from './deploy-context.ts'
import { fetchProgress, type ServiceProgress } from './progress/progress-state.ts'
import { nextForceUpdate } from '../client/service-changes.ts'
import { delayMsIn } from '../store/specs/restart-backoff.ts'

/** Retries a failed service. One that has succeeded may be a one-off task, so it is only named. */
export async function retryIfStopped(context: DeployContext, id: string): Promise<void> {
  const api = new SwarmApi(context.client)
  const progress = at((await fetchProgress(api, [id])).services, 0)
  const { service, slots } = progress
  // This deployment may have removed the cause, such as a database that was missing.
  const isBackingOff = slots.every(
    ({ Status }) => Status.State === 'accepted' && delayMsIn(Status.Message) !== undefined,
  )
  if (isJob(service) || slots.length === 0 || !(isBackingOff || slots.every(hasEnded))) return
  const { Name: name, TaskTemplate: template } = service.Spec
  if (isBackingOff || needsForcedRetry(progress)) {
    context.print(`Restarting service ${name}, which has failed`)
    const TaskTemplate = { ...template, ForceUpdate: nextForceUpdate(template.ForceUpdate ?? 0) }
    await api.updateService(service, { ...service.Spec, TaskTemplate })
  } else if (slots.every(({ Status }) => Status.State === 'complete')) {
    context.warn(
      `Service ${name} has exited with status 0, and is not running. To keep it running, set ` +
        `"restart: always". To start it once more: skein service update --force ${name}`,
    )
  }
}

/** Whether a service has failed, and may have no restart attempts left. */
export function needsForcedRetry({ service, slots }: ServiceProgress): boolean {
  const { Condition, MaxAttempts = 0 } = service.Spec.TaskTemplate.RestartPolicy ?? {}
  return !isJob(service) && (Condition === 'none' || MaxAttempts > 0) && slots.some(hasFailed)
}
