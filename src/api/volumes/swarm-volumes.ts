/** `GET /skein/volumes`: asks every node for its volumes, and completes that from the store. */
import { Readable } from 'node:stream'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { byName, pluralise } from '../../base/wording.ts'
import { LOCAL_DRIVER } from '../../store/specs/local-volume.ts'
import type { StoreView } from '../../store/view.ts'
import { requireManager } from '../access/manager.ts'
import { Filters } from '../../http/filters.ts'
import { flag, readBody, type ApiRequest } from '../../http/request.ts'
import { findNode } from '../lookup.ts'
import { relayToNode } from '../nodes/node-requests.ts'
import type { ApiComponents } from '../components.ts'
import { currentTaskFilter } from '../standbys/standby-view.ts'
import { StatsScope } from '../stats/stats-scope.ts'
import { VOLUME_ROLES, type ListedVolumeJson, type VolumeListJson } from './location-json.ts'
import { MEASURING_MS, inventorySchema, takeInventory } from './node-inventory.ts'
import type { InventoryJson, NodeVolumeJson } from './node-inventory.ts'
import { volumeFacts } from './volume-facts.ts'
import { locateVolume, type VolumeEvidence } from './volume-locations.ts'
import { booleanFilter, matchesName } from './volume-routes.ts'

const FILTERS = ['dangling', 'driver', 'label', 'name', 'node', 'role', 'service']

/** How long a node has to respond, in addition to the time for measuring. */
const RESPONSE_MS = 5_000

/** @throws NOT_MANAGER, INVALID_ARGUMENT, NOT_FOUND */
export async function listSwarmVolumes(
  components: ApiComponents,
  request: ApiRequest,
): Promise<VolumeListJson> {
  const { store } = requireManager(components)
  const filters = Filters.parse(request.query, FILTERS)
  const isSelected = volumePredicate(store, filters)
  const query = new URLSearchParams(filters.values('node').map((node) => ['node', node]))
  const { responses, warnings } = await new StatsScope(components, { ...request, query }).query(
    'all',
    ({ id }) => fetchInventory(components, findNode(store, id), request),
  )
  const inventories = responses.map(({ node, value }) => {
    return [node.id, new Map(value.Volumes.map((volume) => [volume.Name, volume]))] as const
  })
  const facts = volumeFacts(store, await currentTaskFilter(components))
  const names = new Set([...facts.keys(), ...inventories.flatMap(([, all]) => [...all.keys()])])
  const volumes = [...names].toSorted(byName).flatMap((name) => {
    const known = facts.get(name) ?? []
    const disks = new Map<string, NodeVolumeJson | undefined>()
    for (const [nodeId, all] of inventories) {
      const isRelevant = all.has(name) || known.some((fact) => fact.nodeId === nodeId)
      if (isRelevant) disks.set(nodeId, all.get(name))
    }
    return listLocations(store, { name, facts: known, disks })
  })
  const unmeasured = responses
    .filter(({ value }) => value.Unmeasured > 0)
    .map(({ node, value }) => {
      return `node ${node.name} could not measure ${pluralise(value.Unmeasured, 'volume')} in time`
    })
  const silent = warnings.map((text) => text.replace('is not included', 'did not list its volumes'))
  return { Volumes: volumes.filter(isSelected), Warnings: [...silent, ...unmeasured] }
}

function listLocations(store: StoreView, evidence: VolumeEvidence): ListedVolumeJson[] {
  const locations = locateVolume(store, evidence)
  const copies = locations
    .filter(({ Role }) => Role === 'copy' || Role === 'leftover')
    .toSorted((a, b) => byName(b.TakenAt ?? '', a.TakenAt ?? ''))
  return locations.map((location) => {
    const { NodeID, Services, Role } = location
    const disk = evidence.disks.get(NodeID)
    const absence = evidence.disks.has(NodeID) ? 'missing' : 'unknown'
    // An exited task may still hold a volume that its service has left.
    const users = [...Services, ...(disk?.Services ?? []), ...(disk?.Containers ?? [])]
    return {
      ...location,
      Presence: disk === undefined ? absence : 'present',
      Labels: disk?.Labels ?? {},
      ...(disk?.HasOptions === true && { HasOptions: true }),
      Users: [...new Set(users)].toSorted(byName),
      SizeBytes: disk?.SizeBytes,
      Copies: Role === 'leftover' ? [] : copies.filter(({ CopyOf }) => CopyOf === NodeID),
    }
  })
}

function volumePredicate(
  store: StoreView,
  filters: Filters,
): (volume: ListedVolumeJson) => boolean {
  filters.requireOneOf('role', VOLUME_ROLES)
  const isDangling = booleanFilter(filters, 'dangling')
  const nodeIds = filters.values('node').map((reference) => findNode(store, reference).id)
  return ({ Name, NodeID, Role, Labels, Services, Users }) =>
    filters.some('name', (pattern) => matchesName(Name, pattern)) &&
    filters.some('driver', (driver) => driver === LOCAL_DRIVER) &&
    filters.some('role', (role) => role === Role) &&
    filters.some('service', (service) => Services.includes(service)) &&
    filters.labels('label', Labels) &&
    (nodeIds.length === 0 || nodeIds.includes(NodeID)) &&
    (isDangling === undefined || isDangling === (Users.length === 0))
}

/** @throws a SwarmError that says why the node has not listed its volumes */
async function fetchInventory(
  components: ApiComponents,
  node: Parameters<typeof relayToNode>[1],
  request: ApiRequest,
): Promise<InventoryJson> {
  const withSizes = flag(request, 'size')
  if (node.id === components.context()?.nodeId) {
    return await takeInventory(components, { withSizes, signal: request.signal })
  }
  const timeout = AbortSignal.timeout(RESPONSE_MS + (withSizes ? MEASURING_MS : 0))
  try {
    const reply = await relayToNode(components, node, {
      method: 'GET',
      path: `/skein/nodes/${node.id}/volumes?size=${withSizes}`,
      headers: { host: 'skein' },
      body: Readable.from([]),
      caller: { user: request.requester.user, access: 'read' },
      signal: AbortSignal.any([request.signal, timeout]),
    })
    const chunks = reply.type === 'bytes' ? reply.chunks : undefined
    const body: unknown = JSON.parse(
      Buffer.from(await readBody(Readable.from(chunks ?? []))).toString(),
    )
    const failure: unknown = Object(body).message
    if (typeof failure === 'string') throw new SwarmError('UNAVAILABLE', failure)
    return inventorySchema.parse(body)
  } catch (error) {
    if (timeout.aborted) throw new SwarmError('TIMED_OUT', 'it did not respond in time')
    if (isSwarmError(error, 'UNIMPLEMENTED')) {
      throw new SwarmError('UNIMPLEMENTED', 'its release is too old; upgrade it')
    }
    if (isSwarmError(error)) throw error
    throw new SwarmError('UNAVAILABLE', 'its response was incomplete or invalid')
  }
}
