/**
 * What the kernel of this host does for the network, decided once when the daemon starts: balancing
 * by IPVS or nftables on top of Skein's own data plane, or nothing, and the reason. Tasks are
 * connected through the data plane where there is one.
 *
 * A node that listens on a loopback address is one of several on this host (a trial, a test). They
 * share one kernel, whose ports and marks can only belong to one node, so such a node balances in
 * userspace.
 */
import type { SwarmSettings } from '../../../runtime/choose-executor.ts'
import { BridgeTaskNetworks } from '../../../runtime/bridge-task-networks.ts'
import type { TaskNetworks } from '../../../runtime/executor.ts'
import type { Clock } from '../../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/log.ts'
import { PacketCarrier } from '../../../network/carrier/packet-carrier.ts'
import type { CarrierComponents } from '../../../network/carrier/packet-carrier.ts'
import { HostSettings } from '../../../network/host-settings.ts'
import { IpvsBalancer } from '../../../network/ipvs/ipvs-balancer.ts'
import { NftMarks } from '../../../network/ipvs/nft-marks.ts'
import type { Native, NativeLoad } from '../../../host/addon.ts'
import { loadNative } from '../../../host/addon.ts'
import { NftablesBalancer } from '../../../network/nftables/balancer.ts'
import { chooseDriver, probeCapabilities } from '../../../network/plane/capabilities.ts'
import type { DriverChoice } from '../../../network/plane/capabilities.ts'
import { kernelNames } from '../../../host/kernel-names.ts'
import { Plane } from '../../../network/plane/plane.ts'
import type { LoadBalancer, Scheduler } from '../../../network/ports.ts'
import {
  IPVS_TIMEOUTS_NAME,
  nativeSettings,
  plainSettings,
} from '../../../network/setting-access.ts'
import { openEcho } from '../../../network/paths/echo-socket.ts'
import type { Echo, EchoAnswer } from '../../../network/paths/echo-socket.ts'
import { hostRecordFile } from './host-record.ts'
import { PlaneTaskNetworks } from './plane-task-networks.ts'

/** What choosing needs. */
interface KernelComponents {
  readonly clock: Clock
  readonly log: Logger
  /** What the swarm says when it is asked; the node id is empty outside a swarm. */
  readonly swarm: SwarmSettings
  /** Called after the host's settings are restored: node-local networks may still need them. */
  readonly onRestored?: () => Promise<void>
}

/** Where the daemon is, and what was asked for. */
interface KernelOptions {
  readonly dataDirectory: string
  readonly listenAddress: string
  /** No better one than this is taken. */
  readonly balancer?: 'auto' | DriverChoice['driver']
}

/** A kernel driver that can also take everything of its own out of the kernel. */
export interface KernelBalancer extends LoadBalancer {
  remove(): Promise<void>
}

interface Parts {
  readonly choice: DriverChoice
  /** Whether the kernel can check what tasks send. */
  readonly guardsPorts: boolean
  /** Whether there can be a device whose packets this process encrypts. */
  readonly encrypts: boolean
  readonly missingSchedulers: readonly Scheduler[]
  readonly settings: HostSettings
  /** Connects tasks where there is no plane. */
  readonly simple: BridgeTaskNetworks
  readonly kernel?: { readonly native: Native; readonly networks: PlaneTaskNetworks }
}

/** The kernel as this node uses it. */
export class HostKernel {
  readonly #components: KernelComponents
  readonly #parts: Parts

  private constructor(components: KernelComponents, parts: Parts) {
    this.#components = components
    this.#parts = parts
  }

  /** Which driver, and why no better one. */
  get choice(): DriverChoice {
    return this.#parts.choice
  }

  /** What is wrong with the host's settings, for people. */
  get faults(): readonly string[] {
    return this.#parts.settings.faults
  }

  /** Whether this host can be on encrypted networks. */
  get encrypts(): boolean {
    return this.#parts.encrypts
  }

