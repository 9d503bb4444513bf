/** Follows a deployment to its end, and shows the combined progress of its services. */
import { CommandError } from '../../base/command-error.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import type { DeployContext } from '../../stack/deploy-context.ts'
import type { Submission } from '../../stack/deployment.ts'
import { progressLine, type ServiceProgress } from '../../stack/progress/progress-state.ts'
import { RecordedDeployment } from '../../stack/recorded-deployment.ts'
import { deliveryResult, resultOf } from '../../stack/result.ts'
import type { DeploymentSettings } from '../../api/stacks/deployment-json.ts'
import type { CommandContext } from '../parser/command.ts'
import { ConvergenceWait } from '../progress.ts'

type Context = CommandContext & DeployContext

interface Following {
  readonly stack: string
  readonly quiet: boolean
  readonly settings: DeploymentSettings
}

/** Resolves to the exit code. @throws DeploymentStop */
export async function followDeployment(
  context: Context,
  submission: Submission,
  following: Following,
): Promise<number> {
  if (submission instanceof RecordedDeployment) return await follow(context, submission, following)
  const { serviceIds: ids } = submission
  const { Detached: isDetached, TimeoutMs: timeoutMs } = following.settings
  if (isDetached === true || ids.length === 0) return 0
  return await new ConvergenceWait(context, {
    ...following,
    ids,
    timeoutMs,
    lines: stackLines,
    judge: async (own) =>
      own?.Kind === 'ready' ? await deliveryResult(new SwarmApi(context.client), ids) : own,
  }).run()
}

async function follow(
  context: Context,
  deployment: RecordedDeployment,
  following: Following,
): Promise<number> {
  const { Detached: isDetached = false, Waits: waits } = following.settings
  const ids = await deployment.followSteps({ detach: isDetached && waits !== 'none' })
  if (ids === undefined)
    context.print(`The deployment continues. To follow it: skein stack attach ${following.stack}`)
  if (ids === undefined || isDetached) return 0
  const signal = context.interruption()
  try {
    if (ids.length > 0) return await showConvergence(context, deployment, { ...following, ids })
  } catch (error) {
    // The next deployment may have removed a service. The record still has the result.
    if (!(error instanceof CommandError)) throw error
  } finally {
    if (signal.aborted) await deployment.interrupt()
  }
  await deployment.followToEnd()
  return 0
}

/** The leader decides, because the services may soon belong to the next deployment. */
function showConvergence(
  context: Context,
  deployment: RecordedDeployment,
  options: Following & { readonly ids: readonly string[] },
): Promise<number> {
  const signal = context.interruption()
  const pause = async (delayMs: number): Promise<void> =>
    void (await deployment.refresh(
      AbortSignal.any([signal, AbortSignal.timeout(Math.ceil(delayMs))]),
    ))
  const watching = { ...context, client: deployment.client, pause, interruption: () => signal }
  return new ConvergenceWait(watching, {
    ...options,
    timeoutMs: 0,
    isRollback: deployment.json.IsRollback,
    lines: stackLines,
    judge() {
      const isUnpromoted = deployment.json.Wait?.For === 'promotion'
      return Promise.resolve(isUnpromoted ? resultOf('unpromoted') : deployment.result)
    },
  }).run()
}

export function stackLines(services: readonly ServiceProgress[], nowMs: number): string[] {
  const total = (count: 'done' | 'desired'): number =>
    services.reduce((sum, progress) => sum + progress[count], 0)
  const lines = services
    .toSorted((a, b) => (a.service.Spec.Name < b.service.Spec.Name ? -1 : 1))
    .map((progress) => progressLine(progress, nowMs))
  return [`overall progress: ${total('done')} out of ${total('desired')} tasks`, ...lines]
}
