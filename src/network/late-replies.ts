/**
 * Keeps idle UDP flows alive in the kernel. A replica may answer long after a client's last
 * datagram, as a LoRaWAN server does with a downlink. Connection tracking drops a flow after 30 s.
 * The reply would then leave from the replica's own node and port, and the client would discard it.
 *
 * Timeouts for single flows need an optional kernel feature, so the host's timeouts are raised
 * instead, but only once a port needs them.
 */
import { DNS_PORT } from './dns/port-redirect.ts'
import type { HostSettings } from './host-settings.ts'

/** How long a flow may be silent, as recommended by RFC 4787, section 4.3. */
export const UDP_TIMEOUT_S = 300

/** DNS clients open a flow for each query and give up within seconds. */
export function expectsLateReplies(protocol: string, publishedPort: number): boolean {
  return protocol === 'udp' && publishedPort !== DNS_PORT
}

/** @throws NetlinkError, STORAGE_FULL */
export async function raiseUdpTimeouts(settings: HostSettings): Promise<void> {
  await settings.raise('net/netfilter/nf_conntrack_udp_timeout', UDP_TIMEOUT_S)
  await settings.raise('net/netfilter/nf_conntrack_udp_timeout_stream', UDP_TIMEOUT_S)
}
