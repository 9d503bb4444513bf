/** Warns about services that mount Docker's socket on nodes where it does not lead to Skein. */
import { SOCKET_PATH_DEFAULT } from '../../base/socket-paths.ts'
import { nameList } from '../../base/wording.ts'
import type { SwarmApi } from '../../client/swarm-api.ts'
import { isDockerSocket } from '../../store/specs/mount-options.ts'
import type { ServiceStep } from '../steps.ts'
import { pathSurvey } from './host-placement.ts'

/** Every deployment of such a service asks the nodes, so it does not wait for slow ones. */
const ANSWER_TIMEOUT_MS = 2_000

export async function dockerSocketWarnings(
  api: SwarmApi,
  steps: readonly ServiceStep[],
): Promise<string[]> {
  const warnings = steps.map(async ({ spec: { Name, TaskTemplate: template } }) => {
    const mount = template.ContainerSpec.Mounts?.find(
      ({ Type, Source = '' }) => Type === 'bind' && isDockerSocket(Source),
    )
    if (mount === undefined) return []
    const constraint = template.Placement?.Constraints ?? []
    const nodes = await pathSurvey(api, ANSWER_TIMEOUT_MS)({ path: [], constraint })
    const names = nodes.filter((node) => node.hasDockerSocket).map(({ hostname }) => hostname)
    if (names.length === 0) return []
    return (
      `${Name} mounts ${mount.Source}, which is Docker's socket on ${nameList(names.toSorted())}, ` +
      `so it will not see Skein's services there. To give it Skein's API, mount ` +
      `${SOCKET_PATH_DEFAULT}:${mount.Target} instead.`
    )
  })
  return (await Promise.all(warnings)).flat()
}
