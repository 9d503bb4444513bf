/** Implements `image plan`: how much of an image each node would fetch, and over which link. */
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { LayerExchange } from '../chunks/transfer/layer-exchange.ts'
import type { Digest } from '../oci/digest.ts'
import { forEachConcurrently } from '../for-each-concurrently.ts'
import { nearestHolder } from './links.ts'
import type { ImageCost, ImagePeers } from '../ports.ts'
import { stallWatchdog } from '../stall-watchdog.ts'

const MAX_CONCURRENT_NODES = 4
/** Timeout for estimating the cost for one node. */
const NODE_TIMEOUT_MS = 30_000

interface CostComponents {
  readonly clock: Clock
  readonly peers: ImagePeers
  readonly exchange: Pick<LayerExchange, 'estimateCost'>
}

/**
 * Estimates how many bytes of `layers` each node would fetch, and from which of `holders` (the
 * nodes that have the image). All the layers must be stored on this node. The results are in the
 * order of `nodeIds`.
 */
export async function estimateTransferCosts(
  { clock, peers, exchange }: CostComponents,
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
  await forEachConcurrently(nodeIds, MAX_CONCURRENT_NODES, async (nodeId) => {
    using watch = stallWatchdog(clock, signal, { timeoutMs: NODE_TIMEOUT_MS, subject: 'node' })
    try {
      let bytes = 0
      for (const diffId of layers)
        bytes += await exchange.estimateCost(nodeId, diffId, watch.signal)
      const options = { holders, signal: watch.signal }
      const nearest = bytes === 0 ? null : await nearestHolder(peers, nodeId, options)
      costs.set(nodeId, { nodeId, bytes, ...nearest })
    } catch (error) {
      if (signal.aborted || !isSwarmError(error)) throw error
      costs.set(nodeId, { nodeId, problem: errorText(error) })
    }
  })
  return nodeIds.map((nodeId) => costs.get(nodeId) ?? { nodeId })
}
