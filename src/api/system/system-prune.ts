/** `POST /skein/prune`: Docker's prune routes for everything that takes disk space, on any node. */
import { isSwarmError } from '../../base/errors.ts'
import { Filters } from '../../http/filters.ts'
import { PRUNE_FILTERS } from '../../http/prune-filters.ts'
import { json, type JsonReply } from '../../http/reply.ts'
import { flag, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../components.ts'
import { pruneContainers } from '../containers/lifecycle-routes.ts'
import { pruneImages } from '../images/image-routes.ts'
import { onAnyNode } from '../volumes/any-node.ts'
import { PRUNES_ANONYMOUS_SINCE, pruneVolumes } from '../volumes/volume-routes.ts'
import type { SystemPruneJson } from '../api-types.ts'

export function systemPruneRoutes(components: ApiComponents): readonly Route[] {
  return onAnyNode(
    skeinRoute('POST /skein/prune', 'change', (request) => prune(components, request)),
  )
}

async function prune(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<SystemPruneJson>> {
  const withVolumes = flag(request, 'volumes')
  // Check the filters before anything is removed. As in Docker, volumes have no `until`.
  const keys = withVolumes ? (['label', 'label!'] as const) : PRUNE_FILTERS
  const filters = Filters.parse(request.query, keys)
  const given = Object.fromEntries(keys.map((key) => [key, filters.values(key)]))
  const imageFilters = JSON.stringify({ ...given, dangling: [String(!flag(request, 'all'))] })
  const { body: containers } = await pruneContainers(components, request)
  const volumes = withVolumes
    ? (await pruneVolumes(components, { ...request, apiVersion: PRUNES_ANONYMOUS_SINCE })).body
    : undefined
  const builds = components.features.find(({ pruneBuildCache }) => pruneBuildCache)
  const cache = await builds?.pruneBuildCache?.(request)
  const pruned = {
    ContainersDeleted: containers.ContainersDeleted,
    VolumesDeleted: volumes?.VolumesDeleted ?? [],
    ImagesDeleted: [],
    SpaceReclaimed: [containers, volumes, cache].reduce(
      (sum, part) => sum + (part?.SpaceReclaimed ?? 0),
      0,
    ),
  }
  // Images come last, because they are the only part that fails without a leader.
  try {
    const query = new URLSearchParams({ filters: imageFilters })
    const { body: images } = await pruneImages(components, { ...request, query })
    const SpaceReclaimed = pruned.SpaceReclaimed + images.SpaceReclaimed
    return json({ ...pruned, ImagesDeleted: images.ImagesDeleted ?? [], SpaceReclaimed })
  } catch (error) {
    if (!isSwarmError(error, 'UNAVAILABLE')) throw error
    return json({ ...pruned, ImagesError: error.message })
  }
}
