/** The mesh's links, from what the node already knows. A scrape sends nothing over them. */
import type { PeerState } from '../../../mesh/interfaces.ts'
import type { TcpStats } from '../../../mesh/transport/tcp-options.ts'
import { collector, counter, gauge, sample, seconds } from '../../../monitoring/collector.ts'
import type { Labels } from '../../../monitoring/collector.ts'
import type { MetricSources } from '../metric-sources.ts'

interface Link {
  readonly labels: Labels
  readonly peer: PeerState
  readonly tcp: TcpStats | undefined
}

function readLinks(sources: MetricSources): readonly Link[] | undefined {
  const member = sources.member()
  return member?.mesh
    .peers()
    .filter(({ link }) => link !== 'none')
    .map((peer) => {
      const { nodeId } = peer
      const name = member.store.get('nodes', nodeId)?.description.hostname ?? nodeId
      return { labels: { peer: name, peer_id: nodeId }, peer, tcp: member.mesh.measure(nodeId) }
    })
}

function whileUp(select: (link: Link) => number | undefined) {
  return (links: readonly Link[]) =>
    links.filter(({ peer }) => peer.link === 'up').map((link) => sample(link.labels, select(link)))
}

/**
 * `peer` is the other node's name. Two workers have a link only while they need one, and only a
 * direct link has counters.
 */
export const linkMetrics = collector('links', readLinks, [
  gauge('skein_link_up{peer,peer_id}', '1 if the link is up, and 0 while connecting.', (links) =>
    links.map(({ labels, peer }) => sample(labels, Number(peer.link === 'up'))),
  ),
  gauge(
    'skein_link_relayed{peer,peer_id}',
    '1 if another node relays the link, and 0 if it is direct.',
    whileUp(({ peer }) => Number(peer.via !== undefined)),
  ),
  gauge(
    'skein_link_rtt_seconds{peer,peer_id}',
    'Smoothed round-trip time.',
    whileUp(({ peer, tcp }) => seconds(tcp?.rttMs ?? peer.rttMs, 1e3)),
  ),
  counter(
    'skein_link_sent_bytes_total{peer,peer_id}',
    'Bytes sent on the current connection.',
    whileUp(({ tcp }) => tcp?.sentBytes),
  ),
  counter(
    'skein_link_received_bytes_total{peer,peer_id}',
    'Bytes received on the current connection.',
    whileUp(({ tcp }) => tcp?.receivedBytes),
  ),
  counter(
    'skein_link_sent_packets_total{peer,peer_id}',
    'Data packets sent on the current connection.',
    whileUp(({ tcp }) => tcp?.sentPackets),
  ),
  counter(
    'skein_link_retransmitted_packets_total{peer,peer_id}',
    'Packets retransmitted on the current connection.',
    whileUp(({ tcp }) => tcp?.repeatedPackets),
  ),
])
