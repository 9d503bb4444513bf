/**
 * Decides once, at daemon start-up, which networking features of the host's kernel to use: IPVS or
 * nftables load balancing on top of Skein's data plane, or neither. The reason for the choice is
 * recorded. Tasks are connected through the data plane if there is one.
 *
 * A node that listens on a loopback address is one of several on this host, as in a demo or a test.
 * These nodes share a kernel, whose ports and packet marks can belong to only one node, so they use
 * the userspace load balancer.
 */
import type { SwarmSettings } from '../../runtime/choose-executor.ts'
import { BridgeTaskNetworks } from '../../runtime/bridge-task-networks.ts'
import type { TaskNetworks } from '../../runtime/executor.ts'
import { errorText, isSwarmError, preconditionError, SwarmError } from '../../base/errors.ts'
import { gatewayOf } from '../../base/ipv4.ts'
import { PacketCarrier, type CarrierComponents } from '../../network/carrier/packet-carrier.ts'
import { resetDirectFlows } from '../../network/dns/port-redirect.ts'
import { raiseHalfClosedTimeout } from '../../network/half-close.ts'
import { HostSettings } from '../../network/host-settings.ts'
import { IpvsBalancer } from '../../network/ipvs/ipvs-balancer.ts'
import { NftMarks } from '../../network/ipvs/nft-marks.ts'
import { loadNative, type Native, type NativeLoad } from '../../host/addon.ts'
import type { ServerStatistics } from '../../network/ipvs/statistics.ts'
import { NftablesBalancer } from '../../network/nftables/balancer.ts'
import { chooseDriver, nftAdvice, probeCapabilities } from '../../network/plane/capabilities.ts'
import type { DriverChoice } from '../../network/plane/capabilities.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import { DataPlane } from '../../network/plane/plane.ts'
import { forwardIpv6 } from '../../network/plane/settings.ts'
import type { AddressFamily, LoadBalancer, Scheduler } from '../../network/interfaces.ts'
import { IPVS_TIMEOUTS_NAME, nativeSettings, procSettings } from '../../network/setting-access.ts'
import { openEchoSocket, type EchoSocket, type EchoReply } from '../../network/paths/echo-socket.ts'
import { FirewallWatch } from '../../network/host-firewall/firewall-watch.ts'
import { removeBalancerTables } from '../../network/nftables/kernel-table.ts'
import { KernelRepairs, type RepairWatch } from '../../network/repair/kernel-repairs.ts'
import type { LimitationReporter } from '../../store/tables/node-limitations.ts'
import { watchSimpleBridge } from './simple-bridge-watch.ts'
import { hostRecordFile } from '../../network/host-record.ts'
import { PlaneTaskNetworks } from './plane-task-networks.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { raiseUdpTimeouts } from '../../network/late-replies.ts'
import { UplinkReplies } from '../../network/uplinks/uplink-replies.ts'

interface KernelComponents extends ClockAndLog {
  readonly limitations?: LimitationReporter
  /** The current swarm settings. The node ID is empty outside a swarm. */
  readonly swarm: SwarmSettings
  /**
   * Called after the host's original settings are restored, so that node-local networks can reapply
   * the settings that they still need.
   */
  readonly onRestored?: () => Promise<void>
}

interface KernelOptions {
  readonly dataDirectory: string
  readonly listenAddress: string
  /** The preferred driver. If the kernel does not support it, the next best is used. */
  readonly balancer?: 'auto' | DriverChoice['driver']
}

/** A kernel driver that can also remove all of its state from the kernel. */
export interface KernelBalancer extends LoadBalancer {
  remove(): Promise<void>
  /** Only IPVS counts traffic. */
  statistics?(): Promise<readonly ServerStatistics[]>
}

interface ProbedHost {
  readonly choice: DriverChoice
  /** Whether the kernel can filter the packets that tasks send. */
  readonly guardsPorts: boolean
  /** Whether this process can create the tun device that encrypted networks need. */
  readonly encrypts: boolean
  readonly missingSchedulers: readonly Scheduler[]
  readonly settings: HostSettings
  readonly repairs: KernelRepairs | undefined
  readonly firewall: FirewallWatch | undefined
  readonly uplinks: UplinkReplies | undefined
  /** Set if this host can have a data plane, which an earlier daemon may have left behind. */
  readonly planeAccess: Native | undefined
  /** Connects tasks when there is no data plane. */
  readonly simple: BridgeTaskNetworks
  /** Starts watching the simple bridge, unless that has been done. */
  readonly watchSimple: () => Promise<RepairWatch | undefined>
  readonly kernel?: { readonly native: Native; readonly networks: PlaneTaskNetworks }
}

