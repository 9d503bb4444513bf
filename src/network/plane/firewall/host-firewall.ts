/**
 * Detects host firewalls that block traffic that the data plane needs, such as the forward chains
 * of Docker or ufw. Our rules cannot override such a firewall, because a packet must pass every
 * chain on its hook, and we never change other programs' rules. The blocking chains are reported
 * instead.
 *
 * A base chain is reported if it blocks everything that its rules do not accept, either by policy
 * or, as in firewalld, with its last rule. A table is skipped if one of its rules names the data
 * plane's devices (the bridge, or `sk*`), because its author has evidently taken them into account.
 * `iptables-legacy` rules are not visible here.
 */
import { readNft } from '../../../host/run-nft.ts'
import { dumpChains, decodeBaseChain } from '../../netlink/netfilter/nft-chain-reader.ts'
import type { BaseChain } from '../../netlink/netfilter/nft-chain-reader.ts'
import type { NetlinkSocket } from '../../netlink/socket.ts'

/** The effect of dropping packets on each hook. */
const EFFECTS = {
  forward:
    'containers have no network access, and published ports cannot reach containers on this node',
  input: 'containers cannot resolve names, and other nodes cannot reach the tunnel',
} as const

/** The ports on which other nodes reach this one, as far as the caller knows them. */
export interface SwarmPorts {
  readonly tunnelPort?: number
  readonly meshPort?: number
}

function remedy(hook: keyof typeof EFFECTS, { tunnelPort, meshPort }: SwarmPorts): string {
  if (hook === 'forward') return 'accept forwarded traffic from and to sk* and sv*'
  const udp = tunnelPort ?? 'on the --data-path-port (4789 by default)'
  const tcp = meshPort ?? 'on the port of --listen-addr (2377 by default)'
  return `accept input from sk* and sv*, and UDP ${udp} and TCP ${tcp} from other nodes`
}

interface HostFirewallOptions extends SwarmPorts {
  /** The bridge to look for. Defaults to the bridge of any node. */
  readonly bridge?: string
  readonly hasIpv6: boolean
  readonly netns?: string | undefined
}

/**
 * Returns one message for each chain that blocks the data plane's traffic.
 * @throws NetlinkError, UNAVAILABLE, RUNTIME_FAILED
 */
export async function findHostFirewallProblems(
  socket: NetlinkSocket,
  options: HostFirewallOptions,
): Promise<readonly string[]> {
  const chains = (await socket.dump(dumpChains())).flatMap(
    (message) => decodeBaseChain(message) ?? [],
  )
  const listings = new Map<string, string>()
  const problems: string[] = []
  // Skip our own tables. They can be large, and listing them would run `nft` every minute.
  for (const chain of chains.filter(({ table }) => !table.name.startsWith('skein_'))) {
    const { hook, policy, table } = chain
    if (hook !== 'forward' && hook !== 'input') continue
    if (table.family !== 'inet' && table.family !== 'ipv4' && !isRelevantIpv6Chain(chain, options))
      continue
    const name = `${FAMILY_KEYWORDS[table.family] ?? table.family} ${table.name}`
    const rules =
      listings.get(name) ?? (await readNft(['list', 'table', ...name.split(' ')], options.netns))
    listings.set(name, rules)
    if (mentionsOurDevice(rules, options.bridge)) continue
    if (policy !== 'drop' && !endsWithCatchAll(rules, chain.name)) continue
    const behaviour = policy === 'drop' ? 'drops by default' : 'blocks all unmatched packets'
    const subject = `chain ${chain.name} of the host's table ${name} ${behaviour}`
    problems.push(`${subject}: ${EFFECTS[hook]}; ${remedy(hook, options)}`)
  }
  return problems
}

const FAMILY_KEYWORDS: Readonly<Partial<Record<BaseChain['table']['family'], string>>> = {
  ipv4: 'ip',
  ipv6: 'ip6',
}

/** Whether the chain's last rule drops or rejects every packet. */
function endsWithCatchAll(rules: string, chain: string): boolean {
  const start = rules.indexOf(`\tchain ${chain} {`)
  const lines = rules.slice(start, rules.indexOf('\n\t}', start)).split('\n')
  const last = lines.at(-1) ?? ''
  return /^\s*(?:counter(?: packets \d+ bytes \d+)? )?(?:drop|reject(?: with .*)?)$/.test(last)
}

function isRelevantIpv6Chain({ table }: BaseChain, { hasIpv6 }: HostFirewallOptions): boolean {
  return hasIpv6 && table.family === 'ipv6'
}

function mentionsOurDevice(rules: string, bridge: string | undefined): boolean {
  if (/"sk\*"/.test(rules)) return true
  return bridge === undefined ? /"sk[0-9a-z]{8}"/.test(rules) : rules.includes(`"${bridge}"`)
}
