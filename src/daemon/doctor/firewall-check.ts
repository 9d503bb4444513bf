/** Checks for host firewall rules that would block container traffic. */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { loadNative } from '../../host/addon.ts'
import { NetlinkSocket } from '../../network/netlink/socket.ts'
import { findHostFirewallProblems } from '../../network/plane/firewall/host-firewall.ts'
import type { SwarmPorts } from '../../network/plane/firewall/host-firewall.ts'
import { pass, warn } from './finding.ts'
import type { Finding } from './finding.ts'

const CHECK = 'host firewall'

export interface FirewallPaths {
  readonly proc: string
  /** Path of a network namespace. Defaults to this process's namespace. */
  readonly netns?: string
}

/** Returns one finding for each chain that would block traffic. @throws NetlinkError, SwarmError */
export async function checkHostFirewall(
  { proc, netns }: FirewallPaths,
  ports: SwarmPorts,
): Promise<readonly Finding[]> {
  const load = loadNative()
  if (load.type === 'absent') {
    return [
      warn(
        CHECK,
        `could not check: ${load.reason}`,
        'check the rules manually with nft list ruleset',
      ),
    ]
  }
  await using socket = await NetlinkSocket.open(load.native, { protocol: 'netfilter', netns })
  const problems = await findHostFirewallProblems(socket, { ...ports, hasIpv6: true, netns })
  const findings = problems.map((problem) => {
    const [message = problem, ...advice] = problem.split('; ')
    return warn(CHECK, message, advice.join('; '))
  })
  const legacy = await readFile(join(proc, 'net/ip_tables_names'), 'utf8').catch(() => '')
  if (legacy.split('\n').includes('filter')) {
    const advice =
      'run iptables-legacy -S and check that FORWARD and INPUT accept interfaces sk+ and sv+'
    findings.push(warn(CHECK, 'iptables-legacy has rules that the doctor cannot check', advice))
  }
  return findings.length > 0 ? findings : [pass(CHECK, 'no chain drops packets by default')]
}
