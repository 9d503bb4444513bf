/**
 * What this node's own networks have in the kernel: bridges and cables (`links.ts`), one table of
 * rules (`rules.ts`), and that the host forwards packets. All of it is made when the first
 * container needs it, and stays when the daemon ends.
 */
import { localBridgeName } from '../../host/kernel-names.ts'
import type { LocalKernelNames } from '../../host/kernel-names.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { LocalNetwork } from './local-network.ts'
import { BRIDGE_OPTION, parseMtu } from '../../store/specs/network-options.ts'
import type { Logger } from '../../base/log.ts'
import { runNft } from '../../host/run-nft.ts'
import type { Native } from '../../host/addon.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { hostFirewallFaults } from '../plane/firewall/host-firewall.ts'
import { KernelRules } from '../nft/kernel-rules.ts'
import type { TakenRange } from './addresses.ts'
import { LocalLinks } from './links.ts'
import type { LocalLinksOptions } from './links.ts'
import { localRules } from './rules.ts'

/** How a kernel says that this process may not, or that it cannot. */
const NOT_HERE = ['EPERM', 'EACCES', 'EOPNOTSUPP', 'EAFNOSUPPORT', 'EPROTONOSUPPORT']

/** What it needs. */
export interface LocalKernelComponents {
  readonly native: Native
  readonly log: Logger
  /** Makes the host forward packets. */
  readonly enableForwarding: () => Promise<void>
}

/** Names, and where. */
interface LocalKernelOptions extends LocalLinksOptions {
  readonly names: LocalKernelNames
}

/** The kernel's part of all networks. */
export class LocalKernel {
  readonly links: LocalLinks
  readonly #components: LocalKernelComponents
  readonly #options: LocalKernelOptions
  readonly #netfilter: NetlinkSocket
  /** Networks whose bridge is there, by id. */
  readonly #made = new Map<string, LocalNetwork>()
  /** Why containers are not led outside, for people; undefined: they are. */
  #fault: string | undefined
  /** What the host's firewall stops, as of the last network that was made. */
  #stopped: readonly string[] = []

  private constructor(
    components: LocalKernelComponents,
    options: LocalKernelOptions,
    parts: { readonly links: LocalLinks; readonly netfilter: NetlinkSocket },
  ) {
    this.links = parts.links
    this.#netfilter = parts.netfilter
    this.#components = components
    this.#options = options
  }

  /** Changes nothing yet. @throws NetlinkError */
  static async open(
    components: LocalKernelComponents,
    options: LocalKernelOptions,
  ): Promise<LocalKernel> {
    const { native } = components
    const links = await LocalLinks.open(native, options)
    try {
      const place = { protocol: 'netfilter', netns: options.netns } as const
      const netfilter = await NetlinkSocket.open(native, place)
      return new LocalKernel(components, options, { links, netfilter })
    } catch (error) {
      await links[Symbol.asyncDispose]()
      throw error
    }
  }

  /** What does not work, for people. */
  get faults(): readonly string[] {
    return this.#fault === undefined ? this.#stopped : [this.#fault, ...this.#stopped]
  }

  /** Name of a network's bridge. */
  bridgeOf({ id, options }: LocalNetwork): string {
    return options?.[BRIDGE_OPTION] ?? localBridgeName(this.#options.names, id)
  }

  /** Ranges that this host is in or has a route to, besides by these networks. */
  takenRanges(networks: readonly LocalNetwork[]): Promise<readonly TakenRange[]> {
    return this.links.takenRanges(new Set(networks.map((network) => this.bridgeOf(network))))
  }

  /** Whether this daemon has made what the network needs. */
  has(networkId: string): boolean {
    return this.#made.has(networkId)
  }

  /** Makes what a network needs. Once is enough. @throws UNAVAILABLE, NetlinkError */
  async ensure(network: LocalNetwork): Promise<void> {
    if (this.#made.has(network.id)) return
    try {
      await this.links.ensureBridge({
        name: this.bridgeOf(network),
        cidr: `${network.gateway}/${network.subnet.split('/')[1]}`,
        mtu: parseMtu(network.name, network.options),
      })
    } catch (error) {
      throw refusal(error) ?? error
    }
    this.#made.set(network.id, network)
    await this.repair()
    await this.#lookAtFirewall()
  }

  async #lookAtFirewall(): Promise<void> {
    const { netns } = this.#options
    try {
      this.#stopped = await hostFirewallFaults(this.#netfilter, { hasIpv6: false, netns })
    } catch (error) {
      // Without nftables none is seen.
      if (!isSwarmError(error)) throw error
    }
  }

  /** Removes a network's bridge, if there is one. */
  async drop(network: LocalNetwork): Promise<void> {
    await this.links.removeBridge(this.bridgeOf(network))
    if (this.#made.delete(network.id)) await this.repair()
  }

  /** Makes rules and settings what they should be; without containers nothing is needed. */
  async repair(): Promise<void> {
    if (this.#made.size === 0) return
    const { names, netns } = this.#options
    const networks = [...this.#made.values()].toSorted((a, b) => (a.id < b.id ? -1 : 1))
    const bridged = networks.map((one) => ({ ...one, bridge: this.bridgeOf(one) }))
    const rules = localRules(names.table, bridged)
    const kernel = new KernelRules({ socket: this.#netfilter, netns }, rules)
    try {
      await this.#components.enableForwarding()
      if (!(await kernel.areCurrent())) await kernel.load(rules.script)
      for (const { bridge, subnet } of bridged) await this.links.routeFirst(bridge, [subnet])
      this.#fault = undefined
    } catch (error) {
      if (!isSwarmError(error)) throw error
      const fault = `containers on local networks cannot reach outside: ${errorText(error)}`
      if (fault !== this.#fault) this.#components.log.warn({ fault }, 'local networks are cut off')
      this.#fault = fault
    }
  }

  /** Removes the bridges of these networks, and the tables. */
  async removeAll(networks: readonly LocalNetwork[]): Promise<void> {
    const { names, netns } = this.#options
    for (const network of networks) await this.links.removeBridge(this.bridgeOf(network))
    const tables = [`ip ${names.table}`, `ip ${names.balancerTable}`, `ip6 ${names.balancerTable}`]
    const lines = tables.flatMap((table) => [`add table ${table}`, `delete table ${table}`])
    try {
      await runNft(`${lines.join('\n')}\n`, netns)
    } catch (error) {
      // Without nftables there is no table either.
      if (!isSwarmError(error)) throw error
      this.#components.log.debug({ error: errorText(error) }, 'no nft tables to remove')
    }
  }

  async close(): Promise<void> {
    this.#netfilter.close()
    await this.links[Symbol.asyncDispose]()
  }
}

/** That this host lets nobody make networks, if the kernel said so; undefined: something else. */
export function refusal(error: unknown): SwarmError | undefined {
  if (isSwarmError(error, 'UNAVAILABLE')) return error
  if (!isNetlinkError(error, ...NOT_HERE)) return undefined
  const message =
    `networks of containers: this host lets the daemon make none (${errorText(error)}); it needs ` +
    'root with the right to administer the network, or run the container with --network host'
  return new SwarmError('UNAVAILABLE', message, { cause: error })
}
