/**
 * The kernel state of node-local networks: bridges and veth pairs (`links.ts`), one nftables table
 * (`rules.ts`), and IP forwarding. This state is created when the first container needs it, and
 * stays in place when the daemon exits.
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
import { findHostFirewallProblems } from '../plane/firewall/host-firewall.ts'
import { KernelRules } from '../nft/kernel-rules.ts'
import type { TakenRange } from './addresses.ts'
import { LocalLinks } from './links.ts'
import type { LocalLinksOptions } from './links.ts'
import { localRules } from './rules.ts'

/** Error codes meaning that this process lacks permission or the kernel lacks support. */
const UNSUPPORTED_ERRNOS = ['EPERM', 'EACCES', 'EOPNOTSUPP', 'EAFNOSUPPORT', 'EPROTONOSUPPORT']

export interface LocalKernelComponents {
  readonly native: Native
  readonly log: Logger
  /** Enables IP forwarding on the host. */
  readonly enableForwarding: () => Promise<void>
}

interface LocalKernelOptions extends LocalLinksOptions {
  readonly names: LocalKernelNames
}

/** The kernel state of all node-local networks. */
export class LocalKernel {
  readonly links: LocalLinks
  /** Whether the rules have been installed. They never are on a host without nftables. */
  hasRules = false
  readonly #components: LocalKernelComponents
  readonly #options: LocalKernelOptions
  readonly #netfilter: NetlinkSocket
  /** The networks whose bridge has been set up, by ID. */
  readonly #configured = new Map<string, LocalNetwork>()
  /** Why containers have no external connectivity, or undefined if they do. */
  #problem: string | undefined
  /** Host firewall problems, as found when the most recent network was set up. */
  #firewallProblems: readonly string[] = []

  private constructor(
    components: LocalKernelComponents,
    options: LocalKernelOptions,
    dependencies: { readonly links: LocalLinks; readonly netfilter: NetlinkSocket },
  ) {
    this.links = dependencies.links
    this.#netfilter = dependencies.netfilter
    this.#components = components
    this.#options = options
  }

  /** Opens the sockets without changing anything. @throws NetlinkError */
  static async open(
    components: LocalKernelComponents,
    options: LocalKernelOptions,
  ): Promise<LocalKernel> {
    const { native } = components
    const links = await LocalLinks.open(native, options)
    try {
      const socketOptions = { protocol: 'netfilter', netns: options.netns } as const
      const netfilter = await NetlinkSocket.open(native, socketOptions)
      return new LocalKernel(components, options, { links, netfilter })
    } catch (error) {
      await links[Symbol.asyncDispose]()
      throw error
    }
  }

  /** Human-readable descriptions of the current problems. */
  get problems(): readonly string[] {
    return this.#problem === undefined
      ? this.#firewallProblems
      : [this.#problem, ...this.#firewallProblems]
  }

  /** Returns the name of a network's bridge. */
  bridgeOf({ id, options }: LocalNetwork): string {
    return options?.[BRIDGE_OPTION] ?? localBridgeName(this.#options.names, id)
  }

  /** Returns the ranges that the host has an address in or a route to, ignoring these networks. */
  takenRanges(networks: readonly LocalNetwork[]): Promise<readonly TakenRange[]> {
    return this.links.takenRanges(new Set(networks.map((network) => this.bridgeOf(network))))
  }

  /** Whether this daemon has set up the network. */
  has(networkId: string): boolean {
    return this.#configured.has(networkId)
  }

  /** Sets up a network. Later calls do nothing. @throws UNAVAILABLE, NetlinkError */
  async ensure(network: LocalNetwork): Promise<void> {
    if (this.#configured.has(network.id)) return
    try {
      await this.links.ensureBridge({
        name: this.bridgeOf(network),
        cidr: `${network.gateway}/${network.subnet.split('/')[1]}`,
        mtu: parseMtu(network.name, network.options),
      })
    } catch (error) {
      throw toUnavailable(error) ?? error
    }
    this.#configured.set(network.id, network)
    await this.repair()
    await this.#checkFirewall()
  }

  async #checkFirewall(): Promise<void> {
    const { netns } = this.#options
    try {
      this.#firewallProblems = await findHostFirewallProblems(this.#netfilter, {
        hasIpv6: false,
        netns,
      })
    } catch (error) {
      // Without nftables, the firewall cannot be inspected.
      if (!isSwarmError(error)) throw error
    }
  }

  /** Removes a network's bridge if it exists. */
  async drop(network: LocalNetwork): Promise<void> {
    await this.links.removeBridge(this.bridgeOf(network))
    if (this.#configured.delete(network.id)) await this.repair()
  }

  /** Reconciles the rules and host settings. Does nothing until a network has been set up. */
  async repair(): Promise<void> {
    if (this.#configured.size === 0) return
    const { names, netns } = this.#options
    const networks = [...this.#configured.values()].toSorted((a, b) => (a.id < b.id ? -1 : 1))
    const bridged = networks.map((network) => ({ ...network, bridge: this.bridgeOf(network) }))
    const rules = localRules(names.table, bridged)
    const kernel = new KernelRules({ socket: this.#netfilter, netns }, rules)
    try {
      await this.#components.enableForwarding()
      if (!(await kernel.areCurrent())) await kernel.load(rules.script)
      this.hasRules = true
      for (const { bridge, subnet } of bridged) await this.links.setPriorityRoutes(bridge, [subnet])
      this.#problem = undefined
    } catch (error) {
      if (!isSwarmError(error)) throw error
      const problem = `containers on local networks have no external access: ${errorText(error)}`
      if (problem !== this.#problem)
        this.#components.log.warn({ fault: problem }, 'local networks have no external access')
      this.#problem = problem
    }
  }

  /** Removes the bridges of these networks, and our nftables tables. */
  async removeAll(networks: readonly LocalNetwork[]): Promise<void> {
    const { names, netns } = this.#options
    for (const network of networks) await this.links.removeBridge(this.bridgeOf(network))
    const tables = [`ip ${names.table}`, `ip ${names.balancerTable}`, `ip6 ${names.balancerTable}`]
    const lines = tables.flatMap((table) => [`add table ${table}`, `delete table ${table}`])
    try {
      await runNft(`${lines.join('\n')}\n`, netns)
    } catch (error) {
      // Without nftables there are no tables to remove.
      if (!isSwarmError(error)) throw error
      this.#components.log.debug({ error: errorText(error) }, 'no nft tables to remove')
    }
  }

  async close(): Promise<void> {
    this.#netfilter.close()
    await this.links[Symbol.asyncDispose]()
  }
}

/**
 * Returns an UNAVAILABLE error if `error` means that this host does not allow creating networks.
 */
export function toUnavailable(error: unknown): SwarmError | undefined {
  if (isSwarmError(error, 'UNAVAILABLE')) return error
  if (!isNetlinkError(error, ...UNSUPPORTED_ERRNOS)) return undefined
  const message =
    `container networks: the daemon cannot create networks on this host (${errorText(error)}); ` +
    'run it as root with CAP_NET_ADMIN, or run the container with --network host'
  return new SwarmError('UNAVAILABLE', message)
}
