/**
 * The network of one membership: data plane, balancers and resolver, each of which follows the
 * store. Kernel features are optional: published ports always work in userspace.
 *
 * Nothing in the kernel changes until the agent has read its tasks, and the kernel's state stays
 * when this stops: an upgrade of the daemon loses no packet. It is removed when the node leaves.
 */
import type { Agent } from '../../../agent/agent.ts'
import type { Clock } from '../../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/log.ts'
import type { Random } from '../../../base/random.ts'
import type { CarrierComponents, PacketCarrier } from '../../../network/carrier/packet-carrier.ts'
import { DnsService } from '../../../network/dns/dns-service.ts'
import type { KnownNames } from '../../../network/dns/responder.ts'
import { programmedByAll } from '../../../network/drain/progress.ts'
import type { Programmed } from '../../../network/drain/progress.ts'
import type { Drained } from '../../../network/servers/drained.ts'
import { LayeredBalancer } from '../../../network/layered-balancer.ts'
import { NetworkReconciler } from '../../../network/network.ts'
import { ipv6Of } from '../../../store/ipv6.ts'
import { gatewayOf } from '../../../base/ipv4.ts'
import type { Plane } from '../../../network/plane/plane.ts'
import { PlaneReconciler } from '../../../network/plane/plane-reconciler.ts'
import type { AppliedPlane } from '../../../network/plane/plane-reconciler.ts'
import type { LoadBalancer, RemoteConnection, RemoteDialer } from '../../../network/ports.ts'
import { overlayPath, withWireguard } from '../../../network/underlay.ts'
import type { OverlayPath } from '../../../network/underlay.ts'
import { UserspaceBalancer } from '../../../network/userspace/balancer.ts'
import { OverlayPaths } from '../../../network/paths/overlay-paths.ts'
import type { PathLinks } from '../../../network/paths/overlay-paths.ts'
import { WireguardPaths } from '../../../network/wireguard/wireguard-paths.ts'
import type { WireguardComponents } from '../../../network/wireguard/wireguard-paths.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'
import type { Keeper } from '../../../host/keeper/keeper.ts'
import type { KernelBalancer, HostKernel } from './host-kernel.ts'
import type { TaskPlane } from './plane-task-networks.ts'

/** What the network of a membership is built from. */
export interface MembershipNetworkComponents {
  readonly store: StoreView
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly kernel: HostKernel
  /** This node's tasks as it knows them itself. */
  readonly ownTasks: Pick<Agent, 'tasks' | 'onChange'>
  readonly dialer: RemoteDialer
  readonly links: PathLinks
  /** Opens a stream to {@link MembershipNetwork.accept} of another node. @throws UNAVAILABLE */
  readonly openPackets: CarrierComponents['openStream']
  readonly swapKeys: WireguardComponents['swapKeys']
  /** Absent: containers resolve no names while this daemon is away. */
  readonly keeper?: Keeper | undefined
}

/** Whose network, and where it listens. */
interface MembershipNetworkOptions {
  readonly nodeId: string
  readonly listenAddress: string
  /** Whether published ports answer in IPv6, too. */
  readonly hasIpv6: boolean
}

interface KernelParts {
  readonly plane: Plane
  readonly carrier: PacketCarrier | undefined
  readonly balancer: KernelBalancer
  readonly reconciler: PlaneReconciler
  readonly ways: OverlayPaths
  readonly wireguard: WireguardPaths
}

