/** `GET /system/df`: what images, containers and volumes take of this node's disk. */
import { SwarmError } from '../../base/errors.ts'
import type { ImageDetails } from '../../image/ports.ts'
import { imageJson } from '../images/image-json.ts'
import { volumesUsage } from '../volumes/volume-json.ts'
import type { ApiComponents } from '../ports.ts'
import { json } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import { listContainers } from '../containers/container-routes.ts'

const KINDS = ['container', 'image', 'volume', 'build-cache'] as const

/** Routes of the disk. */
export function diskUseRoutes(components: ApiComponents): readonly Route[] {
  return [route('GET', '/system/df', 'look', (request) => diskUse(components, request))]
}

async function diskUse(
  components: ApiComponents,
  { query, apiVersion }: ApiRequest,
): Promise<Reply> {
  const asked = query.getAll('type')
  const unknown = asked.find((kind) => !KINDS.some((one) => one === kind))
  if (unknown !== undefined) {
    throw new SwarmError('INVALID_ARGUMENT', `unknown object type: ${unknown}`)
  }
  const wants = (kind: (typeof KINDS)[number]): boolean =>
    asked.length === 0 || asked.includes(kind)
  return json({
    ...(wants('image') ? await imagesUse(components, apiVersion) : { LayersSize: 0, Images: null }),
    Containers: wants('container') ? await listContainers(components) : null,
    Volumes: wants('volume') ? await volumesUsage(components.volumes) : null,
    BuildCache: null,
    BuilderSize: 0,
  })
}

/** Layers are stored once, whatever images have them. */
async function imagesUse(components: ApiComponents, apiVersion: string): Promise<object> {
  const images = await allDetails(components)
  const sizes = new Map<string, number>()
  const users = new Map<string, number>()
  for (const { layers } of images) {
    for (const { diffId, sizeBytes } of layers) {
      sizes.set(diffId, sizeBytes)
      users.set(diffId, (users.get(diffId) ?? 0) + 1)
    }
  }
  const containers = await listContainers(components)
  return {
    LayersSize: sum([...sizes.values()]),
    Images: images.map((image) => {
      const sizeBytes = sum(image.layers.map(sizeOf))
      const shared = image.layers.filter(({ diffId }) => (users.get(diffId) ?? 0) > 1)
      return {
        ...imageJson({ ...image, sizeBytes }, apiVersion),
        SharedSize: sum(shared.map(sizeOf)),
        Containers: containers.filter(({ Image }) => isOf(image, Image)).length,
      }
    }),
  }
}

async function allDetails({ images, imageCommands }: ApiComponents): Promise<ImageDetails[]> {
  const details: ImageDetails[] = []
  for (const { id } of await images.list()) {
    const found = await imageCommands?.inspect(id)
    if (found !== undefined) details.push(found)
  }
  return details
}

/** A container names its image as its service does: by name, digest or both. */
function isOf({ id, digest, tags }: ImageDetails, reference: string): boolean {
  return reference.endsWith(`@${digest}`) || reference === id || tags.includes(reference)
}

function sizeOf({ sizeBytes }: { readonly sizeBytes: number }): number {
  return sizeBytes
}

function sum(sizes: readonly number[]): number {
  return sizes.reduce((total, size) => total + size, 0)
}
