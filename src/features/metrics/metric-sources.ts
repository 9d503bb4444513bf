/** The parts of the node that the collectors read. */
import type { ApiComponents } from '../../api/components.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { FeatureNode } from '../../daemon/feature.ts'
import type { Traffic } from '../../host/host-usage.ts'
import type { BalancerReport } from '../../network/balancer-report.ts'

export interface MetricSources {
  readonly api: ApiComponents
  readonly eventCounts: Readonly<EventCounts>
  /** Returns undefined outside a swarm. */
  member(): SwarmMember | undefined
  /** Returns undefined outside a swarm. */
  balancer(): Promise<BalancerReport | undefined>
  imageTransfers(): ImageTransfers
  /** Returns the traffic of the host's interfaces, which is read once per scrape. */
  hostTraffic(): ReadonlyMap<string, Traffic>
}

export interface ImageTransfers {
  readonly fromPeersBytes: number
  readonly toPeersBytes: number
  readonly fromRegistriesBytes: number
  readonly activeFetches: number
}

export interface EventCounts {
  events: number
  healthChecks: number
  failedHealthChecks: number
}

export function metricSources(
  { swarm, engine, api }: FeatureNode,
  eventCounts: EventCounts,
): Omit<MetricSources, 'hostTraffic'> {
  return {
    api,
    eventCounts,
    member: () => swarm.member,
    balancer: async () => await swarm.attachment?.balancerReport(),
    imageTransfers: () => ({
      fromPeersBytes: engine.imagePeers.traffic.receivedBytes,
      toPeersBytes: engine.imagePeers.traffic.sentBytes,
      fromRegistriesBytes: engine.registryTraffic.receivedBytes,
      activeFetches: engine.images.fetches?.count ?? 0,
    }),
  }
}
