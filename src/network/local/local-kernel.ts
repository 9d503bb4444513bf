/**
 * The kernel state of node-local networks: bridges and veth pairs (`links.ts`), an nftables table
 * per IP version (`rules.ts`), and IP forwarding. This state is created when the first container
 * needs it, and stays in place when the daemon exits.
 */
import {
  FORWARDING_TABLE,
  LOCAL_VETH_PREFIX,
  localBridgeName,
  localVethName,
  type LocalKernelNames,
} from '../../host/kernel-names.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { ipBlock, type IpFamily } from '../../base/ip-block.ts'
import type { LocalNetwork } from './local-network.ts'
import { BRIDGE_OPTION, parseMtu } from '../../store/specs/network-options.ts'
import type { Logger } from '../../base/log.ts'
import { runNft } from '../../host/run-nft.ts'
import type { Native } from '../../host/addon.ts'
import { resetDirectFlows } from '../dns/port-redirect.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import type { FirewallNeeds, FirewallWatch } from '../host-firewall/firewall-watch.ts'
import { KernelRules } from '../nft/kernel-rules.ts'
import type { KernelEvent } from '../repair/kernel-events.ts'
import type { KernelRepairs, RepairWatch } from '../repair/kernel-repairs.ts'
import { subnetsOf, type TakenRange } from './addresses.ts'
import { bridgeSettings } from './bridge-options.ts'
import { LocalLinks, type DesiredBridge, type LocalLinksOptions } from './links.ts'
import type { ConnectedContainer } from './network-files.ts'
import { localRules } from './rules.ts'

/** Error codes meaning that this process lacks permission or the kernel lacks support. */
const UNSUPPORTED_ERRNOS = ['EPERM', 'EACCES', 'EOPNOTSUPP', 'EAFNOSUPPORT', 'EPROTONOSUPPORT']

