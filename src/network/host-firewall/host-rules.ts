/**
 * Finds the traffic of Skein that the host's firewall blocks, and the commands that would allow it.
 * Our own rules cannot override a firewall, because a packet must pass every chain on its hook.
 * The rules of `iptables-legacy` are not visible here.
 */
import { RESOLVER_PORT } from '../../base/resolver-port.ts'
import { readNft } from '../../host/run-nft.ts'
import { decodeBaseChain, dumpChains } from '../netlink/netfilter/nft-chain-reader.ts'
import type { BaseChain } from '../netlink/netfilter/nft-chain-reader.ts'
import type { NftTarget } from '../nft/kernel-rules.ts'
import { formatTable } from '../nft/table-rules.ts'
import { ListedTable } from './listed-table.ts'
import { OUTSIDE } from './rule-match.ts'
import type { Packet } from './rule-match.ts'

export type Port = Pick<Packet, 'protocol' | 'port'>

/** A bridge with containers. */
export interface ContainerBridge {
  readonly name: string
  /** An IPv4 address in the bridge's subnet. */
  readonly address: string
  readonly hasIpv6: boolean
  /** The device that leads to containers on other nodes. */
  readonly tunnel?: string
  /** Whether connections to virtual addresses pass the input hook, as they do with IPVS. */
  readonly usesInput?: boolean
}

export interface Blockage {
  readonly message: string
  readonly advice: string
}

interface HostChain extends BaseChain {
  readonly rules: ListedTable
  readonly owner: 'ufw' | 'firewalld' | undefined
}

/** A message names at most this many ports. */
const PORTS_NAMED_MAX = 8

const EFFECTS = {
  forward: 'containers cannot reach other machines or be reached from them',
  input: 'containers cannot resolve names or reach services',
} as const

const ALLOW_DEVICES = {
  ufw:
    'run: for i in sk+ sv+; do ufw allow in on $i; ' +
    'ufw route allow in on $i; ufw route allow out on $i; done',
  firewalld:
    'run: firewall-cmd --permanent --zone=trusted --add-interface=sk+ --add-interface=sv+ && firewall-cmd --reload',
  forward: 'accept forwarded traffic from and to sk* and sv*',
  input: 'accept input from sk* and sv*',
} as const

/** The host's input and forward chains at one moment. */
export class HostRules {
  readonly #chains: readonly HostChain[]
  /** The chains that block each port, because a node may publish thousands. */
  readonly #portBlockers = new Map<string, readonly HostChain[]>()

  private constructor(chains: readonly HostChain[]) {
    this.#chains = chains
  }

  /** @throws NetlinkError, UNAVAILABLE, RUNTIME_FAILED */
  static async read({ socket, netns }: NftTarget): Promise<HostRules> {
    const all = (await socket.dump(dumpChains())).flatMap((entry) => decodeBaseChain(entry) ?? [])
    const tables = new Map<string, ListedTable>()
    const chains: HostChain[] = []
    for (const chain of all.filter(({ hook }) => hook === 'input' || hook === 'forward')) {
      const { family, name } = chain.table
      if (
        name.startsWith('skein_') ||
        (family !== 'inet' && family !== 'ipv4' && family !== 'ipv6')
      )
        continue
      const table = formatTable({ family, name })
      const rules =
        tables.get(table) ??
        new ListedTable(await readNft(['--terse', `list table ${table}`], netns))
      tables.set(table, rules)
      chains.push({ ...chain, rules, owner: ownerOf(name, rules) })
    }
    return new HostRules(chains)
  }

  get isEmpty(): boolean {
    return this.#chains.length === 0
  }

  /** Whether Docker has added its chains to iptables. */
  get hasDocker(): boolean {
    return this.#chains.some(({ rules }) => rules.hasChain('DOCKER'))
  }

