/** `/skein/images/prefetch`, not Docker's: brings an image to nodes before a service needs it. */
import { z } from 'zod'
import { wallTimeText } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import {
  PREFETCH_KEPT_MS,
  cancelActions,
  prefetchActions,
  prefetchNodes,
  prefetchedCopies,
} from '../../control/commands/prefetch.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { placeJson } from './image-json.ts'
import { askForImage, pinTemplate } from '../services/image-pin.ts'
import { requireManager, requireWriter } from '../access/manager.ts'
import type { Writer } from '../access/manager.ts'
import type { ApiComponents } from '../ports.ts'
import { json } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { jsonBody } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import { decode } from '../http/decode.ts'
import { stringList } from '../http/schema-fields.ts'

const prefetchBody = z.looseObject({
  Image: z.string().min(1),
  Constraints: stringList.default([]),
})

/** How often the leader or a node may write the same copies in between. */
const CONTENDED_MAX = 20

/** Routes of prefetched images. */
export function prefetchRoutes(components: ApiComponents): readonly Route[] {
  const path = '/skein/images/prefetch'
  return [
    route('GET', path, 'look', (request) => {
      const { store } = requireManager(components)
      return json(copiesJson(store, imageOf(request)))
    }),
    route('POST', path, 'change', (request) => prefetch(components, request)),
    route('DELETE', path, 'change', async (request) => {
      const { store, propose } = requireWriter(components, request)
      const image = imageOf(request)
      const copies = copiesJson(store, image)
      await writeAll(propose, () => cancelActions(store, image))
      return json(copies)
    }),
  ]
}

async function prefetch(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { store, propose } = requireWriter(components, request)
  const { Image, Constraints } = decode(prefetchBody, await jsonBody(request))
  const found = await askForImage(components, Image, { signal: request.signal })
  if (found === undefined) {
    const advice = 'load it on a manager, or pull it there'
    throw new SwarmError('NOT_FOUND', `image ${Image}: not found on any reachable node; ${advice}`)
  }
  const template = { ContainerSpec: { Image }, Placement: { Constraints } }
  const pinned = pinTemplate(template, found)
  const image = pinned.ContainerSpec.Image
  const nodes = prefetchNodes(store, pinned)
  const keptUntil = wallTimeText(components.clock.wallMs() + PREFETCH_KEPT_MS)
  await writeAll(propose, () => prefetchActions(store, { image, nodes, keptUntil }))
  return json({ Image: image, KeptUntil: keptUntil, Nodes: nodes.map(({ id }) => id) })
}

function imageOf({ query }: ApiRequest): string {
  return query.get('image') ?? ''
}

/** @throws NOT_FOUND */
function copiesJson(store: StoreView, image: string): readonly object[] {
  const copies = prefetchedCopies(store, image)
  if (copies.length === 0) throw new SwarmError('NOT_FOUND', `image ${image}: is not prefetched`)
  return copies.flatMap(({ nodeId, state, message }) => {
    const node = store.get('nodes', nodeId)
    return node === undefined ? [] : [placeJson({ node, state, message })]
  })
}

/** Proposes what `next` gives until that is nothing. @throws what ends it half-way */
async function writeAll(propose: Writer['propose'], next: () => readonly Action[]): Promise<void> {
  let contended = 0
  for (let part = 0; ; part += 1) {
    const actions = next()
    if (actions.length === 0) return
    try {
      await propose(actions, part)
    } catch (error) {
      contended += 1
      if (!isContention(error) || contended > CONTENDED_MAX) throw error
    }
  }
}

/** Whether somebody made, changed or removed one of the objects meanwhile. */
function isContention(error: unknown): boolean {
  return (
    isSwarmError(error, 'OUT_OF_SEQUENCE') ||
    isSwarmError(error, 'ALREADY_EXISTS') ||
    isSwarmError(error, 'NOT_FOUND')
  )
}
