/**
 * Keeps a host on which we turned forwarding on from becoming a router between its own networks.
 *
 * Still forwarded is what comes from or goes to a bridge or a device of ours, what somebody's rule
 * has redirected, and what comes in by a device of the set `routed`: at first those that forwarded
 * before. So engines of containers and virtual machines that start later work as without us.
 */
import { runNft } from '../host/run-nft.ts'
import type { Native } from '../host/addon.ts'
import { NetlinkSocket } from './netlink/socket.ts'
import { KernelRules } from './nft/kernel-rules.ts'
import { removalScript, setRules } from './nft/table-rules.ts'
import type { SetRules } from './nft/table-rules.ts'
import type { AddressFamily } from './ports.ts'

/** The fence of one network namespace. Both calls throw UNAVAILABLE where there is no `nft`. */
export interface ForwardFence {
  /** Puts it up unless it stands. @throws NetlinkError, RUNTIME_FAILED */
  raise(family: AddressFamily, routed: readonly string[]): Promise<void>
  /** Removes it, if it is there. @throws RUNTIME_FAILED */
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
    iifname != @routed counter drop
  }`

/** The fence in a namespace; without the addon in this process's, made anew each time. */
export function forwardFence(native?: Native, netns?: string): ForwardFence {
  return {
    async raise(family, routed) {
      const rules = rulesOf(family)
      if (native !== undefined) {
        await using socket = await NetlinkSocket.open(native, { protocol: 'netfilter', netns })
        if (await new KernelRules({ socket, netns }, rules).areCurrent()) return
      }
      const names = routed.map((name) => `"${name}"`).join(', ')
      await runNft(
        rules.script(() => names),
        netns,
      )
    },
    remove: (family) => runNft(removalScript(rulesOf(family).table), netns),
  }
}

function rulesOf(family: AddressFamily): SetRules<'routed'> {
  const sets = { routed: { key: ['ifname'] } } as const
  return setRules({ family, name: 'skein_forward' }, { sets, chains: CHAINS })
}
