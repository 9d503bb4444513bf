/**
 * Controls whether the bridge may forward frames between task ports. Task traffic must pass through
 * the node's IP layer, where network isolation is enforced.
 *
 * On hosts that filter bridged packets, as Docker and Kubernetes hosts do, a packet that a balancer
 * sends back to the bridge it came from is bridged instead of routed (`br_nf_pre_routing_finish`),
 * so isolated ports would drop it. Ports are therefore only isolated if the port guard
 * (`port-guard.ts`) does not already separate the tasks.
 */
import { vethName } from '../../host/kernel-names.ts'
import type { HostSettings } from '../host-settings.ts'
import { decodeLink } from '../netlink/rtnetlink/link-reply.ts'
import { dumpLinks, setBridgePort, setLink } from '../netlink/rtnetlink/link.ts'
import { setBridgeEntry } from '../netlink/rtnetlink/neighbour.ts'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import type { RouteChanges } from './routes.ts'
import type { DataPlaneTask } from './desired-plane.ts'

const IPV4_FILTER = 'net/bridge/bridge-nf-call-iptables'
const IPV6_FILTER = 'net/bridge/bridge-nf-call-ip6tables'

/** Returns the bridge port flags for a guarded or an unguarded port. */
export function portFlags(isGuarded: boolean): {
  readonly isolated: boolean
  readonly hairpin: boolean
} {
  return { isolated: !isGuarded, hairpin: isGuarded }
}

/**
 * Turns isolation off for the ports of tasks that the port guard covers, and on for all other
 * ports. @throws NetlinkError
 */
export async function ensurePorts(
  socket: NetlinkSocket,
  master: number,
  guarded: readonly DataPlaneTask[],
): Promise<RouteChanges> {
  const names = new Set(guarded.map(({ id }) => vethName(id)))
  const links = (await socket.dump(dumpLinks({ master }))).map(decodeLink)
  const requests = links.flatMap((link) => {
    const flags = portFlags(names.has(link.name))
    const { isolated, hairpin } = link.bridgePort ?? flags
    const isCurrent = isolated === flags.isolated && hairpin === flags.hairpin
    return link.master !== master || isCurrent ? [] : [setBridgePort(link.index, flags)]
  })
  return sendToPorts(socket, requests)
}

/**
 * Puts back the ports that another program has taken off the bridge, or that lost it when it was
 * deleted. They are isolated until {@link ensurePorts} runs. @throws NetlinkError
 */
export async function reattachPorts(
  socket: NetlinkSocket,
  master: number,
  tasks: readonly DataPlaneTask[],
): Promise<RouteChanges> {
  const macs = new Map(tasks.map(({ id, macAddress }) => [vethName(id), macAddress]))
  const links = (await socket.dump(dumpLinks())).map(decodeLink)
  const requests = links.flatMap((link) => {
    const macAddress = macs.get(link.name)
    if (macAddress === undefined || link.master !== undefined || !link.isUp) return []
    return [
      setLink(link.index, { master, up: false }),
      setBridgePort(link.index, { ...portFlags(false), learning: false }),
      setBridgeEntry(link.index, macAddress),
      setLink(link.index, { up: true }),
    ]
  })
  return sendToPorts(socket, requests)
}

async function sendToPorts(
  socket: NetlinkSocket,
  requests: readonly NetlinkRequest[],
): Promise<RouteChanges> {
  // A task may have exited in the meantime.
  const failures = (await socket.batch(requests)).filter(
    (failure) => !isNetlinkError(failure.error, 'ENODEV'),
  )
  return { changes: requests.length, problems: failures.map(({ error }) => error.message) }
}

/** Re-enables the host's bridge filter if release 0.1.0 disabled it. @throws NetlinkError */
export async function restoreBridgeFilter(settings: HostSettings): Promise<void> {
  for (const name of [IPV4_FILTER, IPV6_FILTER]) await settings.restoreSetting(name)
}

/** Returns a warning if isolated ports break service traffic on this host. @throws NetlinkError */
export async function findIsolationProblems(settings: HostSettings): Promise<readonly string[]> {
  if ((await settings.read(IPV4_FILTER)) !== '1') return []
  return [
    'containers cannot reach replicas on their own node through a service: the host filters ' +
      'bridged packets and its kernel lacks CONFIG_NF_TABLES_BRIDGE; if nothing else needs the ' +
      'filter, set net.bridge.bridge-nf-call-iptables and bridge-nf-call-ip6tables to 0',
  ]
}
