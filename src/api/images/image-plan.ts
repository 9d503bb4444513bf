/**
 * `/skein/images/plan`, a Skein extension: how much of an image each node would fetch, and over
 * which links.
 */
import { SwarmError } from '../../base/errors.ts'
import { eligibleNodes } from '../../control/commands/prefetch.ts'
import type { ImageCost } from '../../image/interfaces.ts'
import { imageHolders } from '../../store/image-holders.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { resolveReference, pinTemplate } from '../services/image-pin.ts'
import { requireManager } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'
import { json } from '../../http/reply.ts'
import type { ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route, type ReplyTo } from '../../http/router.ts'

/** An estimate of the image data that a node would have to download. */
export interface TransferEstimateJson {
  readonly NodeID: string
  readonly Hostname: string
  /** Null if unknown, in which case `Message` gives the reason. */
  readonly Bytes: number | null
  /** The hostname of the node that the image would come from. Empty if there is none. */
  readonly From: string
  /** The hostname of the node that relays the link. Empty if there is none. */
  readonly Via: string
  /** Round-trip time in milliseconds. */
  readonly RoundTrip: number | null
  readonly Message: string
}

export function imagePlanRoutes(components: ApiComponents): readonly Route[] {
  return [skeinRoute('GET /skein/images/plan', 'read', (request) => plan(components, request))]
}

async function plan(
  components: ApiComponents,
  { query, signal }: ApiRequest,
): Promise<ReplyTo<'GET /skein/images/plan'>> {
  const { store, nodeId: localNodeId } = requireManager(components)
  const Image = query.get('image') ?? ''
  if (Image === '') throw new SwarmError('INVALID_ARGUMENT', 'image: the parameter is required')
  const found = await resolveReference(components, Image, { signal })
  if (found === undefined || (await components.images.find(found.digest)) === undefined) {
    const advice = 'load or pull it here first, or use a manager that has it (skein image inspect)'
    throw new SwarmError('NOT_FOUND', `image ${Image}: not found on this node; ${advice}`)
  }
  const template = {
    ContainerSpec: { Image },
    Placement: { Constraints: query.getAll('constraint') },
  }
  const nodes = eligibleNodes(store, pinTemplate(template, found)).filter(
    ({ id }) => id !== localNodeId,
  )
  const holdings = [...(imageHolders(store).get(found.digest) ?? [])]
  const holders = [
    localNodeId,
    ...holdings.flatMap(([id, state]) => (state === 'present' ? [id] : [])),
  ]
  const readyNodeIds = nodes.filter(({ status }) => status.state === 'ready').map(({ id }) => id)
  const options = { nodeIds: readyNodeIds, holders: [...new Set(holders)], signal }
  const costs = await components.imageCommands.costs(found.digest, options)
  const hostnameOf = (id: string | undefined): string =>
    (id === undefined ? undefined : store.get('nodes', id)?.description.hostname) ?? ''
  return json(
    nodes.map((node) =>
      costJson(
        node,
        costs.find(({ nodeId }) => nodeId === node.id),
        hostnameOf,
      ),
    ),
  )
}

function costJson(
  node: Node,
  cost: ImageCost | undefined,
  hostnameOf: (id: string | undefined) => string,
): TransferEstimateJson {
  const { bytes, from, link = {}, problem } = cost ?? { problem: 'is down' }
  return {
    NodeID: node.id,
    Hostname: node.description.hostname,
    Bytes: bytes ?? null,
    From: hostnameOf(from),
    Via: hostnameOf(link.via),
    RoundTrip: link.rttMs ?? null,
    Message: problem ?? '',
  }
}
