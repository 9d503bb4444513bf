/** `GET /system/df`: the disk usage of this node's images, containers, volumes and build cache. */
import { SwarmError } from '../../base/errors.ts'
import type { ImageDetails } from '../../image/ports.ts'
import { buildCacheUsage } from '../build/build-cache.ts'
import { imageJson } from '../images/image-json.ts'
import { volumesUsage } from '../volumes/volume-json.ts'
import type { ApiComponents } from '../ports.ts'
import { json } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import type { ListedContainer } from '../containers/container-list-json.ts'
import { listContainers, withSizesJson } from '../containers/container-routes.ts'

const KINDS = ['container', 'image', 'volume', 'build-cache'] as const

export function diskUsageRoutes(components: ApiComponents): readonly Route[] {
  return [route('GET', '/system/df', 'read', (request) => diskUsage(components, request))]
}

async function diskUsage(
  components: ApiComponents,
  { query, apiVersion, signal }: ApiRequest,
): Promise<Reply> {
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
    Volumes: includes('volume') ? await volumesUsage(components.volumes) : null,
    ...(includes('build-cache')
      ? await buildCacheUsage(components)
      : { BuildCache: null, BuilderSize: 0 }),
  })
}

/**
 * Reports the disk usage of images. Each layer is stored and counted once, however many images
 * share it.
 */
async function imagesUsage(
  components: ApiComponents,
  containers: readonly ListedContainer[],
  apiVersion: string,
): Promise<object> {
  const images = await inspectAllImages(components)
  const sizes = new Map<string, number>()
  const imageCounts = new Map<string, number>()
  for (const { layers } of images) {
    for (const { diffId, sizeBytes } of layers) {
      sizes.set(diffId, sizeBytes)
      imageCounts.set(diffId, (imageCounts.get(diffId) ?? 0) + 1)
    }
  }
  return {
    LayersSize: sum([...sizes.values()]),
    Images: images.map((image) => {
      const sizeBytes = sum(image.layers.map(sizeOf))
      const shared = image.layers.filter(({ diffId }) => (imageCounts.get(diffId) ?? 0) > 1)
      return {
        ...imageJson({ ...image, sizeBytes }, apiVersion),
        SharedSize: sum(shared.map(sizeOf)),
        Containers: containers.filter((container) => container.image?.id === image.id).length,
      }
    }),
  }
}

async function inspectAllImages({ images, imageCommands }: ApiComponents): Promise<ImageDetails[]> {
  const details: ImageDetails[] = []
  for (const { id } of await images.list()) {
    const found = await imageCommands?.inspect(id)
    if (found !== undefined) details.push(found)
  }
  return details
}

function sizeOf({ sizeBytes }: { readonly sizeBytes: number }): number {
  return sizeBytes
}

function sum(sizes: readonly number[]): number {
  return sizes.reduce((total, size) => total + size, 0)
}
