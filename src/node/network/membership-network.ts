/**
 * This node's networking while it is in a swarm: the data plane, load balancers and DNS resolver,
 * each of which is kept in sync with the store. Kernel features are optional, since published ports
 * always work in userspace.
 *
 * Nothing in the kernel changes until the agent has loaded its tasks, and the kernel state stays in
 * place on shutdown, so upgrading the daemon drops no packets. The state is removed when the node
 * leaves the swarm.
 */
import { SwarmError } from '../../base/errors.ts'
import type { BalancerReport } from '../../network/balancer-report.ts'
import { DnsService } from '../../network/dns/dns-service.ts'
import type { KnownNames } from '../../network/dns/responder.ts'
import { combineProgress, type AppliedProgress } from '../../network/drain/progress.ts'
import type { DrainResult } from '../../network/servers/drain-connections.ts'
import { LayeredBalancer } from '../../network/layered-balancer.ts'
import { NetworkReconciler, type HostAddresses } from '../../network/network.ts'
import { isLoopbackAddress, matchAddresses, ownLoopback } from '../../store/port-addresses.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { gatewayOf } from '../../base/ipv4.ts'
import type { LoadBalancer, RemoteConnection, RemoteDialer } from '../../network/interfaces.ts'
import type { RepairWatch } from '../../network/repair/kernel-repairs.ts'
import { overlayPath, withWireguard, type OverlayPath } from '../../network/underlay.ts'
import { UserspaceBalancer } from '../../network/userspace/balancer.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { Keeper } from '../../host/keeper/keeper.ts'
import type { FirewallNeeds } from '../../network/host-firewall/firewall-watch.ts'
import { memberFirewallNeeds } from './firewall-needs.ts'
import type { NetworkPolicy } from './network-policy.ts'
import type { BaseComponents } from '../../base/components.ts'
import type { Timer } from '../../base/clock.ts'
import type { LimitationReporter } from '../../store/tables/node-limitations.ts'
import { missingPaths, networkFailures, type NetworkFaults } from './network-failures.ts'
import { watchParents } from './parent-watch.ts'
import { openKernel, watchKernel } from './kernel-networking.ts'
import type { KernelComponents, KernelNetworking } from './kernel-networking.ts'
import type { PortHolderOf } from '../../base/port-holder.ts'

/** Failures are reported after this delay, which limits the writes that a flapping one causes. */
const REPORT_DELAY_MS = 1_000

export interface MembershipNetworkComponents extends BaseComponents, KernelComponents {
  /**
   * The store with the task states that nodes report directly. Routes and rules do not need it,
   * because they cover a task's address from its assignment until its end is committed.
   */
  readonly live: StoreView
  readonly dialer: RemoteDialer
  readonly listenerOf?: PortHolderOf | undefined
  readonly addressWatch: HostAddresses
  /** Without a keeper, containers cannot resolve names while the daemon is down. */
  readonly keeper?: Keeper | undefined
  readonly limitations: LimitationReporter
}

interface Components extends MembershipNetworkComponents {
  readonly onPass: () => void
}

interface MembershipNetworkOptions {
  readonly nodeId: string
  readonly listenAddress: string
  /** Whether published ports also listen on IPv6. */
  readonly hasIpv6: boolean
}

