/** Checks for host firewall rules that would block the traffic of containers or other nodes. */
import { loadNative } from '../../host/addon.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import { HostRules } from '../../network/host-firewall/host-rules.ts'
import { legacyPrograms } from '../../network/host-firewall/legacy-filter.ts'
import { NetlinkSocket } from '../../network/netlink/socket.ts'
import { pass, warn, type Finding } from './finding.ts'

const CHECK = 'host firewall'

/** Stands for a container's address, which depends on the node's subnet. */
const EXAMPLE_ADDRESS = '10.32.0.2'

export interface FirewallPaths {
  readonly proc: string
  /** Path of a network namespace. Defaults to this process's namespace. */
  readonly netns?: string
}

interface SwarmMember {
  /** Empty outside a swarm. */
  readonly nodeId: string
  readonly meshPort: number
  readonly tunnelPort: number
}

/** Returns one finding for each kind of blocked traffic. @throws NetlinkError, SwarmError */
export async function checkHostFirewall(
  { proc, netns }: FirewallPaths,
  { nodeId, meshPort, tunnelPort }: SwarmMember,
): Promise<readonly Finding[]> {
  const load = loadNative()
  if (load.type === 'absent') {
    const advice = 'check the rules manually with nft list ruleset'
    return [warn(CHECK, `could not check: ${load.reason}`, advice)]
  }
  await using socket = await NetlinkSocket.open(load.native, { protocol: 'netfilter', netns })
  const rules = await HostRules.read({ socket, netns }, proc)
  const { bridge: name, vxlan: tunnel } = kernelNames(nodeId)
  const bridge = {
    kind: 'overlay',
    name,
    tunnel,
    address: EXAMPLE_ADDRESS,
    hasIpv6: true,
    usesInput: true,
  } as const
  const ports = [
    { protocol: 'tcp', port: meshPort },
    { protocol: 'udp', port: tunnelPort },
  ] as const
  // Until the node is in a swarm, the daemon has not exempted its devices from Docker's policy.
  const containers = nodeId === '' ? rules.withoutDockerPolicy() : rules
  const blocked = [...containers.blockedContainers([bridge]), ...rules.blockedPorts(ports, 'node')]
  const findings = blocked.map(({ message, advice }) => warn(CHECK, message, advice))
  if (!rules.hasLegacy && (await legacyPrograms(proc)).length > 0) {
    const advice =
      'run iptables-legacy -S and check that FORWARD and INPUT accept interfaces sk+ and sv+'
    findings.push(warn(CHECK, 'iptables-legacy has rules that the doctor cannot check', advice))
  }
  return findings.length > 0 ? findings : [pass(CHECK, 'nothing blocks containers or other nodes')]
}