  /** How tasks are connected through the plane; undefined: there is none. */
  get networks(): PlaneTaskNetworks | undefined {
    return this.#parts.kernel?.networks
  }

  /** How tasks are connected. */
  get taskNetworks(): TaskNetworks {
    return this.networks ?? this.#parts.simple
  }

  /** Makes this host forward packets until {@link leave}. @throws NetlinkError, STORAGE_FULL */
  async enableForwarding(): Promise<void> {
    await this.#parts.settings.forward('ipv4')
  }

  /** Tries what the kernel can do. Never rejects for what it cannot. */
  static async probe(components: KernelComponents, options: KernelOptions): Promise<HostKernel> {
    const { log, swarm } = components
    const load = loadNative()
    const access = load.type === 'absent' ? plainSettings() : nativeSettings(load.native)
    const settings = new HostSettings(access, hostRecordFile(options.dataDirectory))
    const enableForwarding = async (): Promise<void> => {
      await settings.forward('ipv4')
    }
    const simple = new BridgeTaskNetworks(
      { log },
      {
        nodeId: () => swarm.nodeId(),
        addressPools: () => swarm.addressPools(),
        enableForwarding,
      },
    )
    const parts = { ...(await chooseFor(load, options)), settings, simple }
    const { choice } = parts
    if (choice.driver === 'userspace' || load.type === 'absent') {
      return new HostKernel(components, parts)
    }
    const { native } = load
    const networks = await PlaneTaskNetworks.open({ native, simple })
    return new HostKernel(components, { ...parts, kernel: { native, networks } })
  }

  /**
   * What carries packets of encrypted networks to other nodes, by such streams; undefined without a
   * kernel.
   */
  openCarrier(openStream: CarrierComponents['openStream']): PacketCarrier | undefined {
    const { kernel } = this.#parts
    const { clock, log } = this.#components
    return kernel && new PacketCarrier({ native: kernel.native, clock, log, openStream })
  }

  /** Opens what asks other nodes' kernels whether the overlay gets there. @throws NetlinkError */
  openEcho(address: string, onAnswer: (answer: EchoAnswer) => void): Promise<Echo> {
    const { kernel } = this.#parts
    if (kernel !== undefined) return openEcho(kernel.native, { address }, onAnswer)
    throw new SwarmError('FAILED_PRECONDITION', 'overlay: this node balances in userspace')
  }

  /** Opens the plane of a node; undefined without a kernel. @throws NetlinkError */
  async openPlane(nodeId: string, carrier?: PacketCarrier): Promise<Plane | undefined> {
    const { kernel, settings, guardsPorts } = this.#parts
    if (kernel === undefined) return undefined
    return await Plane.open(kernel.native, { nodeId, settings, guardsPorts, carrier })
  }

  /** Opens the balancer of a node; undefined without a kernel. @throws SwarmError */
  async openBalancer(nodeId: string): Promise<KernelBalancer | undefined> {
    const { kernel, choice } = this.#parts
    if (kernel === undefined) return undefined
    const { native } = kernel
    const { clock, log } = this.#components
    const { balancerTable: table } = kernelNames(nodeId)
    if (choice.driver === 'ipvs') return await this.#openIpvs(native, nodeId)
    return await NftablesBalancer.open({ native, clock, log }, { table, reason: choice.reason })
  }

  /**
   * Records durably, before anything is created, whose devices and tables this host will have.
   * @throws STORAGE_FULL, INTERNAL
   */
  claim(nodeId: string): Promise<void> {
    return this.#parts.settings.claim(nodeId)
  }

  /** The node whose devices and tables this host may have; undefined: none. */
  claimant(): Promise<string | undefined> {
    return this.#parts.settings.claimant()
  }

