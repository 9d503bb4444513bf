/**
 * `/skein/images/prefetch`, a Skein extension: copies an image to nodes before a service needs it.
 */
import * as z from 'zod'
import { wallTimeText } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import {
  PREFETCH_RETENTION_MS,
  cancelActions,
  prefetchActions,
  prefetchNodes,
  prefetchedCopies,
} from '../../control/commands/prefetch.ts'
import { imageNotFound } from '../../formats/missing-image.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { locationJson } from './image-json.ts'
import { lookupForNewImage } from '../services/image-lookup.ts'
import { resolveReference, pinTemplate } from '../services/image-pin.ts'
import { requireManager, requireWriter, type Writer } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'
import { json, type JsonReply } from '../../http/reply.ts'
import { jsonBody, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { decode } from '../../http/decode.ts'
import { stringList } from '../../http/schema-fields.ts'
import type { CatalogueImage } from './catalogue-json.ts'

/** An image that is being prefetched. */
export interface PrefetchJson {
  /** The image reference, pinned to a digest. */
  readonly Image: string
  readonly KeptUntil: string
  /** IDs of the target nodes. */
  readonly Nodes: readonly string[]
}

export type PrefetchStatusJson = CatalogueImage['Copies'][number]

const prefetchBody = z.looseObject({
  Image: z.string().min(1),
  Constraints: stringList.default([]),
})

/**
 * Maximum number of retries when the leader or a node concurrently writes the same image copy
 * records. It covers all batches of a request, because two prefetches overwrite each other.
 */
const CONFLICT_RETRIES_MAX = 20

export function prefetchRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/images/prefetch', 'read', (request) => {
      const { store } = requireManager(components)
      return json(copiesJson(store, imageParameter(request)))
    }),
    skeinRoute('POST /skein/images/prefetch', 'change', (request) => prefetch(components, request)),
    skeinRoute('DELETE /skein/images/prefetch', 'change', async (request) => {
      const { store, propose } = requireWriter(components, request)
      const image = imageParameter(request)
      const copies = copiesJson(store, image)
      await proposeAll(propose, () => cancelActions(store, image))
      return json(copies)
    }),
  ]
}

async function prefetch(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<PrefetchJson>> {
  const { store, propose } = requireWriter(components, request)
  const { Image, Constraints } = decode(prefetchBody, await jsonBody(request))
  const lookup = lookupForNewImage(components)
  const found = await resolveReference(components, Image, { signal: request.signal, lookup })
  if (found === undefined) {
    throw imageNotFound(`image ${Image}`, components.pullPolicy.decide(Image, lookup).reason)
  }
  const template = { ContainerSpec: { Image }, Placement: { Constraints } }
  const pinned = pinTemplate(template, found)
  const image = pinned.ContainerSpec.Image
  const nodes = prefetchNodes(store, pinned)
  const keptUntil = wallTimeText(components.clock.wallMs() + PREFETCH_RETENTION_MS)
  await proposeAll(propose, () => prefetchActions(store, { image, nodes, keptUntil }))
  return json({ Image: image, KeptUntil: keptUntil, Nodes: nodes.map(({ id }) => id) })
}

function imageParameter({ query }: ApiRequest): string {
  return query.get('image') ?? ''
}

/** Lists the nodes that hold prefetched copies of an image. @throws NOT_FOUND */
function copiesJson(store: StoreView, image: string): readonly PrefetchStatusJson[] {
  const copies = prefetchedCopies(store, image)
  if (copies.length === 0) throw new SwarmError('NOT_FOUND', `image ${image}: not prefetched`)
  return copies.flatMap(({ nodeId, state, message }) => {
    const node = store.get('nodes', nodeId)
    return node === undefined ? [] : [locationJson({ node, state, message })]
  })
}

/**
 * Proposes batches of actions until `nextBatch` returns an empty one. If this throws, earlier
 * batches stay applied.
 */
async function proposeAll(
  propose: Writer['propose'],
  nextBatch: () => readonly Action[],
): Promise<void> {
  let conflicts = 0
  for (let part = 0; ; part += 1) {
    const actions = nextBatch()
    if (actions.length === 0) return
    try {
      await propose(actions, part)
    } catch (error) {
      conflicts += 1
      if (!isContention(error) || conflicts > CONFLICT_RETRIES_MAX) throw error
    }
  }
}

/**
 * Reports whether a proposal failed because an object was concurrently created, changed or removed.
 */
function isContention(error: unknown): boolean {
  return isSwarmError(error, 'OUT_OF_SEQUENCE', 'ALREADY_EXISTS', 'NOT_FOUND')
}
