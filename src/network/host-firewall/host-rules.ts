/**
 * Finds the traffic of Skein that the host's firewall blocks, and the commands that would allow it.
 * Our own rules cannot override a firewall, because a packet must pass every chain on its hook.
 */
import { at } from '../../base/assert.ts'
import { RESOLVER_PORT } from '../../base/resolver-port.ts'
import { firewallDevices } from '../../host/kernel-names.ts'
import { readNft } from '../../host/run-nft.ts'
import { decodeBaseChain, dumpChains } from '../netlink/netfilter/nft-chain-reader.ts'
import type { BaseChain } from '../netlink/netfilter/nft-chain-reader.ts'
import type { NftTarget } from '../nft/kernel-rules.ts'
import { formatTable } from '../nft/table-rules.ts'
import { readLegacyFilters } from './legacy-filter.ts'
import { ListedTable } from './listed-table.ts'
import { OUTSIDE, type Packet } from './rule-match.ts'

export type Port = Pick<Packet, 'protocol' | 'port'>

/** A bridge with containers. */
export interface ContainerBridge {
  /**
   * `simple` is for the tasks of a node without a data plane, and has neither a resolver nor
   * redirected ports. `local` is for a node-local network, which has no tasks.
   */
  readonly kind: 'overlay' | 'simple' | 'local'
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

interface ContainerBlockage extends Blockage {
  readonly affectsTasks: boolean
}

interface HostChain extends BaseChain {
  readonly rules: ListedTable
  readonly owner: 'ufw' | 'firewalld' | undefined
  /** Set if the chain is not in nftables. */
  readonly legacyProgram?: string
}

/** A message names at most this many ports. */
const PORTS_NAMED_MAX = 8

const EFFECTS = {
  forward: 'cannot reach other machines or be reached from them',
  input: 'cannot resolve names or reach services',
  both: 'have no working network',
} as const

/** The host's input and forward chains at one moment. */
export class HostRules {
  readonly #chains: readonly HostChain[]
  /** The chains that block each port, because a node may publish thousands. */
  readonly #portBlockers = new Map<string, readonly HostChain[]>()

  private constructor(chains: readonly HostChain[]) {
    this.#chains = chains
  }

  /** Without `nftables`, this reads only iptables-legacy. @throws NetlinkError, SwarmError */
  static async read(nftables: NftTarget | undefined, proc?: string): Promise<HostRules> {
    const legacy = (await readLegacyFilters(proc)).flatMap(({ program, rules, chains }) =>
      chains.map((chain) => ({ ...chain, rules, legacyProgram: program })),
    )
    const chains = [...(nftables === undefined ? [] : await readNftChains(nftables)), ...legacy]
    return new HostRules(chains.map((chain) => ({ ...chain, owner: ownerOf(chain) })))
  }

