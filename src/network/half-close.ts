/**
 * Keeps half-closed TCP connections alive in the kernel. A client may send its request, shut down
 * its side and wait for the response. Connection tracking forgets such a connection after 60 s of
 * silence, and with it the address translation that the response needs.
 */
import type { HostSettings } from './host-settings.ts'

/**
 * How long a half-closed connection may be silent. The limit frees the entries of peers that have
 * vanished. When its table is full, the kernel may also evict them earlier.
 * @limit networks Silence on a half-closed TCP connection. The userspace balancer has no limit.
 */
export const HALF_CLOSED_TIMEOUT_S = 3_600

const CLOSE_WAIT_SETTING = 'net/netfilter/nf_conntrack_tcp_timeout_close_wait'

/**
 * Raises the conntrack timeout unless it is already high enough, and returns whether it changed.
 * The setting exists only once a rule has loaded the conntrack module.
 * @throws NetlinkError, STORAGE_FULL
 */
export async function raiseHalfClosedTimeout(settings: HostSettings): Promise<boolean> {
  return await settings.raise(CLOSE_WAIT_SETTING, HALF_CLOSED_TIMEOUT_S)
}
