/**
 * The namespace-wide IPVS settings. They are set once at start-up, and restored when the node
 * leaves the swarm (`../host-settings.ts`).
 *
 * - `conntrack`: tracks connections, so that a replica connecting to itself can be masqueraded and
 *   nft's connection state is accurate.
 * - `expire_nodest_conn`, `expire_quiescent_template`: a client of a deleted backend is reset on
 *   its next packet, and a client of a draining backend gets another backend next time. Without
 *   these settings, the client's packets are silently dropped.
 * - `conn_reuse_mode`: a reused client port gets a backend immediately. Before Linux 5.9, mode 1
 *   adds a one-second delay, so we use 0 there.
 * - `sloppy_tcp`: with the `mh` scheduler, a connection that lost its IPVS entry continues on the
 *   same backend.
 * - Idle timeouts: 8,100 s for TCP exceeds the two hours after which the kernel sends keepalive
 *   probes. UDP flows wait for late replies (`../late-replies.ts`). The FIN timeout applies
 *   only to half-closed connections (`half-close-rules.ts`).
 *
 * Source: `Documentation/networking/ipvs-sysctl.rst`.
 */
import { HALF_CLOSED_TIMEOUT_S } from '../half-close.ts'
import type { HostSettings } from '../host-settings.ts'
import { IPVS_TIMEOUTS_NAME } from '../setting-access.ts'
import { UDP_TIMEOUT_S } from '../late-replies.ts'

/** Idle timeouts for connections. */
const IPVS_TIMEOUTS = { tcpSeconds: 8_100, udpSeconds: UDP_TIMEOUT_S } as const

/** Sysctls under `net/ipv4/vs/`. */
const SETTINGS: Readonly<Record<string, string>> = {
  conntrack: '1',
  expire_nodest_conn: '1',
  expire_quiescent_template: '1',
  sloppy_tcp: '1',
}

/**
 * Applies the settings and returns the names of those that this kernel lacks. `release` is the
 * kernel release, such as `6.1.0-56-amd64`.
 * @throws NetlinkError, STORAGE_FULL
 */
export async function setNamespaceSettings(
  settings: HostSettings,
  options: { readonly release: string },
): Promise<string[]> {
  const desired = { ...SETTINGS, conn_reuse_mode: isAtLeast(options.release, 5, 9) ? '1' : '0' }
  const missing: string[] = []
  for (const [setting, value] of Object.entries(desired)) {
    const name = `net/ipv4/vs/${setting}`
    if ((await settings.read(name)) === undefined) missing.push(setting)
    else await settings.set(name, value)
  }
  const { tcpSeconds, udpSeconds } = IPVS_TIMEOUTS
  await settings.set(IPVS_TIMEOUTS_NAME, `${tcpSeconds} ${HALF_CLOSED_TIMEOUT_S} ${udpSeconds}`)
  return missing
}

function isAtLeast(release: string, major: number, minor: number): boolean {
  const [actualMajor = 0, actualMinor = 0] = release
    .split('.', 2)
    .map((part) => Number.parseInt(part, 10))
  return actualMajor > major || (actualMajor === major && actualMinor >= minor)
}