  /** Returns the rules without the chains that `docker-exception.ts` will take care of. */
  withoutDockerPolicy(): HostRules {
    return new HostRules(this.#chains.filter((chain) => !isDockerPolicy(chain)))
  }

  blockedContainers(bridges: readonly ContainerBridge[]): Blockage[] {
    const packets = bridges.flatMap((bridge) => containerPackets(bridge))
    const chains = this.#chains.filter((chain) => packets.some((packet) => blocks(chain, packet)))
    return [...Map.groupBy(chains, describe)].map(([firewall, [chain]]) => {
      const hook = chain?.hook === 'input' ? 'input' : 'forward'
      const effect = chain?.owner === undefined ? EFFECTS[hook] : 'container networks do not work'
      const message = `${effect}, because ${firewall} blocks their traffic`
      return { message, advice: ALLOW_DEVICES[chain?.owner ?? hook] }
    })
  }

  /** Checks ports that this host receives itself, unlike those that DNAT sends on. */
  blockedPorts(ports: readonly Port[], source: 'client' | 'node'): Blockage[] {
    return this.#chains.flatMap((chain) => {
      const closed = ports.filter((port) => this.#blockersOf(port, source).includes(chain))
      const names = [...new Set(closed.map(({ port, protocol }) => `${port}/${protocol}`))]
      if (names.length === 0) return []
      const named = names.toSorted().slice(0, PORTS_NAMED_MAX)
      const list = `${named.join(', ')}${names.length > named.length ? ' and more' : ''}`
      const who = source === 'node' ? 'other nodes cannot reach' : 'clients cannot reach published'
      const subject = `${who} ${names.length === 1 ? 'port' : 'ports'} ${list}`
      const message = `${subject}, because ${describe(chain)} blocks the traffic`
      return [{ message, advice: allowPorts(chain, named) }]
    })
  }

  #blockersOf({ protocol, port }: Port, source: 'client' | 'node'): readonly HostChain[] {
    const key = `${port}/${protocol} ${source}`
    const packet = { hook: 'input', family: 'ipv4', inDevice: OUTSIDE, protocol, port } as const
    const chains =
      this.#portBlockers.get(key) ??
      this.#chains.filter((chain) => blocks(chain, { ...packet, source }))
    this.#portBlockers.set(key, chains)
    return chains
  }
}

function ownerOf(table: string, rules: ListedTable): HostChain['owner'] {
  if (table === 'firewalld') return 'firewalld'
  return rules.hasChain('ufw-user-input') || rules.hasChain('ufw6-user-input') ? 'ufw' : undefined
}

function isDockerPolicy({ hook, policy, owner, rules }: HostChain): boolean {
  return hook === 'forward' && policy === 'drop' && owner === undefined && rules.hasChain('DOCKER')
}

function blocks(chain: HostChain, packet: Packet): boolean {
  const isSeen = chain.hook === packet.hook && ['inet', packet.family].includes(chain.table.family)
  return isSeen && chain.rules.blocks(chain, packet)
}

function describe({ owner, name, table }: HostChain): string {
  const family = table.family.replace('v4', '').replace('v6', '6')
  return owner ?? `chain ${name} of the host's table ${family} ${table.name}`
}

function allowPorts({ owner }: HostChain, ports: readonly string[]): string {
  if (owner === 'ufw') return `run: ${ports.map((port) => `ufw allow ${port}`).join(' && ')}`
  if (owner === undefined) return `accept input to ${ports.join(', ')}`
  const options = ports.map((port) => `--add-port=${port}`).join(' ')
  return `run: firewall-cmd --permanent ${options} && firewall-cmd --reload`
}

/** Returns a packet for each path that a bridge's containers depend on. */
function containerPackets(bridge: ContainerBridge): Packet[] {
  const { name, tunnel, usesInput = false } = bridge
  const fromContainer = { source: { address: bridge.address }, protocol: 'tcp', port: 0 } as const
  const redirected = { ...fromContainer, source: 'client', isRedirected: true } as const
  const devices = tunnel === undefined ? [name] : [name, tunnel]
  const forwarded = [
    { ...fromContainer, inDevice: name, outDevice: OUTSIDE },
    ...devices.map((outDevice) => ({ ...fromContainer, inDevice: name, outDevice })),
    ...(tunnel === undefined ? [] : [{ ...fromContainer, inDevice: tunnel, outDevice: name }]),
    ...(usesInput
      ? []
      : devices.map((outDevice) => ({ ...redirected, inDevice: OUTSIDE, outDevice }))),
  ]
  const families = bridge.hasIpv6 ? (['ipv4', 'ipv6'] as const) : (['ipv4'] as const)
  const input = { ...fromContainer, hook: 'input', family: 'ipv4', inDevice: name } as const
  return [
    ...families.flatMap((family) =>
      forwarded.map((packet): Packet => ({ ...packet, hook: 'forward', family })),
    ),
    { ...input, protocol: 'udp', port: RESOLVER_PORT, isRedirected: true },
    ...(usesInput ? [input] : []),
  ]
}