/** This node's access to the kernel's networking features. */
export class HostKernel {
  readonly #components: KernelComponents
  readonly #host: ProbedHost
  /** Replaces the probe's choice if the kernel balancer could not be opened after all. */
  #fallback: DriverChoice | undefined

  private constructor(components: KernelComponents, dependencies: ProbedHost) {
    this.#components = components
    this.#host = dependencies
    this.#reportChoice()
  }

  /** The chosen driver, and why no better one was available. */
  get choice(): DriverChoice {
    return this.#fallback ?? this.#host.choice
  }

  /** Records why the node cannot use its kernel balancer. Undefined means that it can. */
  fallBack(error: SwarmError | undefined): void {
    this.#fallback = error && {
      driver: 'userspace',
      reason: `cannot start the ${this.#host.choice.driver} balancer: ${errorText(error)}`,
      advice: nftAdvice(error),
    }
    this.#reportChoice()
  }

  /** Undefined if this process cannot read the firewall's rules. */
  get firewall(): FirewallWatch | undefined {
    return this.#host.firewall
  }

  /** Human-readable warnings about the host's settings. */
  get problems(): readonly string[] {
    return this.#host.settings.problems
  }

  /** Watches for changes by other programs; undefined without root or the addon. */
  get repairs(): KernelRepairs | undefined {
    return this.#host.repairs
  }

  /** Whether this host supports encrypted networks. */
  get encrypts(): boolean {
    return this.#host.encrypts && this.#fallback === undefined
  }

  /** Whether this host has a data plane in which tasks cannot forge their addresses. */
  get filtersTasks(): boolean {
    return this.choice.driver !== 'userspace' && this.#host.guardsPorts
  }

  /** Connects tasks through the data plane; undefined if there is none. */
  get networks(): PlaneTaskNetworks | undefined {
    return this.#host.kernel?.networks
  }

  /** Connects tasks through the data plane, or through a simple bridge as a fallback. */
  get taskNetworks(): TaskNetworks {
    return this.networks ?? this.#host.simple
  }

  /** The bridge that tasks use instead of a data plane, if it exists. */
  get simpleBridge(): BridgeTaskNetworks['bridge'] {
    return this.#host.simple.bridge
  }

  /** Resumes repairs for the tasks that an earlier daemon connected to the simple bridge. */
  async adoptSimpleBridge(nodeId: string, subnet: string): Promise<void> {
    const { simple, watchSimple } = this.#host
    const gatewayCidr = `${gatewayOf(subnet)}/${subnet.split('/')[1]}`
    if (!(await simple.adopt({ name: kernelNames(nodeId).bridge, gatewayCidr }))) return
    const watch = await watchSimple()
    watch?.request()
  }

  /**
   * Enables IP forwarding until {@link leave}, and returns whether any setting had to change.
   * @throws NetlinkError, STORAGE_FULL
   */
  async enableForwarding(family: AddressFamily): Promise<boolean> {
    const { settings, uplinks } = this.#host
    await uplinks?.watch()
    if (family === 'ipv4') return await settings.forward('ipv4')
    return (await forwardIpv6(settings)).includes(true)
  }

  /** Raises the timeout of half-closed connections until {@link leave}. */
  async raiseHalfClosedTimeout(): Promise<void> {
    await raiseHalfClosedTimeout(this.#host.settings)
  }

  /** Raises the timeouts of UDP flows until {@link leave}. Ports still work if this fails. */
  async raiseUdpTimeouts(): Promise<void> {
    try {
      await raiseUdpTimeouts(this.#host.settings)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#components.log.warn({ err: error }, 'cannot raise the timeouts of udp flows')
    }
  }

  /** Probes the kernel's capabilities. A missing capability is not an error. */
  static async probe(components: KernelComponents, options: KernelOptions): Promise<HostKernel> {
    const { log, swarm } = components
    const load = loadNative()
    const access = load.type === 'absent' ? procSettings() : nativeSettings(load.native)
    const settings = new HostSettings(access, hostRecordFile(options.dataDirectory, log))
    const { repairs, firewall, uplinks } = createWatches(components, load, settings)
    let simpleWatch: Promise<RepairWatch> | undefined
    const watchSimple = async (): Promise<RepairWatch | undefined> =>
      await (simpleWatch ??= repairs && watchSimpleBridge({ repairs, simple, settings }))
    const enableForwarding = async (): Promise<void> => {
      await settings.forward('ipv4')
      await watchSimple()
      firewall?.onNeedsChanged()
    }
    const simple: BridgeTaskNetworks = new BridgeTaskNetworks(components, {
      nodeId: () => swarm.nodeId(),
      addressPools: () => swarm.addressPools(),
      enableForwarding,
    })
    const dependencies = {
      ...(await selectDriver(load, options)),
      settings,
      simple,
      watchSimple,
      repairs,
      firewall,
      uplinks,
    }
    const { choice } = dependencies
    if (choice.driver === 'userspace' || load.type === 'absent') {
      return new HostKernel(components, dependencies)
    }
    const { native } = load
    const networks = await PlaneTaskNetworks.open({ native, simple, log: components.log })
    return new HostKernel(components, { ...dependencies, kernel: { native, networks } })
  }

  /**
   * Creates the carrier that sends the packets of encrypted networks to other nodes over streams.
   * Returns undefined in userspace mode.
   */
  openCarrier(openStream: CarrierComponents['openStream']): PacketCarrier | undefined {
    const { kernel } = this.#host
    const { clock, log } = this.#components
    return kernel && new PacketCarrier({ native: kernel.native, clock, log, openStream })
  }

  /** Opens the echo socket that tests overlay reachability of other nodes. @throws NetlinkError */
  openEcho(address: string, onReply: (answer: EchoReply) => void): Promise<EchoSocket> {
    const { kernel } = this.#host
    if (kernel !== undefined) return openEchoSocket(kernel.native, { address }, onReply)
    throw preconditionError('overlay: this node uses the userspace load balancer')
  }

  /** Opens a node's data plane; undefined in userspace mode. @throws NetlinkError */
  async openPlane(nodeId: string, carrier?: PacketCarrier): Promise<DataPlane | undefined> {
    const { kernel, settings, guardsPorts, uplinks } = this.#host
    if (kernel === undefined) return undefined
    await uplinks?.watch()
    const { native } = kernel
    const onRedirectLoaded = (gateway: string): Promise<void> =>
      resetDirectFlows({ native, log: this.#components.log }, [gateway])
    return await DataPlane.open(native, {
      nodeId,
      settings,
      guardsPorts,
      carrier,
      onRedirectLoaded,
    })
  }

  /** Opens a node's kernel balancer; undefined in userspace mode. @throws SwarmError */
  async openBalancer(nodeId: string): Promise<KernelBalancer | undefined> {
    const { kernel, choice, repairs } = this.#host
    if (kernel === undefined) return undefined
    const { native } = kernel
    const { clock, log } = this.#components
    const { balancerTable: table } = kernelNames(nodeId)
    if (choice.driver === 'ipvs') return await this.#openIpvs(native, nodeId)
    return await NftablesBalancer.open(
      { native, clock, log, repairs },
      { table, reason: choice.reason },
    )
  }

  /**
   * Durably records which node will own this host's devices and tables, before any are created.
   * @throws STORAGE_FULL, INTERNAL
   */
  claim(nodeId: string): Promise<void> {
    return this.#host.settings.claim(nodeId)
  }

  /** Returns the ID of the node that may have devices and tables on this host, if any. */
  claimedNodeId(): Promise<string | undefined> {
    return this.#host.settings.claimedNodeId()
  }

  /**
   * Removes all of this node's kernel state, including any left by an earlier daemon, and restores
   * the host's settings. The node's tasks must already be gone.
   * @throws RUNTIME_FAILED listing what could not be removed
   */
  async leave(): Promise<void> {
    const { planeAccess: native, settings, simple, uplinks } = this.#host
    const nodeId = this.#components.swarm.nodeId() || (await settings.claimedNodeId())
    const errors: string[] = []
    const attempt = async (step: () => Promise<unknown>): Promise<void> => {
      try {
        await step()
      } catch (error) {
        if (!isSwarmError(error)) throw error
        errors.push(errorText(error))
      }
    }
    // Otherwise its watch would undo what follows.
    if (simple.bridge !== undefined) await attempt(() => simple.dispose())
    if (native !== undefined && nodeId !== undefined) {
      await attempt(() => this.#removeBalancers(native, nodeId))
      await using plane = await DataPlane.open(native, { nodeId, settings })
      errors.push(...(await plane.remove()))
    }
    await attempt(async () => await this.firewall?.cleanUp({ hasNftables: native !== undefined }))
    await attempt(async () => await uplinks?.ensure())
    await attempt(() => settings.restore())
    await attempt(async () => await this.#components.onRestored?.())
    await uplinks?.recheck()
    if (errors.length === 0) return
    throw new SwarmError(
      'RUNTIME_FAILED',
      `this host: some changes could not be undone: ${errors.join('; ')}`,
    )
  }

  /** Like {@link leave}, but logs failures instead of throwing. */
  async leaveOrWarn(): Promise<void> {
    try {
      await this.leave()
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#components.log.warn({ err: error }, 'some changes to this host could not be undone')
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.repairs?.[Symbol.dispose]()
    await this.networks?.[Symbol.asyncDispose]()
  }

  /** Whoever runs the daemon without root has chosen the userspace balancer. */
  #reportChoice(): void {
    const { reason, advice } = this.choice
    const limitation = {
      affects: ['overlay-networks', 'published-ports'] as const,
      message: `this node uses the userspace balancer and has no overlay networks: ${reason}`,
      advice: `${advice}, then restart the daemon; or accept this with --balancer userspace`,
    }
    const isFallback = advice !== undefined && isRoot()
    this.#components.limitations?.set('balancer', isFallback ? limitation : undefined)
  }

  /** Removes the state of either balancer. That of nftables needs no working `nft`. */
  async #removeBalancers(native: Native, nodeId: string): Promise<void> {
    if (
      (await this.#host.settings.hasChanged(IPVS_TIMEOUTS_NAME)) ||
      this.choice.driver === 'ipvs'
    ) {
      const balancer = await this.#openIpvs(native, nodeId)
      await balancer.remove()
      await balancer.close()
    }
    await removeBalancerTables(native, kernelNames(nodeId).balancerTable)
  }

  async #openIpvs(native: Native, nodeId: string): Promise<IpvsBalancer> {
    const { clock, log } = this.#components
    const { choice, settings, missingSchedulers, repairs } = this.#host
    const marks = await NftMarks.open(native, { table: kernelNames(nodeId).balancerTable })
    if (marks.halfCloseProblem !== undefined) {
      log.warn({ error: marks.halfCloseProblem }, 'half-closed connections will expire after 60 s')
    }
    try {
      const dependencies = { native, clock, log, marks, repairs }
      const { reason } = choice
      return await IpvsBalancer.open(dependencies, { reason, settings, missingSchedulers })
    } catch (error) {
      marks.close()
      throw error
    }
  }
}

/** The watches subscribe to the kernel only once something is watched. */
function createWatches(
  components: KernelComponents,
  load: NativeLoad,
  settings: HostSettings,
): Pick<ProbedHost, 'repairs' | 'firewall' | 'uplinks'> {
  if (load.type === 'absent' || !isRoot())
    return { repairs: undefined, firewall: undefined, uplinks: undefined }
  const shared = { ...components, native: load.native }
  const repairs = new KernelRepairs(shared)
  const uplinks = new UplinkReplies({ native: load.native, settings, repairs })
  return { repairs, firewall: new FirewallWatch({ ...shared, repairs }), uplinks }
}

function isRoot(): boolean {
  return process.geteuid?.() === 0
}

/**
 * Chooses the best driver that the host and options allow, and reports which optional features are
 * available.
 */
async function selectDriver(
  load: NativeLoad,
  options: KernelOptions,
): Promise<
  Pick<ProbedHost, 'choice' | 'guardsPorts' | 'encrypts' | 'missingSchedulers' | 'planeAccess'>
> {
  if (isLoopback(options.listenAddress)) {
    const reason = 'the node listens on a loopback address, so other nodes may share this kernel'
    const choice = { driver: 'userspace', reason } as const
    return {
      choice,
      guardsPorts: false,
      encrypts: false,
      missingSchedulers: [],
      planeAccess: undefined,
    }
  }
  const probed = await probeCapabilities(load, { skipsDevices: true })
  const { balancer = 'auto' } = options
  const choice = chooseDriver(probed, balancer === 'auto' ? 'ipvs' : balancer)
  const guardsPorts = probed.portGuard.isAvailable
  const { missingSchedulers } = probed
  const encrypts = choice.driver !== 'userspace' && probed.encryption.isAvailable
  const planeAccess =
    load.type === 'loaded' && probed.nftables.isAvailable ? load.native : undefined
  const features = { guardsPorts, encrypts, missingSchedulers, planeAccess }
  if (guardsPorts || choice.driver === 'userspace') return { choice, ...features }
  const reason = `${choice.reason}; packets sent by tasks are not checked: ${probed.portGuard.text}`
  return { choice: { ...choice, reason }, ...features }
}

function isLoopback(listenAddress: string): boolean {
  const host = listenAddress.slice(0, listenAddress.lastIndexOf(':')).replaceAll(/[[\]]/g, '')
  return host === 'localhost' || host === '::1' || host.startsWith('127.')
}