export interface LocalKernelComponents {
  readonly native: Native
  readonly log: Logger
  readonly repairs?: KernelRepairs | undefined
  readonly firewall?: FirewallWatch | undefined
  /** Enables IP forwarding on the host, and returns whether it was off. */
  readonly enableForwarding: (family: IpFamily) => Promise<boolean>
  /** Applies the host settings that exist only once the rules have loaded connection tracking. */
  readonly onRulesLoaded?: () => Promise<void>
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
  /** The number of bridges, tables, routing rules and settings that have been written. */
  #changeCount = 0
  /** Why containers have no external connectivity, or undefined if they do. */
  #problem: string | undefined
  /** The bridges that the last repair could not restore. */
  #bridgeProblems: readonly string[] = []
  #watch: RepairWatch | undefined
  readonly #firewallNeeds: FirewallNeeds = {
    bridges: () =>
      [...this.#configured.values()].map((network) => ({
        kind: 'local',
        name: this.bridgeOf(network),
        address: network.gateway,
        hasIpv6: network.hasIpv6 === true,
      })),
  }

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
    return [...this.#bridgeProblems, ...(this.#problem === undefined ? [] : [this.#problem])]
  }

  /** Calls `repair` after each change by another program. Only the first call has an effect. */
  async watch(repair: () => Promise<boolean>): Promise<void> {
    const tables = [this.#options.names.table, FORWARDING_TABLE]
    const isAffectedBy = (event: KernelEvent): boolean =>
      event.type === 'deletion' ||
      (event.type === 'setting' && event.link === 'all') ||
      (event.type === 'table' && tables.includes(event.name)) ||
      (event.type === 'device' && this.#isAffectedByDevice(event))
    this.#watch ??= await this.#components.repairs?.watch(
      { subject: 'the devices or rules of node-local networks', repair },
      { sockets: { netfilter: this.#netfilter, route: this.links.socket }, isAffectedBy },
    )
  }

  #isAffectedByDevice({ name, isUnattached }: KernelEvent & { type: 'device' }): boolean {
    if (name.startsWith(LOCAL_VETH_PREFIX) && isUnattached) return true
    return this.#configured.values().some((network) => this.bridgeOf(network) === name)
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

  /** Sets up the networks that are not set up yet. @throws UNAVAILABLE, NetlinkError */
  async ensure(networks: readonly LocalNetwork[]): Promise<void> {
    const added = networks.filter(({ id }) => !this.#configured.has(id))
    if (added.length === 0) return
    try {
      for (const network of added) await this.#ensureBridge(network)
    } finally {
      await this.#reconcile(added.filter(({ id }) => this.#configured.has(id)))
    }
    await this.#components.firewall?.add(this.#firewallNeeds)
  }

  #desiredBridge(network: LocalNetwork): DesiredBridge {
    return {
      name: this.bridgeOf(network),
      cidrs: network.subnets.map(({ subnet, gateway }) => `${gateway}/${ipBlock(subnet).prefix}`),
      mtu: parseMtu(network.name, network.options),
    }
  }

  async #ensureBridge(network: LocalNetwork): Promise<void> {
    try {
      await this.links.ensureBridge(this.#desiredBridge(network))
    } catch (error) {
      if (network.hasIpv6 !== true || !isNetlinkError(error, 'EOPNOTSUPP', 'EINVAL')) {
        throw toUnavailable(error) ?? error
      }
      const advice = 'enable IPv6 in the kernel, or create the network without --ipv6'
      const message = `network ${network.name}: ${errorText(error)}; ${advice}`
      throw new SwarmError('FAILED_PRECONDITION', message, { cause: error })
    }
    this.#configured.set(network.id, network)
  }

  /** Removes a network's bridge if it exists. */
  async drop(network: LocalNetwork): Promise<void> {
    await this.links.removeBridge(this.bridgeOf(network))
    if (this.#configured.delete(network.id)) await this.#reconcile([])
    this.#components.firewall?.onNeedsChanged()
  }

  /**
   * Reconciles the devices, rules and host settings, and returns whether anything had to change.
   * Does nothing until a network has been set up.
   */
  async repair(containers: ReadonlyMap<string, ConnectedContainer>): Promise<boolean> {
    const before = this.#changeCount
    const problems = []
    for (const network of this.#configured.values()) {
      const names = [...containers.values()]
        .filter(({ endpoints }) => endpoints.some((endpoint) => endpoint.network === network.id))
        .map(({ id }) => localVethName(id, network.id))
      const ports = { names, isIsolated: !bridgeSettings(network).allowsPeers }
      try {
        if (await this.links.repairBridge(this.#desiredBridge(network), ports))
          this.#changeCount += 1
      } catch (error) {
        if (!isSwarmError(error)) throw error
        problems.push(`network ${network.name}: cannot restore its bridge: ${errorText(error)}`)
      }
    }
    this.#bridgeProblems = problems
    await this.#reconcile([...this.#configured.values()])
    return this.#changeCount > before
  }

  /** Reconciles the tables and host settings, and the routing rules of the networks in `routed`. */
  async #reconcile(routed: readonly LocalNetwork[]): Promise<void> {
    if (this.#configured.size === 0) return
    try {
      await this.#reconcileFamily('ipv4')
      this.hasRules = true
      await this.#reconcileFamily('ipv6')
      for (const network of routed) {
        const subnets = network.subnets.map(({ subnet }) => subnet)
        this.#changeCount += await this.links.setPriorityRoutes(this.bridgeOf(network), subnets)
      }
      await this.#components.onRulesLoaded?.()
      this.#problem = undefined
    } catch (error) {
      if (!isSwarmError(error)) throw error
      const problem = `containers on local networks have no external access: ${errorText(error)}`
      if (problem !== this.#problem)
        this.#components.log.warn({ fault: problem }, 'local networks have no external access')
      this.#problem = problem
    }
  }

  async #reconcileFamily(family: IpFamily): Promise<void> {
    const { names, netns } = this.#options
    const networks = [...this.#configured.values()]
      .filter((network) => subnetsOf(network, family).length > 0)
      .toSorted((a, b) => (a.id < b.id ? -1 : 1))
      .map((network) => ({ ...network, bridge: this.bridgeOf(network) }))
    const rules = localRules({ name: names.table, family }, networks)
    const kernel = new KernelRules({ socket: this.#netfilter, netns }, rules)
    if (networks.length === 0) {
      if (await kernel.tableExists()) await kernel.remove()
      return
    }
    if (await this.#components.enableForwarding(family)) this.#changeCount += 1
    if (await kernel.areCurrent()) return
    const wasRedirecting = this.hasRules && (await kernel.tableExists())
    await kernel.load(rules.script)
    this.#changeCount += 1
    if (family === 'ipv6' || wasRedirecting) return
    const gateways = networks.map(({ gateway }) => gateway)
    await resetDirectFlows(this.#components, gateways, netns)
  }

  /** Removes the bridges of these networks, and our nftables tables. */
  async removeAll(networks: readonly LocalNetwork[]): Promise<void> {
    const { names, netns } = this.#options
    for (const network of networks) await this.links.removeBridge(this.bridgeOf(network))
    const tables = [names.table, names.balancerTable].flatMap((name) => [
      `ip ${name}`,
      `ip6 ${name}`,
    ])
    const lines = tables.flatMap((table) => [`add table ${table}`, `delete table ${table}`])
    try {
      await runNft(`${lines.join('\n')}\n`, netns)
    } catch (error) {
      // Without nftables there are no tables to remove.
      if (!isSwarmError(error)) throw error
      this.#components.log.debug({ err: error }, 'no nft tables to remove')
    }
  }

  async close(): Promise<void> {
    this.#watch?.stop()
    this.#components.firewall?.delete(this.#firewallNeeds)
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
