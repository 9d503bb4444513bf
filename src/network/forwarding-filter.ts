/**
 * Prevents a host on which we enabled IP forwarding from acting as a router between the networks
 * that it is attached to.
 *
 * The filter still forwards traffic to or from a bridge or one of our devices, traffic redirected
 * by any DNAT rule, and traffic arriving on a device in the `routed` set, which initially holds the
 * devices that were already forwarding. Container engines and hypervisors that start later are
 * therefore unaffected.
 */
import { FORWARDING_TABLE, ROUTED_SET } from '../host/kernel-names.ts'
import { runNft } from '../host/run-nft.ts'
import type { Native } from '../host/addon.ts'
import { isNetlinkError } from './netlink/netlink-error.ts'
import { NetlinkSocket } from './netlink/socket.ts'
import { KernelRules } from './nft/kernel-rules.ts'
import { removalScript, buildTypedRules, type TypedRules } from './nft/table-rules.ts'
import type { AddressFamily } from './interfaces.ts'

/** The filter of one network namespace. Both methods throw UNAVAILABLE if `nft` is missing. */
export interface ForwardingFilter {
  /** Installs the filter unless it is already in place. @throws NetlinkError, RUNTIME_FAILED */
  install(family: AddressFamily, routed: readonly string[]): Promise<void>
  /** Removes the filter if it exists. @throws RUNTIME_FAILED */
  remove(family: AddressFamily): Promise<void>
}

const CHAINS = `  chain forward {
    type filter hook forward priority filter; policy accept;
    ct state established,related accept
    iifname "sk*" accept
    iifname "sv*" accept
    oifname "sk*" accept
    oifname "sv*" accept
    meta iifkind "bridge" accept
    meta oifkind "bridge" accept
    ct status dnat accept
    iifname != @${ROUTED_SET} counter drop
  }`

/**
 * Returns the filter for a namespace. Without the addon, the filter applies to this process's
 * namespace and is recreated on every install.
 */
export function forwardingFilter(native?: Native, netns?: string): ForwardingFilter {
  return {
    async install(family, routed) {
      const rules = forwardingRules(family)
      const devices = new Set(routed)
      if (native !== undefined) {
        await using socket = await NetlinkSocket.open(native, { protocol: 'netfilter', netns })
        const kernel = new KernelRules({ socket, netns }, rules)
        if (await kernel.areCurrent()) return
        for (const device of await readRoutedDevices(kernel)) devices.add(device)
      }
      const names = [...devices].map((name) => `"${name}"`).join(', ')
      await runNft(
        rules.script(() => names),
        netns,
      )
    },
    remove: (family) => runNft(removalScript(forwardingRules(family).table), netns),
  }
}

/** Returns the devices in the table that is about to be replaced, which a user may have added. */
async function readRoutedDevices(kernel: KernelRules): Promise<readonly string[]> {
  try {
    const elements = await kernel.read(ROUTED_SET)
    return elements.map(({ key }) => Buffer.from(key).toString().replaceAll('\0', ''))
  } catch (error) {
    if (isNetlinkError(error, 'ENOENT')) return []
    throw error
  }
}

export function forwardingRules(family: AddressFamily): TypedRules<typeof ROUTED_SET> {
  const sets = { [ROUTED_SET]: { key: ['ifname'] } } as const
  return buildTypedRules({ family, name: FORWARDING_TABLE }, { sets, chains: CHAINS })
}