/** The running network components of this node's swarm membership. */
export class MembershipNetwork {
  readonly #components: Components
  readonly #options: MembershipNetworkOptions
  readonly #balancer: LoadBalancer
  readonly #userspace: UserspaceBalancer
  readonly #kernel: KernelNetworking | undefined
  readonly #network: NetworkReconciler
  readonly #dns: DnsService | undefined
  readonly #firewallNeeds: FirewallNeeds
  /**
   * The subnet whose gateway address the resolver was last told to listen on. `done` resolves once
   * it has switched to that address, and never rejects.
   */
  #resolverRestart: { readonly subnet: string | undefined; readonly done: Promise<unknown> } = {
    subnet: undefined,
    done: Promise.resolve(),
  }
  #unsubscribe: (() => void) | undefined
  #watches: readonly RepairWatch[] = []
  #parentWatch: RepairWatch | undefined
  #reportTimer: Timer | undefined
  #isStopped = false

  private constructor(
    components: Components,
    options: MembershipNetworkOptions,
    kernel: KernelNetworking | undefined,
  ) {
    const { kernel: host, ...shared } = components
    this.#components = components
    this.#options = options
    this.#kernel = kernel
    const userspace = UserspaceBalancer.create(shared, { reason: host.choice.reason })
    this.#userspace = userspace
    const { log } = components
    this.#balancer =
      kernel === undefined
        ? userspace
        : new LayeredBalancer({ kernel: kernel.balancer, userspace, log })
    const routed = kernel !== undefined
    const links = kernel?.paths.tested ?? components.links
    const onApplied = (): void => host.firewall?.onNeedsChanged()
    this.#network = new NetworkReconciler(
      {
        ...shared,
        store: components.live,
        balancer: this.#balancer,
        links,
        onApplied,
        raiseUdpTimeouts: () => host.raiseUdpTimeouts(),
      },
      { ...options, routed },
    )
    this.#firewallNeeds = memberFirewallNeeds(this.#network, kernel?.reconciler, host)
    this.#dns = kernel === undefined ? undefined : this.#createDns(kernel)
  }

  /** Opens the kernel components, falling back to userspace. See also {@link startServing}. */
  static async start(
    components: MembershipNetworkComponents,
    options: MembershipNetworkOptions,
  ): Promise<MembershipNetwork> {
    const all = { ...components, onPass: (): void => network.#scheduleReport() }
    const kernel = await openKernel(all, options.nodeId)
    const network = new MembershipNetwork(all, options, kernel)
    if (kernel !== undefined) {
      network.#watches = await watchKernel(components.kernel, kernel, options.nodeId)
      network.#parentWatch = await watchParents(components, options.nodeId)
    }
    const subnet = components.store.get('nodes', options.nodeId)?.subnet
    if (kernel === undefined && subnet !== undefined)
      await components.kernel.adoptSimpleBridge(options.nodeId, subnet)
    // Nodes on loopback addresses share their host, as in a demo, and leave its firewall alone.
    if (!isLoopbackAddress(options.listenAddress))
      await components.kernel.firewall?.add(network.#firewallNeeds)
    if (subnet !== undefined) await network.#dns?.prepare(gatewayOf(subnet))
    return network
  }

  /**
   * Starts programming the kernel, load balancing and serving DNS. Call it only once this node's
   * tasks are known, because a container that is not among them loses its network access.
   */
  startServing(): void {
    this.#kernel?.reconciler.start()
    this.policy?.start()
    this.#network.start()
    // A parent may have been created again while the daemon was down.
    this.#parentWatch?.request()
    this.#unsubscribe = this.#components.store.onCommit(() => this.#updateResolver())
    this.#updateResolver()
  }

  /** Undefined if this node has no data plane. */
  get policy(): NetworkPolicy | undefined {
    return this.#kernel?.policy
  }

  /** Undefined if this node has no data plane, or has stopped managing it. */
  get plane(): KernelNetworking['plane'] | undefined {
    return this.#isStopped ? undefined : this.#kernel?.plane
  }

  /** Whether the packets between tasks here and on another node pass through this daemon. */
  carriesPacketsTo(nodeId: string, isEncrypted: boolean): boolean {
    if (this.#kernel?.wireguard.isOpen(nodeId) === true) return false
    return isEncrypted || this.pathTo(nodeId)?.kind === 'mesh'
  }

  /** @throws RUNTIME_FAILED if a port that the task publishes in host mode is in use */
  async checkHostPorts({ ports }: Pick<Task, 'ports'>): Promise<void> {
    for (const hostPort of ports) {
      const { publishMode, protocol, publishedPort: port } = hostPort
      if (publishMode !== 'host' || port === 0) continue
      for (const address of this.#listenAddresses(hostPort)) {
        const problem = await this.#userspace.tryPort({ protocol, address, port })
        if (problem === undefined) continue
        const advice = 'free the port or publish a different one'
        throw new SwarmError('RUNTIME_FAILED', `${problem}; ${advice}`)
      }
    }
  }

  #listenAddresses(port: Task['ports'][number]): readonly string[] {
    const { listenAddress } = this.#options
    if (port.addresses === undefined) return [listenAddress]
    return matchAddresses(port, [
      ownLoopback(listenAddress),
      ...this.#components.addressWatch.read(),
    ])
  }

  /** Accepts packets that another node sends over the mesh. @throws UNAVAILABLE */
  async accept(nodeId: string, stream: Pick<RemoteConnection, 'source'>): Promise<void> {
    const { carrier, paths } = this.#kernel ?? {}
    paths?.onMeshPackets(nodeId)
    if (carrier !== undefined) return carrier.accept(nodeId, stream)
    throw new SwarmError('UNAVAILABLE', 'packets: this node does not accept packets over the mesh')
  }

  /** Accepts another node's WireGuard key and returns ours, or an empty string if we have none. */
  exchangeKeys(nodeId: string, key: string): string {
    return this.#kernel?.wireguard.handleKeyExchange(nodeId, key) ?? ''
  }

  /**
   * Returns the path from this node's containers to those of another node, or undefined if that
   * node does not exist.
   */
  pathTo(nodeId: string): OverlayPath | undefined {
    const { store } = this.#components
    const [self, node] = [this.#options.nodeId, nodeId].map((id) => store.get('nodes', id))
    if (self === undefined || node === undefined) return undefined
    const { paths, wireguard } = this.#kernel ?? {}
    if (paths === undefined) {
      return { kind: 'none', reason: 'this node uses the userspace load balancer' }
    }
    const path = overlayPath(node, self, (id) => paths.reachabilityOf(id))
    return wireguard?.isOpen(nodeId) === true ? withWireguard(path) : path
  }

  /** Returns human-readable descriptions of this node's network problems. */
  problems(): readonly string[] {
    const ports = this.#network.status().failures.map(({ message }) => message)
    const { reconciler, policy } = this.#kernel ?? {}
    const others = [
      reconciler?.problems,
      policy?.problems,
      policy?.removalProblems,
      this.#dns?.problems,
    ]
    return [...others.flatMap((problems) => problems ?? []), ...new Set(ports)]
  }

  /** Resolves once the replica has been applied, and any failures have been recorded. */
  async settle(signal: AbortSignal): Promise<void> {
    await this.programmed.waitForIndex(this.#components.store.index, { signal })
    await Promise.all([this.#network.retry(), this.policy?.settle(), this.#resolverRestart.done])
    if (!this.#isStopped) this.#report(this.#faults())
  }

  servedPorts(address: string): readonly string[] {
    return this.#network.servedPorts(address)
  }

  async balancerReport(): Promise<BalancerReport> {
    const kernelCounters = (await this.#kernel?.balancer.statistics?.()) ?? []
    const { driver, failures } = this.#network.status()
    const proxiedConnections = this.#userspace.connections
    return {
      driver,
      failures,
      servers: this.#network.servers(),
      proxiedConnections,
      kernelCounters,
    }
  }

  /** Tracks the store index up to which the data plane and balancers are fully programmed. */
  get programmed(): AppliedProgress {
    const plane = this.#kernel === undefined ? [] : [this.#kernel.reconciler.progress]
    return combineProgress([this.#network.progress, ...plane])
  }

  /** Returns the swarm's DNS names, or undefined if this node does not serve DNS. */
  async names(): Promise<KnownNames | undefined> {
    return await this.#dns?.currentNames()
  }

  /** Returns the resolver address for new containers, or undefined to use the host's servers. */
  async resolver(): Promise<string | undefined> {
    const subnet = this.#components.store.get('nodes', this.#options.nodeId)?.subnet
    if (this.#dns === undefined || subnet === undefined) return undefined
    await this.#kernel?.reconciler.ensure()
    await this.#dns.listen(gatewayOf(subnet))
    return this.#dns.address
  }

  /**
   * Stops following the store. With `remove`, it also removes this node's kernel state. Returns the
   * outcome of draining the proxied connections.
   */
  async stop(options: {
    readonly remove: boolean
    readonly drainMs: number
  }): Promise<DrainResult> {
    this.#isStopped = true
    this.#report({})
    this.#unsubscribe?.()
    for (const watch of [...this.#watches, this.#parentWatch]) watch?.stop()
    this.#components.kernel.firewall?.delete(this.#firewallNeeds)
    await this.#resolverRestart.done
    await Promise.all([this.#network.stop(), this.#dns?.close({ permanently: options.remove })])
    const drained = await this.#userspace.drain(options.drainMs)
    const { networks } = this.#components.kernel
    if (networks !== undefined) networks.plane = undefined
    await this.policy?.stop()
    this.#kernel?.paths.close()
    await this.#kernel?.reconciler.stop()
    this.#kernel?.wireguard.close()
    if (options.remove) await this.#kernel?.balancer.remove()
    await this.#balancer.close()
    await this.#kernel?.plane[Symbol.asyncDispose]()
    return drained
  }

  #scheduleReport(): void {
    if (this.#isStopped) return
    const { clock } = this.#components
    this.#reportTimer ??= clock.after(REPORT_DELAY_MS, () => this.#report(this.#faults()))
  }

  #report(faults: NetworkFaults): void {
    this.#reportTimer?.cancel()
    this.#reportTimer = undefined
    for (const [topic, failure] of Object.entries(networkFailures(faults)))
      this.#components.limitations.set(topic, failure)
  }

  #faults(): NetworkFaults {
    const { reconciler, policy } = this.#kernel ?? {}
    const { store } = this.#components
    const hasAllTunnels = (reconciler?.desired?.notes ?? []).length === 0
    return {
      servers: this.#network.status().failures,
      plane: reconciler?.faults,
      paths: hasAllTunnels
        ? []
        : missingPaths(store, this.#options.nodeId, (id) => this.pathTo(id)),
      dns: this.#dns?.problems,
      rules: policy?.problems,
      oldRules: policy?.removalProblems,
    }
  }

  #updateResolver(): void {
    const subnet = this.#components.store.get('nodes', this.#options.nodeId)?.subnet
    if (this.#dns === undefined || subnet === this.#resolverRestart.subnet) return
    this.#resolverRestart = { subnet, done: this.#startResolver() }
  }

  async #startResolver(): Promise<void> {
    const { kernel, ownTasks } = this.#components
    const resolver = await this.resolver()
    if (resolver !== undefined) await kernel.networks?.adoptDns(ownTasks.tasks(), resolver)
  }

  #createDns(kernel: KernelNetworking): DnsService {
    const { live, ownTasks, clock, random, log, keeper, onPass } = this.#components
    const { nodeId } = this.#options
    return new DnsService(
      {
        keeper,
        store: live,
        links: kernel.paths.tested,
        ownTasks,
        clock,
        random,
        log,
        onPass,
        ipv6Of: (address) => {
          const prefix = kernel.reconciler.desired?.ipv6Prefix
          return prefix === undefined ? undefined : toIpv6Address(prefix, address)
        },
      },
      { nodeId, hasVirtualAddresses: true, routed: true },
    )
  }
}
