/**
 * Makes the effect of a completed job safe before its gate opens. Otherwise a takeover or a
 * failover could start the new app on data from before the migration.
 */
import { nameList } from '../base/wording.ts'
import { ApiError } from '../client/connection.ts'
import { filterQuery, SwarmApi } from '../client/swarm-api.ts'
import type { ServiceJson } from '../api/services/service-json.ts'
import { dataPolicy } from '../store/specs/data-policy.ts'
import type { DeployContext } from './deploy-context.ts'
import { stackFilters } from './objects.ts'

const NOT_FOUND = 404

/**
 * Updates the standbys and scheduled copies of the stack's services. It warns about those that make
 * no progress, and returns early if it is interrupted. @throws ApiError, ConnectionError
 */
export async function copyVolumes(context: DeployContext, stack: string): Promise<void> {
  const services = await new SwarmApi(context.client).services(filterQuery(stackFilters(stack)))
  const copied = services.filter(hasCopies)
  if (copied.length === 0) return
  const names = copied.map(({ Spec }) => Spec.Name)
  context.print(`Copying the volumes of ${nameList(names, 10)}`)
  await Promise.all(copied.map((service) => refreshCopies(context, service)))
}

function hasCopies({ Spec: spec }: ServiceJson): boolean {
  const { hasStandby, copySchedule } = dataPolicy(spec)
  const { Mounts = [] } = spec.TaskTemplate.ContainerSpec
  return Mounts.length > 0 && (hasStandby || copySchedule !== undefined)
}

async function refreshCopies(context: DeployContext, { ID, Spec }: ServiceJson): Promise<void> {
  const signal = context.interruption()
  const warn = (text: string): void =>
    context.warn(`Warning: ${text}. Until the next copy, a failover would lose the job's changes.`)
  try {
    const { Failures } = await context.client.request('POST /skein/services/{id}/refresh-copies', {
      parameters: { id: ID },
      signal,
    })
    for (const failure of Failures) warn(failure)
  } catch (error) {
    if (signal.aborted) return
    // The manager runs an older release, or the service has been removed.
    if (!(error instanceof ApiError) || error.status !== NOT_FOUND) throw error
    warn(`Could not copy the volumes of ${Spec.Name}: ${error.message}`)
  }
}
