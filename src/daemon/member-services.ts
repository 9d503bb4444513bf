/**
 * The services that run while this node is a swarm member: running tasks, serving their logs,
 * serving published ports and sharing images. They start when the node is in the swarm, and stop
 * before it leaves or the daemon exits.
 */
import { Agent } from '../agent/agent.ts'
import { decodeRegistryAuth } from '../api/images/registry-auth.ts'
import type { OpenPortReader } from '../agent/health/listening.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import type { TaskDeadlines } from '../runtime/task-deadlines.ts'
import type { Loop } from '../store/loops/loop.ts'
import type { VolumeStore } from '../volumes/volume-store.ts'
import { SwarmError } from '../base/errors.ts'
import type { EventSink } from '../base/event-log.ts'
import { freeBytes } from '../host/disk-space.ts'
import { isIpv6Host } from '../host/host-addresses.ts'
import type { NodeAddresses } from '../cluster/discovery/advertise.ts'
import type { SwarmMember } from '../cluster/member.ts'
import type { AttachedServices } from '../cluster/swarm-state.ts'
import type { Images } from '../image/interfaces.ts'
import type { BalancerReport } from '../network/balancer-report.ts'
import { PACKETS_METHOD } from '../network/carrier/packet-carrier.ts'
import { DrainBarrier, type DrainComponents } from '../network/drain/drain-barrier.ts'
import { PROGRAMMED_METHOD, ProgressServer } from '../network/drain/drain-request.ts'
import { PEERS_PROGRAMMED_METHOD } from '../network/drain/hub-progress.ts'
import { DIAL_METHOD, DialServer, StreamDialer } from '../network/remote-dial.ts'
import type { OverlayPath } from '../network/underlay.ts'
import { KEYS_METHOD } from '../network/wireguard/wireguard-paths.ts'
import type { NodeLocalNetworks } from '../network/local/local-networks.ts'
import type { NodeAttachableNetworks } from '../node/network/attachable-networks.ts'
import { CONTAINERS_METHOD, type RelayListener } from '../containers/container-relay.ts'
import { observeTask } from '../containers/container-events.ts'
import type { Task } from '../store/tables/tasks.ts'
import { AdmissionHook } from '../node/admission/admission-hook.ts'
import { imageReplicationLoop } from '../node/images/image-replicator.ts'
import type { HostKernel } from '../node/network/host-kernel.ts'
import type { NamedImages, SwarmImageNames } from '../node/images/image-names.ts'
import type { Keeper } from '../host/keeper/keeper.ts'
import { LOGS_METHOD } from '../logs/log-protocol.ts'
import { SwarmLogReader } from '../logs/log-reader.ts'
import { LogServer } from '../logs/log-server.ts'
import { MembershipNetwork } from '../node/network/membership-network.ts'
import type { MembershipNetworkComponents } from '../node/network/membership-network.ts'
import type { MeshImagePeers } from '../node/images/mesh-image-peers.ts'
import { swarmSites } from '../node/images/swarm-sites.ts'
import { networkPolicyHook } from '../node/network/network-policy.ts'
import type { RuleCount } from '../network/policy/policy-reconciler.ts'
import { MeshPeerLinks } from '../node/network/peer-links.ts'
import { observedView } from '../store/observed-view.ts'
import type { StoreView } from '../store/view.ts'
import { TaskSharing } from '../node/network/task-sharing.ts'
import { LazyRefusals } from '../policy/lazy-refusals.ts'
import { createStartGate, reportVolumes } from './wiring/volumes.ts'
import type { MemberHooks, MemberTaskHook } from './member-hooks.ts'
import type { BaseComponents } from '../base/components.ts'
import { defined } from '../base/assert.ts'
import { Confirmations } from '../node/confirmations.ts'
import { isCutOff } from '../node/cut-off.ts'
import type { DiskWatch } from '../host/disk-watch.ts'
import { partnerSupport } from './wiring/standbys.ts'
import { type CleanUpComponents } from '../host/clean-ups.ts'
import type { PortHolders } from '../node/network/port-holders.ts'

/**
 * Grace period at shutdown for proxied connections from clients and other nodes. It lets short
 * connections finish during an upgrade, without letting long ones delay the shutdown.
 */
const DRAIN_MS = 1_000

