import type { Metrics } from './interfaces.ts'
import { Lazy } from '../../base/lazy.ts'
import { countEvents } from './event-counts.ts'
import type { MetricSources } from './collectors/collector.ts'
import type { FeatureNode } from '../../daemon/feature.ts'

/** Returns a function that renders this node's metrics. Its first call loads the collectors. */
export function createScraper({ base, swarm, engine, api }: FeatureNode): Metrics['scrape'] {
  const sources: Omit<MetricSources, 'hostTraffic'> = {
    api,
    eventCounts: countEvents(base.events),
    member: () => swarm.member,
    balancer: async () => await swarm.attachment?.balancerReport(),
    ruleCounts: async () => await swarm.attachment?.ruleCounts(),
    certificates: () => swarm.attachment?.identities.certificates(),
    imageTransfers: () => ({
      fromPeersBytes: engine.imagePeers.traffic.receivedBytes,
      toPeersBytes: engine.imagePeers.traffic.sentBytes,
      fromRegistriesBytes: engine.registryTraffic.receivedBytes,
      activeFetches: engine.images.fetches?.count ?? 0,
    }),
  }
  const scraper = new Lazy(async () => {
    const { openScraper } = await import('./collectors/scraper.ts')
    return openScraper(sources)
  })
  return async (encode) => await (await scraper.get())(encode)
}
