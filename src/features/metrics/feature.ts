/**
 * Serves this node's metrics to the API, to managers, and on the port of `--metrics-addr`.
 *
 * Components keep plain totals and know nothing about Prometheus. The files in `collectors/` read
 * them during a scrape, which leaves out any collector that fails or is too slow.
 */
import type { Metrics, MetricsComponents } from './interfaces.ts'
import { METRICS_STREAM } from './methods.ts'
import type { EventCounts } from './metric-sources.ts'
import { portStatus, type PortStatus } from '../../http/port-settings.ts'
import type { Feature, FeatureNode, OpenFeature } from '../../daemon/feature.ts'
import type { EventLog } from '../../base/event-log.ts'
import { Lazy } from '../../base/lazy.ts'

export const metrics: Feature<MetricsComponents> = {
  routes: [
    {
      areas: ['metrics', 'healthz', 'readyz', 'skein/metrics'],
      load: async () => (await import('./routes.ts')).metricsRoutes,
    },
  ],
  open,
}

function open(node: FeatureNode): OpenFeature<MetricsComponents> {
  const { options, base, started, api } = node
  const eventCounts = countEvents(base.events)
  const scraper = new Lazy(async () => {
    const { metricSources } = await import('./metric-sources.ts')
    const { loadCollectors, openScraper } = await import('./collectors/scraper.ts')
    return openScraper(metricSources(node, eventCounts), await loadCollectors(api.features))
  })
  const scrape: Metrics['scrape'] = async (encode) => await (await scraper.get())(encode)
  const member = node.whileMember(({ mesh, store }) => {
    mesh.handleStream(METRICS_STREAM, async (_header, stream) => {
      const { sendMetrics } = await import('./serving/mesh-metrics.ts')
      await sendMetrics(scrape, stream)
    })
    return { mesh, store, clock: base.clock }
  })
  const source: Metrics = {
    scrape,
    async scrapeNode(nodeId, request) {
      const { fetchMetrics } = await import('./serving/mesh-metrics.ts')
      return await fetchMetrics(member(), nodeId, request)
    },
  }
  const components = { metrics: source }
  let endpoint: PortStatus | undefined
  return {
    components,
    info: () => portStatus('Metrics', endpoint),
    async onListening() {
      if (options.metricsPort === undefined) return
      const { openMetricsPort } = await import('./serving/metrics-port.ts')
      endpoint = started.use(await openMetricsPort({ ...api, ...components }, options.metricsPort))
    },
  }
}

/** Returns counts that follow the node's events from now on. */
function countEvents(log: Pick<EventLog, 'subscribe'>): Readonly<EventCounts> {
  const counts = { events: 0, healthChecks: 0, failedHealthChecks: 0 }
  log.subscribe(({ action, attributes, isPeriodic }) => {
    counts.events += 1
    // A health check is reported as a periodic exec.
    if (action !== 'exec_die' || isPeriodic !== true) return
    counts.healthChecks += 1
    if (attributes['exitCode'] !== '0') counts.failedHealthChecks += 1
  })
  return counts
}
