/** Asks the nodes of tasks that are being prepared how far they have got with their images. */
import { sizeText } from '../../formats/size-text.ts'
import type { ImageFetch } from '../../image/interfaces.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { ApiComponents } from '../components.ts'
import type { SwarmContext } from '../../cluster/interfaces.ts'

/** `SkeinImageFetch`, a Skein extension of a task. */
export interface FetchJson {
  readonly CurrentBytes: number
  readonly TotalBytes: number
  /** Host names of the nodes that are sending the image, or the registry's host. */
  readonly Sources: readonly string[]
}

/** Returns the progress by task ID. Tasks on a node that does not answer are left out. */
export async function taskFetches(
  { images: { fetches } }: Pick<ApiComponents, 'images'>,
  { store, nodeId: ownId }: Pick<SwarmContext, 'store' | 'nodeId'>,
  tasks: readonly Task[],
): Promise<ReadonlyMap<string, FetchJson>> {
  const found = new Map<string, FetchJson>()
  if (fetches === undefined) return found
  const preparing = tasks.filter(({ status }) => status.state === 'preparing')
  await Promise.all(
    [...Map.groupBy(preparing, ({ nodeId }) => nodeId)].map(async ([nodeId, nodeTasks]) => {
      const images = [...new Set(nodeTasks.map(({ spec }) => spec.ContainerSpec.Image))]
      const answer = nodeId === ownId ? fetches.local(images) : await fetches.remote(nodeId, images)
      for (const { id, spec } of nodeTasks) {
        const fetch = answer.get(spec.ContainerSpec.Image)
        if (fetch !== undefined) found.set(id, fetchJson(fetch, store))
      }
    }),
  )
  return found
}

function fetchJson(fetch: ImageFetch, store: StoreView): FetchJson {
  const hostnames = fetch.nodeIds.flatMap(
    (id) => store.get('nodes', id)?.description.hostname ?? [],
  )
  return {
    CurrentBytes: fetch.doneBytes,
    TotalBytes: fetch.totalBytes,
    Sources: fetch.registry === undefined ? hostnames.toSorted() : [fetch.registry],
  }
}

/** Formats the progress tersely, because the docker CLI cuts it off after 30 characters. */
export function fetchNotice({ CurrentBytes, TotalBytes, Sources }: FetchJson): string {
  const source = Sources.length === 0 ? 'fetched' : `from ${Sources.join(', ')}`
  return `${sizeText(CurrentBytes)}/${sizeText(TotalBytes)} ${source}`
}
