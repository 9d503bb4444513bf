/**
 * Makes the bind mounts and external volumes of a Compose file work in a swarm
 * (docs/internals/volumes.md#bind-mounts).
 *
 * Known weaknesses:
 * - The secrets of a removed mount, and a data folder's first files, stay until the stack is
 *   removed.
 * - Nodes report an external volume only once its service exists, so a dry run shows it as missing.
 * - Host paths are checked only during a deployment, so a node that joins later may reject the
 *   task.
 * - Anchors belong to a stack. Another stack follows a shared path only by finding it on that node.
 */
import { SwarmError } from '../../base/errors.ts'
import { filterQuery, type SwarmApi } from '../../client/swarm-api.ts'
import type { LoadedStack } from '../../compose/load.ts'
import { stackFilters } from '../objects.ts'
import { fetchHistory } from '../recorded-deployment.ts'
import { RecordingClient } from '../recording-client.ts'
import { NOTHING_DEPLOYED } from '../validation.ts'
import type { Content } from './archives.ts'
import { externalMounts, planExternalVolumes } from './external-volumes.ts'
import { planHostBinds } from './host-binds.ts'
import { pathSurvey, type PathSurvey } from './host-placement.ts'
import { planLocalBinds } from './local-binds.ts'
import { StackDraft, bindsOf, type DataFolder } from './stack-draft.ts'

export interface MountPlan {
  /** The stack, with volumes and secrets in place of its local files. */
  readonly loaded: LoadedStack
  /** One or more lines about each mount. */
  readonly notices: readonly string[]
  readonly uploads: ReadonlyMap<string, Content>
  readonly dataFolders: readonly DataFolder[]
}

/** Only reads from the swarm. @throws ApiError, INVALID_ARGUMENT with one line for each problem */
export async function planBindMounts(
  api: SwarmApi,
  loaded: LoadedStack,
  name: string,
): Promise<MountPlan> {
  const mounts = [...bindsOf(loaded), ...externalMounts(loaded)]
  if (loaded.stack.dialect !== 'compose' || mounts.length === 0) {
    return { loaded, notices: [], uploads: new Map(), dataFolders: [] }
  }
  const services = await api.services(filterQuery(stackFilters(name)))
  const filters = { service: services.map(({ ID }) => ID), 'desired-state': ['running'] }
  const tasks = services.length === 0 ? [] : await api.tasks(filterQuery(filters))
  const { Volumes: volumes, Warnings: silences } = await api.client.request('GET /skein/volumes')
  // Deployments are recorded once every node has 0.5.0.
  const hasOldNodes = !(await fetchHistory(api.client, name)).Recorded
  const draft = new StackDraft(loaded, name, { services, tasks, volumes, silences, hasOldNodes })
  if (api.client instanceof RecordingClient) api.client.localSources = draft.sources
  return await replaceBinds(draft, pathSurvey(api))
}

export async function replaceBinds(draft: StackDraft, survey: PathSurvey): Promise<MountPlan> {
  const { local = [], host = [] } = Object.groupBy(bindsOf(draft.loaded), ({ mount }) =>
    mount.localSource === undefined ? 'host' : 'local',
  )
  planExternalVolumes(draft)
  await planLocalBinds(draft, local)
  await planHostBinds(draft, host, survey)
  if (draft.problems.length > 0) throw deploymentError(draft.problems)
  const { notices, uploads, dataFolders } = draft
  return { loaded: draft.result(), notices: [...notices], uploads, dataFolders }
}

export function deploymentError(problems: readonly string[]): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', [...new Set(problems), NOTHING_DEPLOYED].join('\n'))
}