/** Timeout for opening a packet stream. Packets that wait longer are retransmitted anyway. */
const PACKETS_TIMEOUT_MS = 2_000

export interface MemberServicesComponents extends BaseComponents, CleanUpComponents {
  readonly runtimes: Runtimes
  readonly disk: DiskWatch
  readonly volumes: VolumeStore
  readonly images: Images & NamedImages
  readonly imagePeers: MeshImagePeers
  readonly imageNames: SwarmImageNames
  readonly kernel: HostKernel
  readonly addressWatch: MembershipNetworkComponents['addressWatch']
  readonly events: EventSink
  readonly limitations: MembershipNetworkComponents['limitations']
  readonly openPorts?: OpenPortReader | undefined
  readonly portHolders?: PortHolders
  readonly keeper?: Keeper | undefined
  readonly deadlines: TaskDeadlines
  /** Serves the container requests that managers relay to this node. */
  readonly relayListener: RelayListener
  readonly localNetworks: NodeLocalNetworks
  readonly overlays: NodeAttachableNetworks
  readonly hooks: MemberHooks
}

/**
 * The agent, network, log services and image sharing that run while this node is a member of one
 * swarm.
 */
export class MemberServices implements AttachedServices {
  readonly agent: Agent
  /** The store with the task states that this node and its reachable peers have not committed. */
  readonly observed: StoreView
  readonly logs: SwarmLogReader
  readonly #taskHooks: readonly MemberTaskHook[]
  readonly refusals: LazyRefusals
  readonly #volumeReporter: AsyncDisposable
  readonly admission: AdmissionHook
  readonly confirmations: Confirmations
  readonly #logServer: LogServer
  readonly #imageLoop: Loop
  #imageReplicator: AsyncDisposable | undefined
  readonly #startNetwork: () => Promise<MembershipNetwork>
  #network: MembershipNetwork | undefined
  readonly #sharing: TaskSharing
  readonly #dialServer: DialServer
  readonly #components: MemberServicesComponents
  readonly #drainBarrier: DrainBarrier

