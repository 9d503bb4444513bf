import type { Metrics } from '../../api/metrics/ports.ts'
import { createScraper } from './metric-sources.ts'
import type { ApiComponents } from '../../api/ports.ts'
import type { NodeComponents } from './node.ts'
import type { Startup } from './startup.ts'

export function openMetrics(
  startup: Startup,
  node: NodeComponents,
  api: ApiComponents,
): Promise<Metrics> {
  return Promise.resolve({ scrape: createScraper(startup, node, api) })
}
