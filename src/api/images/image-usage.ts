/** Measures this node's images. A layer counts once, however many images use it. */
import type { ImageDetails } from '../../image/interfaces.ts'
import type { ApiComponents } from '../components.ts'
import { totalBytes } from '../../base/numbers.ts'

interface ImageUsage {
  readonly totalBytes: number
  /** `sharedBytes` is the size of the layers that other images also use. */
  readonly images: readonly (ImageDetails & { readonly sharedBytes: number })[]
}

export async function measureImages({ images, imageCommands }: ApiComponents): Promise<ImageUsage> {
  // An image has several manifests if it arrived in several forms, such as an archive and a pull.
  const ids = new Set((await images.list()).map(({ id }) => id))
  const all: ImageDetails[] = []
  for (const id of ids) {
    const image = await imageCommands.inspect(id)
    if (image !== undefined) all.push(image)
  }
  const layers = new Map<string, { readonly sizeBytes: number; readonly users: Set<string> }>()
  for (const image of all) {
    for (const { diffId, sizeBytes } of image.layers) {
      const users = layers.get(diffId)?.users ?? new Set<string>()
      layers.set(diffId, { sizeBytes, users: users.add(image.id) })
    }
  }
  const sharedBytes = ({ id }: ImageDetails): number =>
    totalBytes([...layers.values()].filter(({ users }) => users.size > 1 && users.has(id)))
  return {
    totalBytes: totalBytes([...layers.values()]),
    images: all.map((image) => ({
      ...image,
      sizeBytes: totalBytes(image.layers),
      sharedBytes: sharedBytes(image),
    })),
  }
}