  private constructor(
    components: MemberServicesComponents,
    member: SwarmMember,
    options: { readonly dataDirectory: string; readonly addresses: NodeAddresses },
  ) {
    this.#components = components
    const { clock, random, log, images, kernel, keeper } = components
    const { nodeId, store, proposer, mesh, raft } = member
    const { dataDirectory } = options
    const shared = { store, proposer, loops: member.loops, clock, random, log }
    this.refusals = new LazyRefusals(shared, { nodeId, dataDirectory })
    const links = new MeshPeerLinks(mesh)
    const own = () => this.#network?.programmed
    this.#drainBarrier = serveDraining(mesh, { store, clock, log, own, peers: links })
    const credentialsOf = (task: Task) => decodeRegistryAuth(member.credentialsOf(task) ?? '')
    const checks = { ...components, ...shared, refusals: this.refusals, credentialsOf }
    this.admission = new AdmissionHook(checks, dataDirectory)
    this.#taskHooks = components.hooks.prepare(member, () => this.agent)
    this.#volumeReporter = reportVolumes({ ...shared, volumes: components.volumes }, nodeId)
    this.agent = this.#createAgent(member, dataDirectory, options.addresses.listen.host)
    this.confirmations = new Confirmations({
      member,
      clock,
      ownTasks: () => this.agent.tasks(),
      settleNetwork: (signal) => this.settleNetwork(signal),
    })
    this.#logServer = new LogServer({ agent: this.agent })
    mesh.handleStream(LOGS_METHOD, (header, stream) => this.#logServer.serve(header, stream))
    this.#imageLoop = imageReplicationLoop(
      { ...shared, images, freeBytes: () => freeBytes(dataDirectory) },
      nodeId,
    )
    const dialer = new StreamDialer((to, request, { signal }) =>
      mesh.openStream(to, DIAL_METHOD, request, { signal }),
    )
    this.#sharing = new TaskSharing({ ...shared, mesh, raft, ownTasks: this.agent }, { nodeId })
    this.observed = observedView(store, this.agent, this.#sharing.view)
    const logSources = { store: this.observed, agent: this.agent, mesh, clock }
    this.logs = new SwarmLogReader(logSources, { nodeId })
    this.#dialServer = new DialServer({ store: this.#sharing.view, clock }, { nodeId })
    mesh.handleStream(DIAL_METHOD, (header, stream) => this.#dialServer.serve(header, stream))
    const networkComponents = {
      ...shared,
      ...this.#registerNetworkHandlers(mesh),
      live: this.#sharing.view,
      kernel,
      keeper,
      dialer,
      listenerOf: components.portHolders?.own,
      addressWatch: components.addressWatch,
      limitations: components.limitations,
      ownTasks: this.agent,
      links,
    }
    const listenAddress = publishedPortAddress(options.addresses.listen.host)
    const hasIpv6 = isIpv6Host()
    this.#startNetwork = () =>
      MembershipNetwork.start(networkComponents, { nodeId, listenAddress, hasIpv6 })
  }

  #createAgent(member: SwarmMember, dataDirectory: string, listenHost: string): Agent {
    const components = this.#components
    const { clock, random, log, runtimes, volumes, images, openPorts } = components
    const { keeper, addressWatch } = components
    const { nodeId, store, proposer } = member
    return new Agent(
      {
        store,
        proposer,
        clock,
        random,
        log,
        runtimes,
        volumes: createStartGate({ clock, store, volumes }),
        images,
        disk: components.disk,
        cleanUps: components.cleanUps,
        limitations: components.limitations,
        balancers: this.#drainBarrier,
        contracts: { leases: member.leases, deadlines: components.deadlines },
        partners: partnerSupport(clock, member, () => [
          { keeper, addressWatch, network: defined(this.#network, 'the network') },
          { nodeId, dataDirectory, listenHost },
        ]),
        openPorts,
        portHolderOf: components.portHolders?.any,
        taskHooks: [
          this.admission,
          networkPolicyHook({
            ...components,
            store,
            refusals: this.refusals,
            policy: () => this.#network?.policy,
          }),
          ...this.#taskHooks,
        ],
        observe: (readTask) => observeTask({ ...components, store }, readTask),
        isCutOff: (signal) => isCutOff(member.raft, signal),
        checkHostPorts: (task) => this.checkHostPorts(task),
        decryptTaskEnvironment: (task) => member.decryptTaskEnvironment(task),
        mountsOf: (task) => member.mountsOf(task),
        decryptTaskSecret: (task, secret) => member.decryptTaskSecret(task, secret),
        credentialsOf: (task) => decodeRegistryAuth(member.credentialsOf(task) ?? ''),
      },
      { nodeId, dataDirectory, resolver: async () => await this.#network?.resolver() },
    )
  }

  /**
   * Registers the handlers for network calls from other nodes, and returns the matching clients.
   */
  #registerNetworkHandlers(
    mesh: SwarmMember['mesh'],
  ): Pick<MembershipNetworkComponents, 'openPackets' | 'exchangeKeys'> {
    mesh.handleStream(PACKETS_METHOD, async (_header, stream) => {
      if (this.#network === undefined)
        throw new SwarmError('UNAVAILABLE', 'packets: the network has not started yet')
      await this.#network.accept(stream.nodeId, stream)
    })
    mesh.handle(KEYS_METHOD, (key, from) => this.#network?.exchangeKeys(from, key) ?? '')
    return {
      openPackets: (to, signal) =>
        mesh.openStream(to, PACKETS_METHOD, {}, { signal, timeoutMs: PACKETS_TIMEOUT_MS }),
      exchangeKeys: (to, key) => mesh.request(to, KEYS_METHOD, key),
    }
  }

  static async start(
    components: MemberServicesComponents,
    member: SwarmMember,
    options: { readonly dataDirectory: string; readonly addresses: NodeAddresses },
  ): Promise<MemberServices> {
    const services = new MemberServices(components, member, options)
    member.mesh.handleStream(CONTAINERS_METHOD, (header, stream) =>
      components.relayListener.serve(header, stream),
    )
    try {
      await components.kernel.claim(member.nodeId)
      components.imagePeers.attach(member.mesh, swarmSites(member.store, member.nodeId))
      components.imageNames.attach(member, components.images)
      services.#network = await services.#startNetwork()
      await services.agent.start()
      services.#sharing.start()
      services.#network.startServing()
      for (const hook of services.#taskHooks) await hook.resume?.()
      services.#imageReplicator = member.loops.add(services.#imageLoop)
      const { clock, log, kernel, overlays, localNetworks } = components
      const { nodeId, store, proposer, loops } = member
      const own = {
        network: services.#network,
        taskNetworks: kernel.networks,
        placed: localNetworks.placed,
      }
      overlays.start({ ...own, nodeId, store, proposer, loops, clock, log })
      components.hooks.start(member, services.agent)
      return services
    } catch (error) {
      await services.stop({ purge: false })
      throw error
    }
  }

  /** @throws RUNTIME_FAILED if another program has one of the task's host-mode ports */
  async checkHostPorts(task: Task): Promise<void> {
    await this.#network?.checkHostPorts(task)
  }

  /** Resolves once the network has applied the replica, and has recorded what failed. */
  async settleNetwork(signal: AbortSignal): Promise<void> {
    await this.#network?.settle(signal)
  }

  /** Returns human-readable descriptions of this node's network problems. */
  networkProblems(): readonly string[] {
    return this.#network?.problems() ?? []
  }

  /** Returns the published ports that work on `address`, or would if this host had it. */
  servedPorts(address: string): readonly string[] {
    return this.#network?.servedPorts(address) ?? []
  }

  async balancerReport(): Promise<BalancerReport | undefined> {
    return await this.#network?.balancerReport()
  }

  /** Returns the swarm's DNS names, or undefined if this node does not serve DNS. */
  async names(): ReturnType<MembershipNetwork['names']> {
    return await this.#network?.names()
  }

  async ruleCounts(): Promise<readonly RuleCount[] | undefined> {
    return await this.#network?.policy?.counts()
  }

  /** Returns the path from this node's containers to another node's, or undefined if unknown. */
  overlayPathTo(nodeId: string): OverlayPath | undefined {
    return this.#network?.pathTo(nodeId)
  }

  async stop(options: { readonly purge: boolean }): Promise<void> {
    const { kernel, log, overlays, localNetworks, imagePeers, imageNames } = this.#components
    const closeTaskHooks = () => Promise.all(this.#taskHooks.map(async (hook) => hook.close?.()))
    await this.#components.hooks.stop()
    if (options.purge) await this.#components.hooks.leave()
    this.#logServer.close()
    this.logs.close()
    // Stop the agent first, so that no task starts without its network.
    if (!options.purge) await Promise.all([closeTaskHooks(), this.agent.stop()])
    await overlays.stop()
    if (options.purge) await localNetworks.leaveSwarm()
    const [clients = { open: 0, cut: 0 }, nodes] = await Promise.all([
      this.#network?.stop({ remove: options.purge, drainMs: DRAIN_MS }),
      this.#dialServer.drain(DRAIN_MS),
    ])
    this.#sharing[Symbol.dispose]()
    if (clients.open + nodes.open > 0) {
      log.info({ clients, nodes }, 'drained proxied connections')
    }
    if (options.purge) {
      await this.agent.removeAll()
      await closeTaskHooks()
      await kernel.leaveOrWarn()
    }
    await this.#volumeReporter[Symbol.asyncDispose]()
    this.#drainBarrier.close()
    await this.admission.close()
    await this.refusals.close()
    await this.#imageReplicator?.[Symbol.asyncDispose]()
    imagePeers.detach()
    await imageNames.detach()
    if (options.purge) imageNames.onNotInSwarm()
  }
}

/** Answers other nodes' drain requests, and returns the barrier for this node's tasks. */
function serveDraining(mesh: SwarmMember['mesh'], components: DrainComponents): DrainBarrier {
  const barrier = new DrainBarrier(components)
  const programmed = new ProgressServer(components)
  mesh.handle(PROGRAMMED_METHOD, (body) => programmed.handle(body))
  mesh.handle(PEERS_PROGRAMMED_METHOD, (body) => barrier.hubServer.handle(body))
  return barrier
}

/**
 * Returns the address on which published ports listen. Like Docker, we use all of the host's
 * addresses. A node that listens on loopback is one of several nodes on this host, so it uses only
 * its own address.
 */
function publishedPortAddress(listenHost: string): string {
  const isLoopback = listenHost.startsWith('127.') || listenHost === '::1'
  return isLoopback ? listenHost : '0.0.0.0'
}
