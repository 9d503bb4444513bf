/** The load balancer for published ports and virtual addresses. */
import type { IpvsStats } from '../../../network/netlink/generic/ipvs-reply.ts'
import type { VirtualServer } from '../../../network/interfaces.ts'
import type { StoreView } from '../../../store/view.ts'
import { collector, counter, gauge, info, sample } from '../../../monitoring/collector.ts'
import type { Labels } from '../../../monitoring/collector.ts'
import type { MetricSources } from '../metric-sources.ts'

async function readBalancer(sources: MetricSources) {
  const report = await sources.balancer()
  const store = sources.api.context()?.store
  if (report === undefined || store === undefined) return undefined
  const counted = Map.groupBy(report.kernelCounters, ({ id }) => id)
  const frontends = report.servers.flatMap((server) => {
    const labels = frontendLabels(store, server)
    const totals = counted.get(server.id)?.map((statistics) => statistics.totals)
    return labels === undefined ? [] : [{ labels, backends: server.backends, totals }]
  })
  return { ...report, frontends }
}

/** Returns undefined if the service has been removed and its tasks are still draining. */
function frontendLabels(store: StoreView, { id, protocol }: VirtualServer): Labels | undefined {
  const [serviceId = '', ...parts] = id.split('/')
  const service = store.get('services', serviceId)?.spec.Name
  const network = protocol === 'any' ? store.get('networks', parts[0] ?? '') : undefined
  const frontend = (network === undefined ? parts : parts.with(0, network.spec.Name)).join('/')
  return service === undefined ? undefined : { service, frontend }
}

function kernelCounter(field: keyof IpvsStats) {
  return ({ frontends }: NonNullable<Awaited<ReturnType<typeof readBalancer>>>) =>
    frontends.map(({ labels, totals }) =>
      sample(
        labels,
        totals?.reduce((sum, total) => sum + total[field], 0),
      ),
    )
}

/**
 * `frontend` is a published port, such as `tcp/8080`, or a network on which the service has a
 * virtual address. `driver` is `ipvs`, `nftables` or `userspace`.
 */
export const balancerMetrics = collector('balancer', readBalancer, [
  info('skein_balancer_info{driver}', "The load balancer's driver.", ({ driver }) => ({ driver })),
  gauge(
    'skein_balancer_backends{service,frontend}',
    'Tasks that get new connections.',
    ({ frontends }) =>
      frontends.map(({ labels, backends }) =>
        sample(labels, backends.filter(({ weight }) => weight > 0).length),
      ),
  ),
  gauge(
    'skein_balancer_failed_frontends',
    'Frontends that could not be configured.',
    ({ failures }) => new Set(failures.map(({ id }) => id)).size,
  ),
  gauge(
    'skein_balancer_proxied_connections',
    'Open TCP connections through the userspace proxy.',
    ({ proxiedConnections }) => proxiedConnections,
  ),
  counter(
    'skein_balancer_connections_total{service,frontend}',
    'Connections that IPVS has balanced.',
    kernelCounter('connections'),
  ),
  counter(
    'skein_balancer_received_bytes_total{service,frontend}',
    'Bytes that IPVS has received from clients.',
    kernelCounter('inBytes'),
  ),
  counter(
    'skein_balancer_sent_bytes_total{service,frontend}',
    'Bytes that IPVS has sent to clients.',
    kernelCounter('outBytes'),
  ),
])
