/** Serves this node's metrics to the API, to managers, and on the port of `--metrics-addr`. */
import type { Metrics } from './interfaces.ts'
import type { ApiComponents } from '../../api/ports.ts'
import { SwarmError } from '../../base/errors.ts'
import { METRICS_STREAM } from './methods.ts'
import { createScraper } from './metric-sources.ts'
import type { NodeComponents } from '../../daemon/wiring/node.ts'
import type { Startup } from '../../daemon/wiring/startup.ts'

export async function openMetrics(
  startup: Startup,
  node: NodeComponents,
  api: ApiComponents,
): Promise<Metrics> {
  const { options, base, started } = startup
  const scrape = createScraper(startup, node, api)
  node.hooks.add(({ mesh, store }) => {
    mesh.handleStream(METRICS_STREAM, async (_header, stream) => {
      const { sendMetrics } = await import('./serving/mesh-metrics.ts')
      await sendMetrics({ store, scrape }, stream)
    })
    return undefined
  })
  const metrics: Metrics = {
    scrape,
    async scrapeNode(nodeId, request) {
      const { fetchMetrics } = await import('./serving/mesh-metrics.ts')
      const { member } = node.swarm
      if (member === undefined) throw new SwarmError('NOT_SWARM_MEMBER', 'metrics: not in a swarm')
      const { mesh, store } = member
      return await fetchMetrics({ mesh, store, clock: base.clock }, nodeId, request)
    },
  }
  if (options.metricsPort === undefined) return metrics
  const { openMetricsPort } = await import('./serving/metrics-port.ts')
  const endpoint = started.use(await openMetricsPort({ ...api, metrics }, options.metricsPort))
  return { ...metrics, endpoint }
}
