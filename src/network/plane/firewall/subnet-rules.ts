/**
 * Routing rules that keep container traffic out of VPNs. Tailscale and similar tools put their own
 * table before the main one, so their default route beats our more specific routes. Each container
 * subnet therefore gets a rule that consults the main table first.
 *
 * A rule for a destination subnet names no device, so its owner is recorded as a mark with an empty
 * mask. This lets several daemons on one host leave each other's rules alone.
 */
import { RULE_PROTOCOL, ruleOwnerMark } from '../../../host/kernel-names.ts'
import { isNetlinkError } from '../../netlink/netlink-error.ts'
import { TABLE_MAIN } from '../../netlink/rtnetlink/route-layout.ts'
import type { Rule } from '../../netlink/rtnetlink/rule.ts'
import { RULE_PRIORITY, listRules, replaceRules } from '../routes.ts'
import type { RouteChanges, RouteSocket } from '../routes.ts'

/**
 * The priority of these rules. They come after the rules for replies and for tasks on encrypted
 * networks, which select other paths.
 */
export const SUBNET_RULE_PRIORITY = RULE_PRIORITY + 11

/**
 * Updates the rules owned by `bridge` so that there is exactly one for each of `subnets`, which may
 * be of either family.
 */
export async function ensureSubnetRules(
  socket: RouteSocket,
  bridge: string,
  subnets: readonly string[],
): Promise<RouteChanges> {
  const mark = ruleOwnerMark(bridge)
  const all = [...(await listRules(socket, 'ipv4')), ...(await listRules(socket, 'ipv6'))]
  const current = all.filter((rule) => rule.priority === SUBNET_RULE_PRIORITY && rule.mark === mark)
  const expected = subnets.map((destination): Rule => ({
    family: destination.includes(':') ? 'ipv6' : 'ipv4',
    destination,
    table: TABLE_MAIN,
    priority: SUBNET_RULE_PRIORITY,
    protocol: RULE_PROTOCOL,
    mark,
    mask: 0,
  }))
  const requests = replaceRules(current, expected, subnetOf)
  // Ignore errors from a kernel without policy routing, which has no other table that could take
  // precedence.
  const failures = await socket.batch(requests)
  const problems = failures.filter(
    ({ error }) => !isNetlinkError(error, 'EOPNOTSUPP', 'EAFNOSUPPORT'),
  )
  return {
    changes: requests.length - failures.length,
    problems: problems.map(({ error }) => error.message),
  }
}

function subnetOf({ destination = '' }: Rule): string {
  return destination
}
