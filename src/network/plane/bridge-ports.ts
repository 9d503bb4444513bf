/**
 * Whether the bridge may pass frames between tasks' ports. Tasks must speak through the node's IP
 * layer, where networks are enforced.
 *
 * On hosts that filter bridged packets, as Docker's and Kubernetes' do, the kernel bridges what a
 * balancer sends back into the bridge that it came from (`br_nf_pre_routing_finish`), so isolated
 * ports would lose it. Ports are therefore open where the guard keeps tasks apart
 * (`port-guard.ts`), and isolated elsewhere.
 */
import { vethName } from '../../host/kernel-names.ts'
import type { HostSettings } from '../host-settings.ts'
import { decodeLink } from '../netlink/rtnetlink/link-reply.ts'
import { dumpLinks, setBridgePort } from '../netlink/rtnetlink/link.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import type { RouteChanges } from './routes.ts'
import type { PlaneTask } from './desired-plane.ts'

const IPV4_FILTER = 'net/bridge/bridge-nf-call-iptables'
const IPV6_FILTER = 'net/bridge/bridge-nf-call-ip6tables'

/** Flags of a port that the guard watches, or does not. */
export function portFlags(isGuarded: boolean): {
  readonly isolated: boolean
  readonly hairpin: boolean
} {
  return { isolated: !isGuarded, hairpin: isGuarded }
}

/** Opens the ports of guarded tasks and isolates all others. @throws NetlinkError */
export async function ensurePorts(
  socket: NetlinkSocket,
  master: number,
  guarded: readonly PlaneTask[],
): Promise<RouteChanges> {
  const names = new Set(guarded.map(({ id }) => vethName(id)))
  const links = (await socket.dump(dumpLinks({ master }))).map(decodeLink)
  const requests = links.flatMap((link) => {
    const flags = portFlags(names.has(link.name))
    const { isolated, hairpin } = link.bridgePort ?? flags
    const isSo = isolated === flags.isolated && hairpin === flags.hairpin
    return link.master !== master || isSo ? [] : [setBridgePort(link.index, flags)]
  })
  // A task may end meanwhile.
  const failures = (await socket.batch(requests)).filter(
    (one) => !isNetlinkError(one.error, 'ENODEV'),
  )
  return { changes: requests.length, faults: failures.map(({ error }) => error.message) }
}

/** Turns the host's filter on again where release 0.1.0 turned it off. @throws NetlinkError */
export async function restoreBridgeFilter(settings: HostSettings): Promise<void> {
  for (const name of [IPV4_FILTER, IPV6_FILTER]) await settings.putBack(name)
}

/** What does not work with isolated ports on this host, for people. @throws NetlinkError */
export async function isolationFaults(settings: HostSettings): Promise<readonly string[]> {
  if ((await settings.read(IPV4_FILTER)) !== '1') return []
  return [
    'containers cannot reach replicas on their own node through a service: the host filters ' +
      'bridged packets and its kernel lacks CONFIG_NF_TABLES_BRIDGE; if nothing else needs the ' +
      'filter, set net.bridge.bridge-nf-call-iptables and bridge-nf-call-ip6tables to 0',
  ]
}
