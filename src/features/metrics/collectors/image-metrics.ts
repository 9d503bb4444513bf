import { collector, counter, gauge, sample } from '../../../monitoring/collector.ts'
import type { MetricSources } from '../metric-sources.ts'

/** `source` is `peer` or `registry`. */
export const imageMetrics = collector(
  'images',
  (sources: MetricSources) => sources.imageTransfers(),
  [
    counter('skein_image_received_bytes_total{source}', 'Image data downloaded.', (transfers) => [
      sample({ source: 'peer' }, transfers.fromPeersBytes),
      sample({ source: 'registry' }, transfers.fromRegistriesBytes),
    ]),
    counter(
      'skein_image_sent_bytes_total',
      'Image data sent to other nodes.',
      ({ toPeersBytes }) => toPeersBytes,
    ),
    gauge(
      'skein_image_fetches_active',
      'Images that the node is fetching for its containers.',
      ({ activeFetches }) => activeFetches,
    ),
  ],
)
