/** The `/volumes*` routes. They serve this node's volumes, whether or not it is in a swarm. */
import { SwarmError, catching, isSwarmError } from '../../base/errors.ts'
import { ANONYMOUS_LABEL, LOCAL_DRIVER, nameBeforeKept } from '../../store/specs/local-volume.ts'
import type { NodeVolumes, Volume } from '../../store/specs/local-volume.ts'
import {
  describeUpdate,
  volumesNeededByUpdates,
  type UnfinishedUpdate,
} from '../../control/state/unfinished-updates.ts'
import { neededByServices } from '../../control/volumes/needed-volumes.ts'
import { onAnyNode } from './any-node.ts'
import { isStoredLocally, volumeJson } from './volume-json.ts'
import { Filters } from '../../http/filters.ts'
import type { ApiComponents } from '../components.ts'
import { prunePredicate } from '../../http/prune-filters.ts'
import { empty, json, errorJson, type JsonReply, type Reply } from '../../http/reply.ts'
import { flag, jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { decodeVolumeRequest } from './volume-schema.ts'
import { compareVersions } from '../../http/version.ts'
import { pruneEvent } from '../../containers/local-events.ts'

type Components = Pick<ApiComponents, 'swarm' | 'context' | 'volumes' | 'events'>

const VOLUME_FILTERS = ['dangling', 'driver', 'label', 'name'] as const
const PRUNE_FILTERS = ['all', 'label', 'label!'] as const

/** From this API version on, `prune` removes only anonymous volumes by default. */
export const PRUNES_ANONYMOUS_SINCE = '1.42'

const TRUE_VALUES: ReadonlySet<string> = new Set(['1', 't', 'T', 'true', 'TRUE', 'True'])
const FALSE_VALUES: ReadonlySet<string> = new Set(['0', 'f', 'F', 'false', 'FALSE', 'False'])

export function volumeRoutes(components: Components): readonly Route[] {
  const { volumes } = components
  return [
    route('GET', '/volumes', 'read', (request) => list(volumes, request)),
    route('POST', '/volumes/create', 'change', async (request) => {
      const volumeRequest = decodeVolumeRequest(await jsonBody(request))
      return json(volumeJson(await volumes.create(volumeRequest)), 201)
    }),
    route('POST', '/volumes/prune', 'change', (request) => pruneVolumes(components, request)),
    ...onAnyNode(
      route('GET', '/volumes/{name}', 'read', async (request) => {
        const name = parameter(request, 'name')
        const volume = await volumes.find(name)
        if (volume === undefined) throw new SwarmError('NOT_FOUND', `get ${name}: no such volume`)
        return json(volumeJson(volume))
      }),
    ),
    ...onAnyNode(
      route('DELETE', '/volumes/{name}', 'change', (request) => remove(components, request)),
    ),
  ]
}

async function list(volumes: NodeVolumes, request: ApiRequest): Promise<Reply> {
  const filters = Filters.parse(request.query, VOLUME_FILTERS)
  const isDangling = booleanFilter(filters, 'dangling')
  const users = await volumes.users()
  const matching = (await volumes.list()).filter(
    ({ name, labels }) =>
      filters.some('name', (pattern) => matchesName(name, pattern)) &&
      filters.some('driver', (driver) => driver === LOCAL_DRIVER) &&
      filters.labels('label', labels) &&
      (isDangling === undefined || isDangling === (users(name).length === 0)),
  )
  return json({ Volumes: matching.map(volumeJson), Warnings: null })
}

/**
 * Returns the volumes that unfinished updates need. Such a volume looks unused between the exit of
 * an old task and the start of its replacement or rollback.
 */
function neededByUpdates(components: Components): ReadonlyMap<string, UnfinishedUpdate> {
  const context = components.context()
  return context === undefined ? new Map() : volumesNeededByUpdates(context.store, context.nodeId)
}

/** @throws UNAVAILABLE if this node is in a swarm, but cannot read its services */
function serviceVolumes(components: Components): (name: string) => boolean {
  const { store, nodeId = '' } = components.context() ?? {}
  if (store?.get('nodes', nodeId) !== undefined) return neededByServices(store, nodeId)
  if (components.swarm.status().state === 'inactive') return () => false
  const message =
    'prune: this node cannot tell which volumes its swarm’s services need; try again once it is ' +
    'unlocked and has rejoined the swarm, or use `volume rm`'
  throw new SwarmError('UNAVAILABLE', message)
}

/** Whether a volume belongs to a service, or is a copy or a kept volume, even while unmounted. */
export function heldVolumes(components: Components): (volume: Volume) => boolean {
  const isOfService = catching(
    () => serviceVolumes(components),
    (error) => {
      if (!isSwarmError(error, 'UNAVAILABLE')) throw error
      return () => true
    },
  )
  return ({ name, copy }) =>
    copy !== undefined || nameBeforeKept(name) !== undefined || isOfService(name)
}

async function remove(components: Components, request: ApiRequest): Promise<Reply> {
  const { volumes } = components
  const name = parameter(request, 'name')
  const update = neededByUpdates(components).get(name)
  if (update !== undefined && (await volumes.find(name)) !== undefined) {
    return errorJson(409, `remove ${name}: volume is in use by ${describeUpdate(update)}`)
  }
  try {
    await volumes.remove(name)
  } catch (error) {
    if (isSwarmError(error, 'FAILED_PRECONDITION')) return errorJson(409, error.message)
    if (!isSwarmError(error, 'NOT_FOUND') || !flag(request, 'force')) throw error
  }
  return empty(204)
}

export async function pruneVolumes(
  components: Components,
  request: ApiRequest,
): Promise<JsonReply<{ VolumesDeleted: string[]; SpaceReclaimed: number }>> {
  const { volumes } = components
  const filters = Filters.parse(request.query, PRUNE_FILTERS)
  const includesNamed =
    compareVersions(request.apiVersion, PRUNES_ANONYMOUS_SINCE) < 0 ||
    booleanFilter(filters, 'all') === true
  const isSelected = prunePredicate(filters, 0)
  const users = await volumes.users()
  const needed = neededByUpdates(components)
  const isOfService = serviceVolumes(components)
  const selected = (await volumes.list()).filter((volume) => {
    const { name, labels = {}, createdAt } = volume
    // A copy is unused by design, and may be all that is left of a lost node's data.
    if (volume.copy !== undefined || isOfService(name)) return false
    const isCandidate = includesNamed || labels[ANONYMOUS_LABEL] !== undefined
    const isFree = isStoredLocally(volume) && users(name).length === 0 && !needed.has(name)
    return isCandidate && isFree && isSelected({ labels, createdAt })
  })
  const removed: string[] = []
  const isEverything = includesNamed && !filters.has('label') && !filters.has('label!')
  let freedBytes = isEverything ? await volumes.pruneInterruptedCopies() : 0
  for (const volume of selected) {
    const sizeBytes = await removeUnused(volumes, volume)
    if (sizeBytes === undefined) continue
    removed.push(volume.name)
    freedBytes += sizeBytes
  }
  components.events.emit(pruneEvent('volume', freedBytes))
  return json({ VolumesDeleted: removed, SpaceReclaimed: freedBytes })
}

/** Returns the removed volume's size, or undefined if it was concurrently used or removed. */
async function removeUnused(volumes: NodeVolumes, volume: Volume): Promise<number | undefined> {
  try {
    const sizeBytes = await volumes.sizeOf(volume)
    await volumes.remove(volume.name)
    return sizeBytes
  } catch (error) {
    const isExpected = isSwarmError(error, 'FAILED_PRECONDITION', 'NOT_FOUND')
    if (isExpected) return undefined
    throw error
  }
}

/** Parses a boolean filter, if it is set. @throws INVALID_ARGUMENT with Docker's message */
export function booleanFilter(filters: Filters, key: string): boolean | undefined {
  const values = filters.values(key)
  const [value] = values
  if (value === undefined) return undefined
  if (values.length === 1 && TRUE_VALUES.has(value)) return true
  if (values.length === 1 && FALSE_VALUES.has(value)) return false
  throw new SwarmError('INVALID_ARGUMENT', `invalid filter '${key}=[${values.join(' ')}]'`)
}

/** Matches a substring of the name. As in Docker, `^` and `$` anchor it. */
export function matchesName(name: string, pattern: string): boolean {
  return `^${name}$`.includes(pattern)
}
