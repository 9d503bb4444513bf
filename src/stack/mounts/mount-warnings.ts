/** Collects the warnings about mounts that are probably mistakes. */
import { SwarmApi } from '../../client/swarm-api.ts'
import type { DeployContext } from '../deploy-context.ts'
import type { StackPlan } from '../plan.ts'
import { dockerSocketWarnings } from './docker-socket.ts'
import { lostDataWarnings } from './lost-data.ts'

/** `proceeds` says whether the deployment continues before the user can act. @throws ApiError */
export async function mountWarnings(
  { client }: Pick<DeployContext, 'client'>,
  { name: stack, steps: all }: StackPlan,
  { proceeds }: { readonly proceeds: boolean },
): Promise<{ readonly warnings: readonly string[]; readonly losesData: boolean }> {
  const api = new SwarmApi(client)
  const steps = all
    .filter((step) => step.type === 'service')
    .map((step) => ({ ...step, current: step.current ?? step.replaced }))
  const [sockets, losses] = await Promise.all([
    dockerSocketWarnings(api, steps),
    lostDataWarnings(api, { stack, steps, proceeds }),
  ])
  return { warnings: [...sockets, ...losses], losesData: losses.length > 0 }
}