/** The running network of a membership. */
export class MembershipNetwork {
  readonly #components: MembershipNetworkComponents
  readonly #options: MembershipNetworkOptions
  readonly #balancer: LoadBalancer
  readonly #userspace: UserspaceBalancer
  readonly #kernel: KernelParts | undefined
  readonly #network: NetworkReconciler
  readonly #dns: DnsService | undefined
  /** What the resolver was moved to last; settles when it is there. Never rejects. */
  #resolving: { readonly subnet: string | undefined; readonly done: Promise<unknown> } = {
    subnet: undefined,
    done: Promise.resolve(),
  }
  #unfollow: (() => void) | undefined

  private constructor(
    components: MembershipNetworkComponents,
    options: MembershipNetworkOptions,
    kernel: KernelParts | undefined,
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
    this.#network = new NetworkReconciler(
      { ...shared, balancer: this.#balancer, links: kernel?.ways ?? components.links },
      { ...options, routed },
    )
    this.#dns = kernel === undefined ? undefined : this.#makeDns(kernel)
  }

  /** Opens what the kernel allows, the rest in userspace; see {@link startServing}. */
  static async start(
    components: MembershipNetworkComponents,
    options: MembershipNetworkOptions,
  ): Promise<MembershipNetwork> {
    return new MembershipNetwork(components, options, await openKernel(components, options))
  }

  /**
   * Programs the kernel, balances, and answers names. Call it once this node's tasks are known:
   * any other container is cut off.
   */
  startServing(): void {
    this.#kernel?.reconciler.start()
    this.#network.start()
    this.#unfollow = this.#components.store.onCommit(() => this.#maybeResolve())
    this.#maybeResolve()
  }

  /** @throws RUNTIME_FAILED when a port that the task publishes in host mode is taken */
  async checkHostPorts({ ports }: Pick<Task, 'ports'>): Promise<void> {
    const { listenAddress: address } = this.#options
    for (const { publishMode, protocol, publishedPort: port } of ports) {
      if (publishMode !== 'host' || port === 0) continue
      const fault = await this.#userspace.tryPort({ protocol, address, port })
      if (fault === undefined) continue
      throw new SwarmError('RUNTIME_FAILED', `${fault}; free it, or publish another port`)
    }
  }

  /** Takes packets that another node sends by the mesh. @throws UNAVAILABLE */
  async accept(nodeId: string, stream: Pick<RemoteConnection, 'source'>): Promise<void> {
    const { carrier, ways } = this.#kernel ?? {}
    ways?.carryFrom(nodeId)
    if (carrier !== undefined) return carrier.accept(nodeId, stream)
    throw new SwarmError('UNAVAILABLE', 'packets: this node takes none by the mesh')
  }

  /** Takes another node's key of WireGuard and gives ours; empty: there is none. */
  swapKeys(nodeId: string, key: unknown): string {
    return this.#kernel?.wireguard.answer(nodeId, key) ?? ''
  }

  /** How this node's containers reach those of another, and why so; undefined: no such node. */
  wayTo(nodeId: string): OverlayPath | undefined {
    const { store } = this.#components
    const [self, node] = [this.#options.nodeId, nodeId].map((id) => store.get('nodes', id))
    if (self === undefined || node === undefined) return undefined
    const { ways, wireguard } = this.#kernel ?? {}
    if (ways === undefined) return { way: 'none', why: 'this node balances in userspace' }
    const way = overlayPath(node, self, (id) => ways.passingTo(id))
    return wireguard?.isOpen(nodeId) === true ? withWireguard(way) : way
  }

  /** What does not work on this node, for people. */
  faults(): readonly string[] {
    const ports = this.#network.status().faults.map(({ message }) => message)
    return [...(this.#kernel?.reconciler.faults ?? []), ...new Set(ports)]
  }

  /** Up to which entry of the store plane and balancers have everything. */
  get programmed(): Programmed {
    const plane = this.#kernel === undefined ? [] : [this.#kernel.reconciler.progress]
    return programmedByAll([this.#network.progress, ...plane])
  }

  /** The swarm's names; undefined: this node answers none. */
  async names(): Promise<KnownNames | undefined> {
    return await this.#dns?.currentNames()
  }

  /** The resolver for containers that start from now on; undefined: the host's servers. */
  async resolver(): Promise<string | undefined> {
    const subnet = this.#components.store.get('nodes', this.#options.nodeId)?.subnet
    if (this.#dns === undefined || subnet === undefined) return undefined
    await this.#kernel?.reconciler.ensure()
    await this.#dns.listen(gatewayOf(subnet))
    return this.#dns.address
  }

  /**
   * Stops following; with `remove` the kernel forgets this node, too. Gives what became of the
   * connections through this process.
   */
  async stop(options: { readonly remove: boolean; readonly drainMs: number }): Promise<Drained> {
    this.#unfollow?.()
    await this.#resolving.done
    await Promise.all([this.#network.stop(), this.#dns?.close({ forGood: options.remove })])
    const drained = await this.#userspace.drain(options.drainMs)
    const { networks } = this.#components.kernel
    if (networks !== undefined) networks.plane = undefined
    this.#kernel?.ways.close()
    await this.#kernel?.reconciler.stop()
    this.#kernel?.wireguard.close()
    if (options.remove) await this.#kernel?.balancer.remove()
    await this.#balancer.close()
    await this.#kernel?.plane[Symbol.asyncDispose]()
    return drained
  }

  #maybeResolve(): void {
    const subnet = this.#components.store.get('nodes', this.#options.nodeId)?.subnet
    if (this.#dns === undefined || subnet === this.#resolving.subnet) return
    this.#resolving = { subnet, done: this.resolver() }
  }

  #makeDns(kernel: KernelParts): DnsService {
    const { store, ownTasks, clock, random, log, keeper } = this.#components
    const { nodeId } = this.#options
    return new DnsService(
      {
        keeper,
        store,
        ownTasks,
        clock,
        random,
        log,
        ipv6Of: (address) => {
          const prefix = kernel.reconciler.desired?.ipv6Prefix
          return prefix === undefined ? undefined : ipv6Of(prefix, address)
        },
      },
      { nodeId, hasVirtualAddresses: true, routed: true },
    )
  }
}

/** The kernel's parts; undefined where there are none, or when they cannot be opened. */
async function openKernel(
  components: MembershipNetworkComponents,
  { nodeId }: MembershipNetworkOptions,
): Promise<KernelParts | undefined> {
  const { kernel, store, clock, log, ownTasks, links, swapKeys } = components
  let plane: Plane | undefined
  try {
    const carrier = kernel.openCarrier(components.openPackets)
    plane = await kernel.openPlane(nodeId, carrier)
    const balancer = await kernel.openBalancer(nodeId)
    if (plane === undefined || balancer === undefined) return undefined
    const openEcho = kernel.openEcho.bind(kernel)
    const ways = new OverlayPaths({ clock, log, links, openEcho })
    const changed = (): void => reconciler.note()
    const wireguard = new WireguardPaths({ clock, log, links, openEcho, swapKeys, changed })
    const reconciler = new PlaneReconciler(
      { store, plane: followedBy({ ways, wireguard }, plane), clock, log, ownTasks, relays: ways },
      { nodeId },
    )
    if (kernel.networks !== undefined) kernel.networks.plane = taskPlane(plane, reconciler)
    return { plane, carrier, balancer, reconciler, ways, wireguard }
  } catch (error) {
    if (!isSwarmError(error)) throw error
    log.error({ error: errorText(error) }, 'cannot balance in the kernel; using userspace')
    await plane?.[Symbol.asyncDispose]()
    return undefined
  }
}

/** The plane, each state of which the ways are told when the kernel has it. */
function followedBy(
  { ways, wireguard }: Pick<KernelParts, 'ways' | 'wireguard'>,
  plane: Plane,
): AppliedPlane {
  return {
    apply: async (wanted, touched) => {
      const report = await plane.apply({ ...wanted, wireguard: wireguard.peers }, touched)
      if (plane.mtu !== undefined) ways.follow(wanted, plane.mtu)
      await wireguard.follow(wanted, plane.tunnels)
      return report
    },
    forget: () => plane.forget(),
  }
}

/** The plane as tasks that are connected need it. */
function taskPlane(plane: Plane, reconciler: PlaneReconciler): TaskPlane {
  return {
    ensure: () => reconciler.ensure(),
    guards: (taskId) => plane.guards(taskId),
    get mtu() {
      return plane.mtu
    },
    get encrypts() {
      return plane.encrypts
    },
    get ipv6Prefix() {
      return reconciler.desired?.ipv6Prefix
    },
  }
}
