/** How a deployment ends. The result is plain data, so that the leader can store it. */
import { hasFailed, latestTask } from '../api/problems/task-history.ts'
import { CommandError } from '../base/command-error.ts'
import { printableLine } from '../base/printable.ts'
import { ignoreStatus } from '../client/connection-errors.ts'
import type { SwarmApi } from '../client/swarm-api.ts'
import type { Culprit, DeploymentResult } from '../store/tables/deployments.ts'
import { checkDelivery } from './delivery.ts'
import { EXIT_AWAITING_PROMOTION } from './progress/canary-progress.ts'
import { progressLine, type ServiceProgress } from './progress/progress-state.ts'
import { timeoutText } from './progress/progress-timeout.ts'
import type { Observation } from './progress/service-watch.ts'

export type { DeploymentResult }

/** Ends a deployment before its last step. */
export class DeploymentStop extends CommandError {
  readonly result: DeploymentResult

  /** `details` describe the tasks of the result's culprits. */
  constructor(result: DeploymentResult, details: readonly string[] = []) {
    const lines = [...result.Reasons, ...details, ...result.Advice]
    const exitCode = result.Kind === 'unpromoted' ? EXIT_AWAITING_PROMOTION : 1
    super(lines.map(printableLine).join('\n'), { exitCode })
    this.result = result
  }
}

export function resultOf(Kind: DeploymentResult['Kind'], ...Reasons: string[]): DeploymentResult {
  return { Kind, Reasons, Culprits: [], Advice: [] }
}

/** Returns the error for a result, with the last output of the tasks that have failed. */
export async function explainedStop(
  api: SwarmApi,
  result: DeploymentResult,
): Promise<DeploymentStop> {
  const { describeFailedTask } = await import('./progress/progress-failure.ts')
  const details = result.Culprits.map(async ({ ServiceID, TaskID }) => {
    const service = await api.service(ServiceID).catch(ignoreStatus(404))
    if (service === undefined || TaskID === undefined) return []
    return await describeFailedTask(api, service, { taskId: TaskID })
  })
  return new DeploymentStop(result, (await Promise.all(details)).flat())
}

export function culpritOf({ service, failure, tasks }: ServiceProgress): Culprit {
  const lastFailure = latestTask(tasks.filter(hasFailed))?.ID
  const TaskID = failure && failure.hasNoTask !== true ? (failure.taskId ?? '') : lastFailure
  return { ServiceID: service.ID, ...(TaskID !== undefined && { TaskID }) }
}

/** Returns the result of a wait for convergence, or undefined if there is none yet. */
export function convergenceResult(
  { state, services }: Observation,
  { timeoutMs, nowMs }: { readonly timeoutMs: number; readonly nowMs: number },
): DeploymentResult | undefined {
  if (state === 'waiting' || state === 'verifying') return undefined
  if (state === 'ready' || state === 'unpromoted') return resultOf(state)
  const culprits = services.filter(({ failure, isConverged }) =>
    state === 'failed' ? failure !== undefined : !isConverged,
  )
  const lines = culprits.map((each) =>
    each.failure ? `${each.service.Spec.Name}: ${each.failure.summary}` : progressLine(each, nowMs),
  )
  const Reasons = state === 'failed' ? lines : [timeoutText(timeoutMs), ...lines]
  return { Kind: state, Reasons, Culprits: culprits.map(culpritOf), Advice: [] }
}

/** Judges services that have converged. */
export async function deliveryResult(
  api: SwarmApi,
  ids: readonly string[],
): Promise<DeploymentResult> {
  const { problems, undelivered } = await checkDelivery(api, ids)
  return resultOf(undelivered.length > 0 ? 'undelivered' : 'ready', ...undelivered, ...problems)
}
