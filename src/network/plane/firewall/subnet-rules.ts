/**
 * Routing rules that keep what is for containers out of VPNs. Tailscale and its like put a table of
 * theirs before the main one, so that their default route wins over our exact ones. Each subnet of
 * containers therefore has a rule that asks the main table first.
 *
 * A rule to a subnet names no device, so its owner stands in it as a mark of which no bit counts:
 * several daemons on one host leave each other's rules alone.
 */
import { ruleOwnerMark } from '../../../host/kernel-names.ts'
import { isNetlinkError } from '../../netlink/netlink-error.ts'
import { TABLE_MAIN } from '../../netlink/rtnetlink/route-layout.ts'
import { deleteRule, newRule } from '../../netlink/rtnetlink/rule.ts'
import type { Rule } from '../../netlink/rtnetlink/rule.ts'
import type { NetlinkSocket } from '../../netlink/socket.ts'
import { difference } from '../difference.ts'
import { ROUTE_PROTOCOL, RULE_PRIORITY, listRules } from '../routes.ts'
import type { RouteChanges } from '../routes.ts'

/** Behind the rules for answers and for tasks on encrypted networks, which choose other ways. */
const PRIORITY = RULE_PRIORITY + 11

/** Makes the rules of `bridge` those for `subnets`, of either family; with none they go. */
export async function ensureSubnetRules(
  socket: NetlinkSocket,
  bridge: string,
  subnets: readonly string[],
): Promise<RouteChanges> {
  const mark = ruleOwnerMark(bridge)
  const all = [...(await listRules(socket, 'ipv4')), ...(await listRules(socket, 'ipv6'))]
  const have = all.filter((rule) => rule.priority === PRIORITY && rule.mark === mark)
  const want = subnets.map((destination): Rule => ({
    family: destination.includes(':') ? 'ipv6' : 'ipv4',
    destination,
    table: TABLE_MAIN,
    priority: PRIORITY,
    protocol: ROUTE_PROTOCOL,
    mark,
    mask: 0,
  }))
  const { missing, surplus } = difference(have, want, { current: subnetOf, expected: subnetOf })
  const requests = [...surplus.map(deleteRule), ...missing.map(newRule)]
  // A kernel without rules has no other table that could win.
  const failures = await socket.batch(requests)
  const faults = failures.filter(
    ({ error }) => !isNetlinkError(error, 'EOPNOTSUPP', 'EAFNOSUPPORT'),
  )
  return {
    changes: requests.length - failures.length,
    faults: faults.map(({ error }) => error.message),
  }
}

function subnetOf({ destination = '' }: Rule): string {
  return destination
}
