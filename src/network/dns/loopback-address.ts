/**
 * Makes the resolver reachable at 127.0.0.11, Docker's address for it, which many proxy
 * configurations hard-code. A NAT rule in the container's namespace sends those queries to the
 * resolver's real address. No socket is involved, so the container can use port 53 itself, and the
 * address works while the daemon is down.
 *
 * A packet from 127.0.0.1 may not leave the namespace, so a route gives the queries the container's
 * own address as their source. The resolver needs that address to identify the caller anyway.
 */
import type { Logger } from '../../base/log.ts'
import type { Native } from '../../host/addon.ts'
import { nftName } from '../../host/kernel-names.ts'
import { NFNL_SUBSYS_NFTABLES } from '../netlink/netfilter/nfnetlink.ts'
import { decodeBaseChain, dumpChains } from '../netlink/netfilter/nft-chain-reader.ts'
import { newRedirect } from '../netlink/netfilter/nft-redirect.ts'
import { deleteTable } from '../netlink/netfilter/nftables.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { setRoute } from '../netlink/rtnetlink/route.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { DNS_PORT } from './port-redirect.ts'

const LOOPBACK_RESOLVER = '127.0.0.11'
const LOOPBACK_LINK = 1
const TABLE = 'skein_dns'

/** How a container reaches its resolver. */
export interface ResolverRoute {
  /** Path of the container's network namespace. */
  readonly netns: string
  /** The container's address on the resolver's network. */
  readonly address: string
  readonly resolver: string
}

/**
 * Sets up the address, or updates it. A failure is only logged, because resolv.conf names the
 * resolver's real address.
 */
export async function routeLoopbackAddress(
  { native, log }: { readonly native: Native; readonly log: Logger },
  route: ResolverRoute,
): Promise<void> {
  const { netns, address: source } = route
  try {
    await using socket = await NetlinkSocket.open(native, { protocol: 'route', netns })
    const destination = `${LOOPBACK_RESOLVER}/32`
    await socket.request(setRoute({ destination, type: 'local', link: LOOPBACK_LINK, source }))
    await ensureRule(native, route)
  } catch (error) {
    if (!isNetlinkError(error)) throw error
    log.warn({ netns, err: error }, 'a container cannot use DNS at 127.0.0.11')
  }
}

/** The chain's name includes the resolver's address, which shows whether the rule is current. */
async function ensureRule(native: Native, { netns, resolver }: ResolverRoute): Promise<void> {
  await using socket = await NetlinkSocket.open(native, { protocol: 'netfilter', netns })
  const chain = nftName(`to_${resolver}`)
  const chains = (await socket.dump(dumpChains())).map(decodeBaseChain)
  const existing = chains.find((found) => found?.table.name === TABLE)
  if (existing?.name === chain) return
  await socket.transaction(NFNL_SUBSYS_NFTABLES, [
    ...(existing === undefined ? [] : [deleteTable(existing.table)]),
    ...newRedirect({ table: TABLE, chain, from: LOOPBACK_RESOLVER, port: DNS_PORT, to: resolver }),
  ])
}
