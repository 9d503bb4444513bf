/**
 * Runs the collectors and renders their metrics with the Prometheus client library.
 *
 * The figures already exist as totals in the kernel and in other components, so each metric is
 * registered as a finished list of samples. Copying them into the library's `Counter` and `Gauge`
 * would validate, hash and escape nine labels for each of thousands of container series.
 */
import { Registry } from '@prometheus-io/client'
import type { Metric as LibraryMetric } from '@prometheus-io/client'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { errorText } from '../../base/errors.ts'
import { sharedCall } from '../../base/shared-call.ts'
import { balancerMetrics } from './balancer-metrics.ts'
import { sample } from './collector.ts'
import type { Collector, MetricDescription, MetricFamily, MetricSources } from './collector.ts'
import { containerMetrics } from './container-metrics.ts'
import { daemonMetrics } from './daemon-metrics.ts'
import { imageMetrics } from './image-metrics.ts'
import { linkMetrics } from './link-metrics.ts'
import { fileSystemMetrics, machineMetrics } from './machine-metrics.ts'
import { raftMetrics } from './raft-metrics.ts'
import { managerMetrics, membershipMetrics, problemMetrics } from './swarm-metrics.ts'

/** Half of Prometheus's default timeout. A slower collector is left out of the scrape. */
const COLLECT_TIMEOUT_MS = 5_000

const COLLECTORS: readonly Collector[] = [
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

const SUCCESS: MetricDescription = {
  name: 'skein_collector_success',
  type: 'gauge',
  help: '1 if the collector succeeded in this scrape, otherwise 0.',
}

/** Lists every metric that a node can export. */
export function describeMetrics(): readonly MetricDescription[] {
  return [...COLLECTORS.flatMap(({ metrics }) => metrics), SUCCESS]
}

/**
 * Returns a function that renders the metrics. Concurrent calls share one scrape. A collector that
 * fails does not affect the others, and is logged once until it has recovered.
 */
export function openScraper(
  sources: MetricSources,
  collectors = COLLECTORS,
): () => Promise<string> {
  const { clock, log } = sources.api
  const opened = collectors.map((each) => ({ name: each.name, collect: each.open(sources) }))
  const failing = new Set<string>()
  return sharedCall(async () => {
    const collected = await Promise.all(
      opened.map(async ({ name, collect }) => {
        using timeout = deadline(clock, COLLECT_TIMEOUT_MS, `collector ${name}`)
        try {
          const families = await rejectOnAbort(timeout.signal, collect())
          failing.delete(name)
          return families
        } catch (error) {
          const fields = { collector: name, err: errorText(error) }
          if (!failing.has(name)) log.warn(fields, 'cannot collect metrics')
          failing.add(name)
          return []
        }
      }),
    )
    const values = opened.map(({ name }) => sample({ collector: name }, failing.has(name) ? 0 : 1))
    return await render([...collected.flat(), { ...SUCCESS, values }])
  })
}

function render(families: readonly MetricFamily[]): Promise<string> {
  const registry = new Registry()
  for (const family of families) {
    // A registry needs only these two members, but its types demand one of the library's classes.
    const metric: object = { name: family.name, get: () => Promise.resolve(family) }
    registry.registerMetric(metric as LibraryMetric)
  }
  return registry.metrics()
}
