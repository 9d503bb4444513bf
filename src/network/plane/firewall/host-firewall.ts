/**
 * Firewalls of the host that stop what the plane needs. Rules of ours cannot overrule them: a
 * packet must pass every chain of its hook, and what is not ours stays as it is. So it is said.
 * Docker beside us, or ufw, has such a chain for what is forwarded.
 *
 * Seen are base chains that stop what none of their rules accepts, by policy or by their last rule,
 * as firewalld does, in tables in which no rule names the plane's devices (its bridge, or all as
 * `sk*`): who names them has thought of them. Rules of `iptables-legacy` are not seen.
 */
import { readNft } from '../../../host/run-nft.ts'
import { dumpChains, decodeBaseChain } from '../../netlink/netfilter/nft-chain-reader.ts'
import type { BaseChain } from '../../netlink/netfilter/nft-chain-reader.ts'
import type { NetlinkSocket } from '../../netlink/socket.ts'

/** What stops when packets of a hook are dropped. */
const LOST = {
  forward: 'containers reach nothing, and published ports no container of this node',
  input: 'containers have no names, and other nodes no tunnel',
} as const

/** What would help. */
const CURE = {
  forward: 'accept what is forwarded from and to sk* and sv*',
  input: 'accept what comes in from sk* and sv*, UDP 4789 and TCP 2377 of other nodes',
} as const

/** Where to look, and for whose devices. */
interface HostFirewallOptions {
  /** The bridge; absent: of any node. */
  readonly bridge?: string
  readonly hasIpv6: boolean
  readonly netns?: string | undefined
}

/** What stands in the way, a sentence each. @throws NetlinkError, UNAVAILABLE, RUNTIME_FAILED */
export async function hostFirewallFaults(
  socket: NetlinkSocket,
  options: HostFirewallOptions,
): Promise<readonly string[]> {
  const chains = (await socket.dump(dumpChains())).flatMap((one) => decodeBaseChain(one) ?? [])
  const texts = new Map<string, string>()
  const faults: string[] = []
  // Listing ours would start a program each minute, and they may be large.
  for (const chain of chains.filter(({ table }) => !table.name.startsWith('skein_'))) {
    const { hook, policy, table } = chain
    if (hook !== 'forward' && hook !== 'input') continue
    if (table.family !== 'inet' && table.family !== 'ipv4' && !isIpv6(chain, options)) continue
    const name = `${FAMILY_WORDS[table.family] ?? table.family} ${table.name}`
    const rules =
      texts.get(name) ?? (await readNft(['list', 'table', ...name.split(' ')], options.netns))
    texts.set(name, rules)
    if (namesDevice(rules, options.bridge)) continue
    if (policy !== 'drop' && !endsAll(rules, chain.name)) continue
    const how = policy === 'drop' ? 'drops by default' : 'stops what it does not accept'
    const what = `chain ${chain.name} of the host's table ${name} ${how}`
    faults.push(`${what}: ${LOST[hook]}; ${CURE[hook]}`)
  }
  return faults
}

const FAMILY_WORDS: Readonly<Partial<Record<BaseChain['table']['family'], string>>> = {
  ipv4: 'ip',
  ipv6: 'ip6',
}

/** Whether the chain's last rule lets nothing pass. */
function endsAll(rules: string, chain: string): boolean {
  const start = rules.indexOf(`\tchain ${chain} {`)
  const lines = rules.slice(start, rules.indexOf('\n\t}', start)).split('\n')
  const last = lines.at(-1) ?? ''
  return /^\s*(?:counter(?: packets \d+ bytes \d+)? )?(?:drop|reject(?: with .*)?)$/.test(last)
}

function isIpv6({ table }: BaseChain, { hasIpv6 }: HostFirewallOptions): boolean {
  return hasIpv6 && table.family === 'ipv6'
}

function namesDevice(rules: string, bridge: string | undefined): boolean {
  if (/"sk\*"/.test(rules)) return true
  return bridge === undefined ? /"sk[0-9a-z]{8}"/.test(rules) : rules.includes(`"${bridge}"`)
}
