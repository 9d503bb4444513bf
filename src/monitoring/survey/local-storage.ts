/** Reads this node's disk space, its images and the images that it is fetching. */
import type { StorageReading } from './interfaces.ts'
import { diskUsage } from '../../host/disk-space.ts'
import type { Images } from '../../image/ports.ts'
import { IMAGES_MAX, NAMES_MAX, TRANSFERS_MAX } from './survey-messages.ts'

export async function readStorage(
  images: Pick<Images, 'list' | 'fetches'>,
  dataDirectory: string,
): Promise<StorageReading> {
  const all = await images.list()
  return {
    disk: diskUsage(dataDirectory),
    images: all
      .toSorted((a, b) => b.sizeBytes - a.sizeBytes)
      .slice(0, IMAGES_MAX)
      .map(({ digest, tags, sizeBytes }) => ({
        digest,
        tags: tags.slice(0, NAMES_MAX),
        sizeBytes,
      })),
    imageCount: all.length,
    transfers: [...(images.fetches?.all() ?? [])]
      .slice(0, TRANSFERS_MAX)
      .map(([reference, fetch]) => ({
        ...fetch,
        reference,
        nodeIds: fetch.nodeIds.slice(0, NAMES_MAX),
      })),
  }
}
