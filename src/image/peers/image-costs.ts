/** `image plan`: what each node would fetch of an image, and over which link. */
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { LayerExchange } from '../chunks/transfer/layer-exchange.ts'
import type { Digest } from '../oci/digest.ts'
import { eachOf } from '../each-of.ts'
import { nearestHolder } from './links.ts'
import type { ImageCost, ImagePeers } from '../ports.ts'
import { StallWatch } from '../stall-watch.ts'

/** Nodes that are asked at once. */
const NODES_AT_ONCE = 4
/** Time for one node. */
const NODE_MS = 30_000

/** Who is asked, and with what. */
interface CostParts {
  readonly clock: Clock
  readonly peers: ImagePeers
  readonly exchange: Pick<LayerExchange, 'costFor'>
}

/** The costs of layers that are all here, in the order of `nodeIds`. */
export async function imageCosts(
  { clock, peers, exchange }: CostParts,
  layers: ReadonlySet<Digest>,
  {
    nodeIds,
    holders,
    signal,
  }: {
    readonly nodeIds: readonly string[]
    readonly holders: readonly string[]
    readonly signal: AbortSignal
  },
): Promise<readonly ImageCost[]> {
  const costs = new Map<string, ImageCost>()
  await eachOf(nodeIds, NODES_AT_ONCE, async (nodeId) => {
    using watch = new StallWatch(clock, signal, { timeoutMs: NODE_MS, subject: 'node' })
    try {
      let bytes = 0
      for (const diffId of layers) bytes += await exchange.costFor(nodeId, diffId, watch.signal)
      const asked = { holders, signal: watch.signal }
      const nearest = bytes === 0 ? null : await nearestHolder(peers, nodeId, asked)
      costs.set(nodeId, { nodeId, bytes, ...nearest })
    } catch (error) {
      if (signal.aborted || !isSwarmError(error)) throw error
      costs.set(nodeId, { nodeId, problem: errorText(error) })
    }
  })
  return nodeIds.map((nodeId) => costs.get(nodeId) ?? { nodeId })
}
