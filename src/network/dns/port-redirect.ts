/**
 * Keeps port 53 free on the host, so that a container or service can publish it. Resolvers listen
 * on another port of their gateway address, and a firewall rule redirects the containers' queries.
 *
 * The rule is part of each network's own table. An earlier release, whose resolver listens on port
 * 53, replaces that table after a rollback and so removes the rule.
 */
import type { Native } from '../../host/addon.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { RESOLVER_PORT } from '../../base/resolver-port.ts'
import { deleteConnections } from '../netlink/netfilter/conntrack.ts'
import { NetlinkSocket } from '../netlink/socket.ts'

export const DNS_PORT = 53

const UDP = 17

/** The balancers translate addresses at priority -100, and the first translation wins. */
const BEFORE_BALANCERS = -110

/** The bridges and addresses of resolvers, as nft expressions. */
export interface ResolverMatch {
  readonly bridges: string
  readonly gateways: string
}

/** Returns the nftables chain that redirects queries. */
export function redirectChain({ bridges, gateways }: ResolverMatch): string {
  const queries = `ip daddr ${gateways} meta l4proto { tcp, udp } th dport ${DNS_PORT}`
  return `  chain resolver {
    type nat hook prerouting priority ${BEFORE_BALANCERS}; policy accept;
    iifname ${bridges} ${queries} dnat to :${RESOLVER_PORT}
  }`
}

/**
 * Returns the rule that drops a reply from port 53 if its flow has been deleted. It would start a
 * flow in the opposite direction, in which the client's later queries count as replies and are not
 * redirected.
 */
export function strayAnswerRule({ bridges, gateways }: ResolverMatch): string {
  return `udp sport ${DNS_PORT} oifname ${bridges} ip saddr ${gateways} ct state new drop`
}

/**
 * Deletes the UDP flows to port 53 of these gateways that began while the rule was missing, before
 * an upgrade or after a firewall reload. NAT rules see only the first packet of a flow, so a client
 * that keeps its socket open, as nginx does, would otherwise never be redirected.
 */
export async function resetDirectFlows(
  { native, log }: { readonly native: Native; readonly log: Logger },
  gateways: readonly string[],
  netns?: string,
): Promise<void> {
  try {
    await using socket = await NetlinkSocket.open(native, { protocol: 'netfilter', netns })
    const [only] = gateways.length === 1 ? gateways : []
    await deleteConnections(
      socket,
      { family: 'ipv4', ...(only === undefined ? {} : { replySource: only }) },
      ({ protocol, reply }) =>
        protocol === UDP && reply.sourcePort === DNS_PORT && gateways.includes(reply.source),
    )
  } catch (error) {
    if (!isSwarmError(error)) throw error
    log.warn({ err: error }, 'cannot reset the DNS flows of running containers')
  }
}
