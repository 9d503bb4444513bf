/**
 * The kernel settings under `/proc/sys` that the data plane needs. Each is written only if its
 * current value differs.
 *
 * - Forwarding and one conntrack timeout are host-wide, and are restored when the node leaves
 *   (`../host-settings.ts`). Per-device settings disappear with the data plane's devices.
 * - Reverse path filtering: replies from clients arrive on devices that have no route to those
 *   clients. The kernel combines a device's setting with that of `all`, so if the host filters, our
 *   devices use loose mode.
 * - `accept_local` is needed because a balancer's replies carry this host's addresses but arrive
 *   from outside. Redirects are disabled because they would point tasks at unreachable neighbours.
 */
import { raiseHalfClosedTimeout } from '../half-close.ts'
import { FORWARDING, type HostSettings } from '../host-settings.ts'

interface SettingsOptions {
  readonly bridge: string
  /** The devices that lead to other nodes. */
  readonly tunnels: readonly string[]
  readonly hasIpv6: boolean
}

/** Applies the settings and returns how many were written. @throws NetlinkError, STORAGE_FULL */
export async function ensureSettings(
  settings: HostSettings,
  options: SettingsOptions,
): Promise<number> {
  const written = [await settings.forward('ipv4'), await raiseHalfClosedTimeout(settings)]
  const filtersAll = (await settings.read('net/ipv4/conf/all/rp_filter')) !== '0'
  for (const device of [options.bridge, ...options.tunnels]) {
    const settingPath = (name: string): string => `net/ipv4/conf/${device}/${name}`
    written.push(
      await settings.setOwn(settingPath('forwarding'), '1'),
      await settings.setOwn(settingPath('rp_filter'), filtersAll ? '2' : '0'),
      await settings.setOwn(settingPath('accept_local'), '1'),
      await settings.setOwn(settingPath('send_redirects'), '0'),
    )
  }
  // Disable ARP requests on the bridge. It has a permanent entry for each task, so an answer for
  // any other address would be spoofed.
  const solicitPath = (family: string): string =>
    `net/${family}/neigh/${options.bridge}/mcast_solicit`
  written.push(await settings.setOwn(solicitPath('ipv4'), '0'))
  // Tasks that an older daemon connected still use ARP to find their neighbours.
  written.push(await settings.setOwn(`net/ipv4/conf/${options.bridge}/proxy_arp_pvlan`, '1'))
  if (options.hasIpv6) written.push(...(await ensureIpv6(settings, options)))
  return written.filter(Boolean).length
}

async function ensureIpv6(settings: HostSettings, options: SettingsOptions): Promise<boolean[]> {
  const written: boolean[] = []
  for (const device of [options.bridge, ...options.tunnels]) {
    written.push(await settings.setOwn(`net/ipv6/conf/${device}/disable_ipv6`, '0'))
  }
  const solicitPath = `net/ipv6/neigh/${options.bridge}/mcast_solicit`
  written.push(await settings.setOwn(solicitPath, '0'))
  return [...written, ...(await forwardIpv6(settings))]
}

/**
 * Enables IPv6 forwarding. First it raises `accept_ra` to 2, because otherwise a host that forwards
 * ignores router advertisements. @throws NetlinkError, STORAGE_FULL
 */
export async function forwardIpv6(settings: HostSettings): Promise<boolean[]> {
  const written: boolean[] = []
  const forwards = (await settings.read(FORWARDING.ipv6)) === '1'
  if (forwards && !(await settings.hasChanged(FORWARDING.ipv6))) return written
  // `default` covers devices that are created later.
  for (const device of ['default', ...(await settings.devices())]) {
    const name = `net/ipv6/conf/${device}/accept_ra`
    if ((await settings.read(name)) === '1') written.push(await settings.set(name, '2'))
  }
  written.push(await settings.forward('ipv6'))
  return written
}