  /**
   * Takes everything of this node out of the kernel, also what an earlier daemon left, and puts the
   * host's settings back. Its tasks must be gone. @throws RUNTIME_FAILED with what stayed
   */
  async leave(): Promise<void> {
    const { kernel, settings } = this.#parts
    const nodeId = this.#components.swarm.nodeId() || (await settings.claimant())
    const faults: string[] = []
    const attempt = async (step: () => Promise<unknown>): Promise<void> => {
      try {
        await step()
      } catch (error) {
        if (!isSwarmError(error)) throw error
        faults.push(errorText(error))
      }
    }
    if (kernel !== undefined && nodeId !== undefined) {
      await attempt(() => this.#removeBalancers(kernel.native, nodeId))
      await using plane = await Plane.open(kernel.native, { nodeId, settings })
      faults.push(...(await plane.remove()))
    }
    await attempt(() => settings.restore())
    await attempt(async () => await this.#components.onRestored?.())
    if (faults.length === 0) return
    throw new SwarmError(
      'RUNTIME_FAILED',
      `this host: some changes could not be undone: ${faults.join('; ')}`,
    )
  }

  /** {@link leave} for a node that continues anyway: what could not be undone is logged. */
  async leaveOrSay(): Promise<void> {
    try {
      await this.leave()
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#components.log.warn(
        { err: errorText(error) },
        'some changes to this host could not be undone',
      )
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.networks?.[Symbol.asyncDispose]()
  }

  /** The one that is used, and IPVS where an earlier daemon used it. */
  async #removeBalancers(native: Native, nodeId: string): Promise<void> {
    const { choice, settings } = this.#parts
    const hadIpvs = choice.driver !== 'ipvs' && (await settings.hasChanged(IPVS_TIMEOUTS_NAME))
    const balancers = [
      ...(hadIpvs ? [await this.#openIpvs(native, nodeId)] : []),
      await this.openBalancer(nodeId),
    ]
    for (const balancer of balancers) {
      await balancer?.remove()
      await balancer?.close()
    }
  }

  async #openIpvs(native: Native, nodeId: string): Promise<IpvsBalancer> {
    const { clock, log } = this.#components
    const { choice, settings, missingSchedulers } = this.#parts
    const marks = await NftMarks.open(native, { table: kernelNames(nodeId).balancerTable })
    try {
      const parts = { native, clock, log, marks }
      const { reason } = choice
      return await IpvsBalancer.open(parts, { reason, settings, missingSchedulers })
    } catch (error) {
      marks.close()
      throw error
    }
  }
}

/** The driver that this host and these options allow, and what it lacks besides. */
async function chooseFor(
  load: NativeLoad,
  options: KernelOptions,
): Promise<Pick<Parts, 'choice' | 'guardsPorts' | 'encrypts' | 'missingSchedulers'>> {
  if (isLoopback(options.listenAddress)) {
    const reason = 'the node listens on a loopback address, so other nodes may share this kernel'
    const choice = { driver: 'userspace', reason } as const
    return { choice, guardsPorts: false, encrypts: false, missingSchedulers: [] }
  }
  const found = await probeCapabilities(load)
  const { balancer = 'auto' } = options
  const choice = chooseDriver(found, balancer === 'auto' ? 'ipvs' : balancer)
  const guardsPorts = found.portGuard.isAvailable
  const { missingSchedulers } = found
  const encrypts = choice.driver !== 'userspace' && found.encryption.isAvailable
  if (guardsPorts || choice.driver === 'userspace') {
    return { choice, guardsPorts, encrypts, missingSchedulers }
  }
  const reason = `${choice.reason}; packets sent by tasks are not checked: ${found.portGuard.text}`
  return { choice: { ...choice, reason }, guardsPorts, encrypts, missingSchedulers }
}

function isLoopback(listenAddress: string): boolean {
  const host = listenAddress.slice(0, listenAddress.lastIndexOf(':')).replaceAll(/[[\]]/g, '')
  return host === 'localhost' || host === '::1' || host.startsWith('127.')
}
