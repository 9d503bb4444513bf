/** `GET /system/df`: the disk usage of this node's images, containers, volumes and build cache. */
import { SwarmError } from '../../base/errors.ts'
import { imageJson, namesJson, type ImageJson } from '../images/image-json.ts'
import { measureImages } from '../images/image-usage.ts'
import { volumesUsage, type VolumeJson } from '../volumes/volume-json.ts'
import type { ApiComponents } from '../components.ts'
import { json, type JsonReply } from '../../http/reply.ts'
import type { ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import type { ListedContainer, ContainerJson } from '../containers/container-list-json.ts'
import { listContainers, withSizesJson } from '../containers/container-routes.ts'
import type { BuildCacheJson } from './build-cache-json.ts'
import { onAnyNode } from '../volumes/any-node.ts'
import { heldVolumes } from '../volumes/volume-routes.ts'

/** The response to `GET /system/df`. Sizes are in bytes, and -1 means unknown. */
export interface DiskUsageJson extends BuildCacheJson {
  readonly LayersSize: number
  /** `SkeinRequired` marks an image that a prune keeps for a service, a standby or a rollback. */
  readonly Images: readonly (ImageJson & { readonly SkeinRequired?: true })[] | null
  readonly Containers: readonly ContainerJson[] | null
  readonly Volumes: readonly VolumeJson[] | null
}

const KINDS = ['container', 'image', 'volume', 'build-cache'] as const

export function diskUsageRoutes(components: ApiComponents): readonly Route[] {
  return onAnyNode(route('GET', '/system/df', 'read', (request) => diskUsage(components, request)))
}

async function diskUsage(
  components: ApiComponents,
  { query, apiVersion, signal }: ApiRequest,
): Promise<JsonReply<DiskUsageJson>> {
  const requested = query.getAll('type')
  const unknown = requested.find((kind) => !KINDS.some((known) => known === kind))
  if (unknown !== undefined) {
    throw new SwarmError('INVALID_ARGUMENT', `unknown object type: ${unknown}`)
  }
  const includes = (kind: (typeof KINDS)[number]): boolean =>
    requested.length === 0 || requested.includes(kind)
  const containers = await listContainers(components)
  return json({
    ...(includes('image')
      ? await imagesUsage(components, containers, apiVersion)
      : { LayersSize: 0, Images: null }),
    Containers: includes('container') ? await withSizesJson(components, containers, signal) : null,
    Volumes: includes('volume')
      ? await volumesUsage(components.volumes, heldVolumes(components))
      : null,
    ...(includes('build-cache')
      ? ((await components.features.find((feature) => feature.buildCache)?.buildCache?.()) ?? {
          BuildCache: null,
          BuilderSize: 0,
        })
      : { BuildCache: null, BuilderSize: 0 }),
  })
}

async function imagesUsage(
  components: ApiComponents,
  containers: readonly ListedContainer[],
  apiVersion: string,
): Promise<Pick<DiskUsageJson, 'LayersSize' | 'Images'>> {
  const { totalBytes, images } = await measureImages(components)
  const isInSwarm = components.swarm.status().state !== 'inactive'
  const required = isInSwarm ? await components.imageCommands.requiredIds() : new Set()
  return {
    LayersSize: totalBytes,
    Images: images.map((image) => ({
      ...imageJson(image, apiVersion),
      ...namesJson(image),
      SharedSize: image.sharedBytes,
      ...(required?.has(image.id) !== false && { SkeinRequired: true as const }),
      Containers: containers.filter((container) => container.image?.id === image.id).length,
    })),
  }
}
