/** Removes services, stacks and volumes. */
import type { Clock } from '../../../base/clock.ts'
import { CommandError } from '../../../base/command-error.ts'
import type { SwarmApi } from '../../../client/swarm-api.ts'
import { removeStack } from '../../../stack/removal.ts'
import type { Action } from '../actions.ts'
import { removalObstacle } from '../volume-removal.ts'

const TYPES = ['remove-service', 'remove-stack', 'remove-volume'] as const

export type Removal = Extract<Action, { readonly type: (typeof TYPES)[number] }>

export function isRemoval(action: Action): action is Removal {
  return TYPES.some((type) => type === action.type)
}

/** Resolves to the warnings. @throws CommandError, ApiError */
export async function remove(
  api: SwarmApi,
  removal: Removal,
  clock: Clock,
): Promise<readonly string[]> {
  switch (removal.type) {
    case 'remove-service':
      await api.client.call('DELETE', `/services/${encodeURIComponent(removal.service)}`)
      return []
    case 'remove-stack':
      return removeWholeStack(api, removal.stack, clock)
    case 'remove-volume':
      await removeIdleVolume(api, removal)
      return []
    default:
      return removal satisfies never
  }
}

/**
 * The removal continues if the browser disconnects, so that no networks are left.
 * @throws CommandError if a part of the stack remains
 */
async function removeWholeStack(
  { client }: SwarmApi,
  name: string,
  clock: Clock,
): Promise<readonly string[]> {
  const warnings: string[] = []
  const context = {
    client,
    print: () => undefined,
    warn: (text: string) => void warnings.push(text),
    now: () => clock.wallMs(),
    interruption: () => new AbortController().signal,
  }
  if (await removeStack(context, name, { detach: false })) return warnings
  throw new CommandError([`Stack ${name} was removed only in part.`, ...warnings].join('\n'))
}

/**
 * Checks the volume again, because the page's list may be old.
 * @throws CommandError, ApiError
 */
async function removeIdleVolume(
  api: SwarmApi,
  { node, volume: name }: { readonly node: string; readonly volume: string },
): Promise<void> {
  const { ID: id } = await api.node(node)
  const { Volumes: volumes } = await api.client.request('GET /skein/volumes')
  const volume = volumes.find(({ Name, NodeID }) => Name === name && NodeID === id)
  if (volume === undefined) throw new CommandError(`Node ${node} has not listed a volume ${name}.`)
  const obstacle = removalObstacle(volume, volumes)
  if (obstacle !== undefined) throw new CommandError(obstacle)
  await api.client.request('DELETE /skein/nodes/{node}/volumes/{name}', {
    parameters: { node: id, name },
  })
}
