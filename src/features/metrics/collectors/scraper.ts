/** Runs the collectors and renders their metrics. */
import type { Metrics } from '../interfaces.ts'
import { at } from '../../../base/assert.ts'
import { deadline, rejectOnAbort } from '../../../base/deadline.ts'
import { sharedCall } from '../../../base/shared-call.ts'
import { HostUsage } from '../../../host/host-usage.ts'
import { balancerMetrics } from './balancer-metrics.ts'
import { sample, type Collector, type MetricDescription } from '../../../monitoring/collector.ts'
import { containerMetrics } from './container-metrics.ts'
import { daemonMetrics } from './daemon-metrics.ts'
import { imageMetrics } from './image-metrics.ts'
import { linkMetrics } from './link-metrics.ts'
import { fileSystemMetrics, machineMetrics } from './machine-metrics.ts'
import { raftMetrics } from './raft-metrics.ts'
import { Renderer } from './renderer.ts'
import { managerMetrics, membershipMetrics, problemMetrics } from './swarm-metrics.ts'
import type { MetricSources } from '../metric-sources.ts'
import type { ApiFeature } from '../../../api/feature.ts'

/** Half of Prometheus's default timeout. A slower collector is left out of the scrape. */
const COLLECT_TIMEOUT_MS = 5_000

const COLLECTORS: readonly Collector<MetricSources>[] = [
  containerMetrics,
  machineMetrics,
  fileSystemMetrics,
  daemonMetrics,
  membershipMetrics,
  problemMetrics,
  managerMetrics,
  raftMetrics,
  linkMetrics,
  imageMetrics,
  balancerMetrics,
]

export const SUCCESS: MetricDescription = {
  name: 'skein_collector_success',
  type: 'gauge',
  help: '1 if the collector succeeded in this scrape, otherwise 0.',
}

/** Returns the core's collectors, followed by those of `features`. */
export async function loadCollectors(
  features: readonly ApiFeature[],
): Promise<readonly Collector<MetricSources>[]> {
  const collectors = [...COLLECTORS]
  for (const { metrics, components } of features) {
    if (metrics === undefined) continue
    const own = await metrics()
    // `Feature<Own>` has checked that these are the components that the collector needs.
    collectors.push({ ...own, open: ({ api }) => own.open({ ...api, ...components } as never) })
  }
  return collectors
}

/**
 * Returns a function that renders the metrics. Concurrent calls share one scrape. A collector that
 * fails does not affect the others, and is logged once until it has recovered.
 */
export function openScraper(
  node: Omit<MetricSources, 'hostTraffic'>,
  collectors: readonly Collector<MetricSources>[],
): Metrics['scrape'] {
  const { clock, log } = node.api
  const host = new HostUsage()
  let traffic: ReturnType<HostUsage['traffic']> | undefined
  const sources = { ...node, hostTraffic: () => (traffic ??= host.traffic()) }
  const opened = collectors.map((each) => ({ name: each.name, collect: each.open(sources) }))
  const renderer = new Renderer()
  const failing = new Set<string>()
  const render = sharedCall(async () => {
    using timeout = deadline(clock, COLLECT_TIMEOUT_MS, 'collector')
    const readings = opened.map(({ collect }) => rejectOnAbort(timeout.signal, collect()))
    const results = await Promise.allSettled(readings)
    traffic = undefined
    for (const [index, { name }] of opened.entries()) {
      const result = at(results, index)
      try {
        if (result.status === 'rejected') throw result.reason
        for (const family of result.value) await renderer.add(family)
        failing.delete(name)
      } catch (error) {
        const fields = { collector: name, err: error }
        if (!failing.has(name)) log.warn(fields, 'cannot collect metrics')
        failing.add(name)
      }
    }
    const values = opened.map(({ name }) => sample({ collector: name }, failing.has(name) ? 0 : 1))
    await renderer.add({ ...SUCCESS, values })
    return renderer.finish()
  })
  return async (encode) => encode(await render())
}