  get hasLegacy(): boolean {
    return this.#chains.some(({ legacyProgram }) => legacyProgram !== undefined)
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

  blockedContainers(bridges: readonly ContainerBridge[]): ContainerBlockage[] {
    const found = this.#chains.flatMap((chain) =>
      bridges
        .filter((bridge) => containerPackets(bridge).some((packet) => blocks(chain, packet)))
        .map((bridge) => ({ chain, bridge })),
    )
    return [...Map.groupBy(found, ({ chain }) => describe(chain))].map(([firewall, group]) => {
      const { chain } = at(group, 0)
      const affectsTasks = group.some(({ bridge }) => bridge.kind !== 'local')
      const subject = affectsTasks ? 'containers' : 'containers on node-local networks'
      const hook = chain.hook === 'input' ? 'input' : 'forward'
      const effect = EFFECTS[chain.owner === undefined ? hook : 'both']
      return {
        message: `${subject} ${effect}, because ${firewall} blocks their traffic`,
        advice: allowDevices(chain, firewallDevices(group.map(({ bridge }) => bridge.name))),
        affectsTasks,
      }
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

async function readNftChains({ socket, netns }: NftTarget): Promise<Omit<HostChain, 'owner'>[]> {
  const all = (await socket.dump(dumpChains())).flatMap((entry) => decodeBaseChain(entry) ?? [])
  const tables = new Map<string, ListedTable>()
  const chains = []
  for (const chain of all.filter(({ hook }) => hook === 'input' || hook === 'forward')) {
    const { family, name } = chain.table
    if (name.startsWith('skein_') || (family !== 'inet' && family !== 'ipv4' && family !== 'ipv6'))
      continue
    const table = formatTable({ family, name })
    const rules =
      tables.get(table) ?? new ListedTable(await readNft(['--terse', `list table ${table}`], netns))
    tables.set(table, rules)
    chains.push({ ...chain, rules })
  }
  return chains
}

function ownerOf({ table, rules }: Omit<HostChain, 'owner'>): HostChain['owner'] {
  if (table.name === 'firewalld') return 'firewalld'
  return rules.hasChain('ufw-user-input') || rules.hasChain('ufw6-user-input') ? 'ufw' : undefined
}

function isDockerPolicy({ hook, policy, owner, rules }: HostChain): boolean {
  return hook === 'forward' && policy === 'drop' && owner === undefined && rules.hasChain('DOCKER')
}

function blocks(chain: HostChain, packet: Packet): boolean {
  const isSeen = chain.hook === packet.hook && ['inet', packet.family].includes(chain.table.family)
  return isSeen && chain.rules.blocks(chain, packet)
}

function describe({ owner, name, table, legacyProgram }: HostChain): string {
  if (legacyProgram !== undefined) return owner ?? `chain ${name} of ${legacyProgram}`
  const family = table.family.replace('v4', '').replace('v6', '6')
  return owner ?? `chain ${name} of the host's table ${family} ${table.name}`
}

function allowDevices({ owner, hook }: HostChain, devices: readonly string[]): string {
  if (owner === 'ufw') {
    const commands = 'ufw allow in on $i; ufw route allow in on $i; ufw route allow out on $i'
    return `run: for i in ${devices.join(' ')}; do ${commands}; done`
  }
  if (owner === 'firewalld') {
    const options = devices.map((device) => `--add-interface=${device}`).join(' ')
    return `run: firewall-cmd --permanent --zone=trusted ${options} && firewall-cmd --reload`
  }
  const traffic = hook === 'input' ? 'input from' : 'forwarded traffic from and to'
  return `accept ${traffic} ${devices.join(', ').replaceAll('+', '*')}`
}

function allowPorts({ owner }: HostChain, ports: readonly string[]): string {
  if (owner === 'ufw') return `run: ${ports.map((port) => `ufw allow ${port}`).join(' && ')}`
  if (owner === undefined) return `accept input to ${ports.join(', ')}`
  const options = ports.map((port) => `--add-port=${port}`).join(' ')
  return `run: firewall-cmd --permanent ${options} && firewall-cmd --reload`
}

/** Returns a packet for each path that a bridge's containers depend on. */
function containerPackets(bridge: ContainerBridge): Packet[] {
  const { kind, name, tunnel, usesInput = false } = bridge
  const fromContainer = { source: { address: bridge.address }, protocol: 'tcp', port: 0 } as const
  const redirected = { ...fromContainer, source: 'client', isRedirected: true } as const
  const devices = tunnel === undefined ? [name] : [name, tunnel]
  const forwarded = [
    { ...fromContainer, inDevice: name, outDevice: OUTSIDE },
    ...devices.map((outDevice) => ({ ...fromContainer, inDevice: name, outDevice })),
    ...(tunnel === undefined ? [] : [{ ...fromContainer, inDevice: tunnel, outDevice: name }]),
    ...(usesInput || kind === 'simple'
      ? []
      : devices.map((outDevice) => ({ ...redirected, inDevice: OUTSIDE, outDevice }))),
  ]
  const families = bridge.hasIpv6 ? (['ipv4', 'ipv6'] as const) : (['ipv4'] as const)
  const input = { ...fromContainer, hook: 'input', family: 'ipv4', inDevice: name } as const
  const query = { ...input, protocol: 'udp', port: RESOLVER_PORT, isRedirected: true } as const
  return [
    ...families.flatMap((family) =>
      forwarded.map((packet): Packet => ({ ...packet, hook: 'forward', family })),
    ),
    ...(kind === 'simple' ? [] : [query]),
    ...(usesInput ? [input] : []),
  ]
}
