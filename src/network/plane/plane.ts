/**
 * This node's data plane. Given the complete desired state, it applies the differences to the
 * kernel.
 *
 * The order is devices, settings, peers, firewall, and finally the routes that make virtual
 * addresses local. Those routes must come after the firewall, because without it every port of this
 * host would answer on every virtual address. Failures are reported as messages and never thrown,
 * because services still work through the userspace balancer.
 *
 * Calls to `apply` run one at a time. State that has been applied and is unchanged is not checked
 * again until {@link DataPlane.forget} is called. After a failure, everything is checked again.
 */
import { isDeepStrictEqual } from 'node:util'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { PacketCarrier } from '../carrier/packet-carrier.ts'
import { HostSettings } from '../host-settings.ts'
import type { Native } from '../../host/addon.ts'
import { ChangeWatch } from '../netlink/change-watch.ts'
import { decodeAddress, dumpAddresses } from '../netlink/rtnetlink/route.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import type { EventFilter } from '../repair/kernel-repairs.ts'
import { nativeSettings } from '../setting-access.ts'
import { KernelTunnels, type Tunnels } from '../wireguard/kernel-tunnels.ts'
import { wireguardPort } from '../wireguard/layout.ts'
import { addedPeers, isSameBase } from './base-changes.ts'
import {
  ensurePorts,
  findIsolationProblems,
  reattachPorts,
  restoreBridgeFilter,
} from './bridge-ports.ts'
import { findConflicts, withoutRanges, type ForeignAddress } from './conflicts.ts'
import {
  ensureAddresses,
  ensureDevices,
  ensureEncryptedDevice,
  findLink,
  listForeignAddresses,
  removeDevices,
  type DataPlaneDevices,
} from './devices.ts'
import { DataPlaneEvents } from './plane-events.ts'
import { EncryptedTasks } from './encrypted-tasks.ts'
import { Firewall } from './firewall/firewall.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import type { ChangedAddresses } from './plane-derivation.ts'
import type { IpFamily } from './plane-elements.ts'
import { OptionalTables } from './firewall/optional-tables.ts'
import { PortGuard } from './firewall/port-guard.ts'
import { PeerRouting } from './peer-routing.ts'
import { ensureTaskNeighbours, ensureVirtualRanges, removeRoutes } from './routes.ts'
import { ensureSettings } from './settings.ts'
import { ensureSubnetRules } from './firewall/subnet-rules.ts'
import { ensureTunnelEnd } from './tunnel-end.ts'
import type { DataPlaneTask, DesiredDataPlane } from './desired-plane.ts'
import { StepRunner } from './step-runner.ts'

interface DataPlaneOptions {
  readonly nodeId: string
  /** Path of the network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
  /**
   * The settings of that namespace, with a record of their original values. If omitted, changed
   * settings are not restored.
   */
  readonly settings?: HostSettings
  /** Whether the kernel can filter the frames that tasks send on their ports. Defaults to true. */
  readonly guardsPorts?: boolean
  /**
   * Carries the packets of encrypted networks. Without a carrier, this node cannot join an
   * encrypted network.
   */
  readonly carrier?: Pick<PacketCarrier, 'open' | 'follow' | 'close'> | undefined
  /** Called after the rules that redirect this gateway's DNS queries are installed or restored. */
  readonly onRedirectLoaded?: (gateway: string) => Promise<void>
}

/** The result of one `apply`. */
export interface DataPlaneReport {
  /** Number of requests, settings and scripts that were needed; 0 if everything was up to date. */
  readonly changes: number
  /** Human-readable descriptions of what could not be applied. */
  readonly problems: readonly string[]
}

/** Existing host configuration that interferes with the data plane. */
interface HostFindings {
  readonly foreign: readonly ForeignAddress[]
  /** Cluster ranges that this host already uses. */
  readonly takenRanges: readonly string[]
  /** Human-readable descriptions of those conflicts and of the host's harmful settings. */
  readonly problems: readonly string[]
}

interface AppliedBase {
  readonly requested: DesiredDataPlane
  readonly devices: DataPlaneDevices
  readonly host: HostFindings
}

/** Applies the desired state to the kernel. Dispose of it explicitly or with `await using`. */
export class DataPlane implements AsyncDisposable {
  readonly policyTables: OptionalTables
  readonly requestTables: OptionalTables
  /** The last desired state, without the ranges that this host already uses. */
  effective: DesiredDataPlane | undefined
  readonly #events: DataPlaneEvents
  readonly #settings: HostSettings
  readonly #options: DataPlaneOptions
  readonly #route: NetlinkSocket
  readonly #netfilter: NetlinkSocket
  readonly #changes: ChangeWatch
  readonly #firewalls: Readonly<Record<IpFamily, Firewall>>
  readonly #guard: PortGuard
  readonly #encryptedTasks: EncryptedTasks
  readonly #peerRouting: PeerRouting
  readonly #tunnels: KernelTunnels
  /**
   * WireGuard failures do not block the rest of the data plane, because the mesh is the fallback.
   */
  #wireguard: { readonly tunnels?: Tunnels | undefined; readonly problems: readonly string[] } = {
    problems: [],
  }
  /** The devices, settings and routes that were last applied; undefined if they must be checked. */
  #applied: AppliedBase | undefined
  /** The tasks whose MAC addresses the bridge knows; undefined if they must be checked. */
  #appliedTasks: readonly DataPlaneTask[] | undefined
  #mtu: number | undefined
  #encrypts = false
  readonly #queue = new SerialQueue()

  private constructor(
    native: Native,
    options: DataPlaneOptions,
    sockets: { readonly route: NetlinkSocket; readonly netfilter: NetlinkSocket },
  ) {
    this.#settings = options.settings ?? new HostSettings(nativeSettings(native, options.netns))
    this.#options = options
    this.#route = sockets.route
    this.#netfilter = sockets.netfilter
    this.#changes = new ChangeWatch(sockets.netfilter, { native, netns: options.netns })
    const names = kernelNames(options.nodeId)
    this.#events = new DataPlaneEvents(sockets, options.nodeId)
    const nftTarget = { socket: sockets.netfilter, netns: options.netns }
    const createFirewall = (family: IpFamily): Firewall =>
      new Firewall(nftTarget, { names, family })
    this.#firewalls = { ipv4: createFirewall('ipv4'), ipv6: createFirewall('ipv6') }
    this.#guard = new PortGuard(nftTarget, names)
    this.policyTables = new OptionalTables(nftTarget, names.policyTable)
    this.requestTables = new OptionalTables(nftTarget, names.requestTable)
    this.#tunnels = new KernelTunnels({ native, route: sockets.route, nft: nftTarget })
    this.#encryptedTasks = new EncryptedTasks(sockets.route)
    this.#peerRouting = new PeerRouting(sockets.route)
  }

  /** Opens the sockets without changing anything. @throws NetlinkError */
  static async open(native: Native, options: DataPlaneOptions): Promise<DataPlane> {
    const { netns } = options
    const route = await NetlinkSocket.open(native, { protocol: 'route', netns })
    try {
      const netfilter = await NetlinkSocket.open(native, { protocol: 'netfilter', netns })
      return new DataPlane(native, options, { route, netfilter })
    } catch (error) {
      route.close()
      throw error
    }
  }

  /** Selects the events after which the data plane must be checked. */
  get events(): EventFilter {
    return this.#events
  }

  /** MTU for the tasks' devices; undefined until the data plane's devices have been created. */
  get mtu(): number | undefined {
    return this.#mtu
  }

  /** Whether tasks on encrypted networks can run here. */
  get encrypts(): boolean {
    return this.#encrypts
  }

  /** The most recently configured WireGuard tunnels, if any. */
  get tunnels(): Tunnels | undefined {
    return this.#wireguard.tunnels
  }

  /** Whether the port guard covers this task's port. */
  guards(taskId: string): boolean {
    return this.#guard.tasks.some(({ id }) => id === taskId)
  }

  /**
   * Applies `desired`. Kernel errors are returned in the report and never cause a rejection. If
   * given, `changed` must list every network member that was added or removed since the last call.
   */
  apply(desired: DesiredDataPlane, changed?: ChangedAddresses): Promise<DataPlaneReport> {
    return this.#queue.run(() => this.#apply(desired, changed))
  }

  /** Calls {@link forget} if the kernel's state may have changed since the last call. */
  forgetIfChanged(): Promise<void> {
    // A running `apply` would record its result afterwards, and so undo the call.
    return this.#queue.run(async () => {
      if (await this.#changes.mayHaveChanged()) this.forget()
    })
  }

  /** Makes the next `apply` check everything again. */
  forget(): void {
    this.#applied = undefined
    this.#appliedTasks = undefined
    this.#encryptedTasks.forget()
    for (const firewall of [...Object.values(this.#firewalls), this.#guard]) firewall.forget()
  }

  /**
   * Removes all of this node's kernel objects, including those of an earlier daemon. Returns a
   * message for each one that could not be removed.
   */
  remove(): Promise<readonly string[]> {
    return this.#queue.run(() => this.#remove())
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#queue.settled()
    this.#changes.close()
    this.#options.carrier?.close()
    await Promise.all([this.#route, this.#netfilter].map((socket) => socket[Symbol.asyncDispose]()))
  }

  async #apply(requested: DesiredDataPlane, changed?: ChangedAddresses): Promise<DataPlaneReport> {
    const steps = new StepRunner()
    const applied = this.#applied
    this.#applied = undefined
    const cached =
      applied && (await this.#maybeExtend(applied, requested, steps)) ? applied : undefined
    const host = cached?.host ?? (await this.#inspectHost(requested, steps))
    const desired = withoutRanges(requested, host.takenRanges)
    this.effective = desired
    const devices = desired && (cached?.devices ?? (await this.#ensureBase(desired, steps)))
    if (desired !== undefined && devices !== undefined) {
      await this.#ensureMembers(
        { desired, touched: changed, devices, isBaseNew: cached === undefined },
        steps,
      )
    }
    if (steps.problems.length > 0 || devices === undefined) this.forget()
    else this.#applied = { requested, devices, host }
    return {
      changes: steps.changes,
      problems: [...steps.problems, ...host.problems, ...this.#wireguard.problems],
    }
  }

  /**
   * Adds the routes of new peers without reading anything from the kernel, so that a join costs
   * little in a large swarm. Returns false if the whole base must be checked instead.
   */
  async #maybeExtend(
    { requested: before, devices, host }: AppliedBase,
    requested: DesiredDataPlane,
    steps: StepRunner,
  ): Promise<boolean> {
    if (isSameBase(before, requested)) return true
    const peers = addedPeers(before, requested)
    if (peers === undefined || host.takenRanges.length > 0) return false
    if (findConflicts(requested, host.foreign).length > 0) return false
    // If this fails, for example because a rule exists already, the full check puts it right.
    const attempt = new StepRunner()
    await attempt.run('routes', async () => {
      attempt.add(await this.#peerRouting.add(requested, devices, peers))
    })
    steps.changes += attempt.changes
    return attempt.problems.length === 0
  }

  /**
   * Applies the state that changes with tasks and services. It builds on the base, which consists
   * of the devices, settings and routes.
   */
  async #ensureMembers(
    update: {
      readonly desired: DesiredDataPlane
      readonly touched: ChangedAddresses | undefined
      readonly devices: DataPlaneDevices
      readonly isBaseNew: boolean
    },
    steps: StepRunner,
  ): Promise<void> {
    const { desired, touched: changed, devices, isBaseNew } = update
    const isGuarded = await this.#ensureFirewalls(desired, changed, steps)
    await this.#ensureTasks(desired, devices, steps)
    if (isBaseNew) {
      await this.#ensurePorts(desired, devices, steps)
      this.#encryptedTasks.forget()
    }
    if (devices.encrypted !== undefined) {
      await steps.run('encrypted networks', async () => {
        steps.add(await this.#encryptedTasks.apply(desired, devices, changed))
      })
    }
    if (!isBaseNew || !isGuarded) return
    await steps.run('virtual addresses', async () => {
      steps.add(await ensureVirtualRanges(this.#route, desired))
    })
  }

  /** Looks for host configuration that interferes with the data plane. */
  async #inspectHost(desired: DesiredDataPlane, steps: StepRunner): Promise<HostFindings> {
    let foreign: readonly ForeignAddress[] = []
    let blocked: readonly string[] = []
    await steps.run('host addresses', async () => {
      foreign = await listForeignAddresses(this.#route, desired.nodeId)
    })
    const conflicts = findConflicts(desired, foreign)
    await steps.run('bridge filter', async () => {
      if (this.#options.guardsPorts === false) blocked = await findIsolationProblems(this.#settings)
    })
    const problems = [...conflicts.map(({ problem }) => problem), ...blocked]
    return { foreign, takenRanges: conflicts.map(({ range }) => range), problems }
  }

  async #ensureBase(
    desired: DesiredDataPlane,
    steps: StepRunner,
  ): Promise<DataPlaneDevices | undefined> {
    let devices: DataPlaneDevices | undefined
    await steps.run('devices', async () => {
      devices = await ensureDevices(this.#route, desired)
      this.#mtu = devices.mtu
      steps.changes += devices.changes
    })
    if (devices === undefined) return undefined
    const encrypted = await this.#ensureEncrypted(desired, devices, steps)
    const wireguard = await this.#ensureWireguard(desired, devices)
    const allDevices = { ...devices, encrypted, wireguard }
    this.#events.follow(allDevices)
    const tunnels = [devices.vxlan, encrypted, wireguard?.inner].flatMap((link) => link?.name ?? [])
    await steps.run('settings', async () => {
      steps.changes += await ensureSettings(this.#settings, {
        bridge: allDevices.bridge.name,
        tunnels,
        hasIpv6: desired.ipv6Prefix !== undefined,
      })
    })
    await steps.run('addresses', async () => {
      steps.changes += await ensureAddresses(this.#route, desired, allDevices)
    })
    await steps.run('routes', async () => {
      steps.add(await ensureTunnelEnd(this.#route, desired))
      steps.add(await this.#peerRouting.ensure(desired, allDevices))
    })
    return allDevices
  }

  /** Sets up the encrypting device. Returns undefined if it is not needed or cannot be created. */
  async #ensureEncrypted(
    desired: DesiredDataPlane,
    { mtu }: DataPlaneDevices,
    steps: StepRunner,
  ): Promise<DataPlaneDevices['encrypted']> {
    const { carrier } = this.#options
    this.#encrypts = false
    if (carrier === undefined) return undefined
    if (!desired.encrypts) {
      carrier.close()
      const remove = (): Promise<boolean> =>
        removeDevices(this.#route, desired.nodeId, ['encrypted'])
      await steps.run('encrypted networks', remove)
      return undefined
    }
    let link: DataPlaneDevices['encrypted']
    this.#encrypts = await steps.run('encrypted networks', async () => {
      carrier.follow(desired)
      const open = (name: string): Promise<void> => carrier.open(name)
      const ensured = await ensureEncryptedDevice(this.#route, { desired, mtu }, open)
      link = ensured.link
      steps.changes += ensured.changes
    })
    return link
  }

  async #ensureWireguard(
    desired: DesiredDataPlane,
    { mtu }: DataPlaneDevices,
  ): Promise<Tunnels | undefined> {
    const steps = new StepRunner()
    let tunnels: Tunnels | undefined
    if (this.#encrypts && desired.wireguard !== undefined) {
      await steps.run(
        `WireGuard on UDP port ${wireguardPort(desired)} cannot be set up`,
        async () => {
          tunnels = await this.#tunnels.ensure(desired, mtu)
        },
      )
    }
    // A transient failure must not discard the key and all working tunnels.
    if (steps.problems.length > 0) {
      await steps.run('WireGuard', async () => {
        const inner = await findLink(this.#route, kernelNames(desired.nodeId).inWireguard)
        if (inner?.index === this.tunnels?.inner.index) tunnels = this.tunnels
      })
    }
    if (tunnels === undefined)
      await steps.run('WireGuard', () => this.#tunnels.remove(desired.nodeId))
    this.#wireguard = { tunnels, problems: steps.problems }
    return tunnels
  }

  async #ensurePorts(
    { tasks }: DesiredDataPlane,
    { bridge }: DataPlaneDevices,
    steps: StepRunner,
  ): Promise<void> {
    await steps.run('task ports', async () => {
      steps.add(await reattachPorts(this.#route, bridge.index, tasks))
      steps.add(await ensurePorts(this.#route, bridge.index, this.#guard.tasks))
      if (this.#options.guardsPorts !== false) await restoreBridgeFilter(this.#settings)
    })
  }

  async #ensureTasks(
    desired: DesiredDataPlane,
    devices: DataPlaneDevices,
    steps: StepRunner,
  ): Promise<void> {
    const { tasks } = desired
    if (tasks === this.#appliedTasks || isDeepStrictEqual(tasks, this.#appliedTasks)) return
    this.#appliedTasks = undefined
    const succeeded = await steps.run('tasks', async () => {
      steps.add(await ensureTaskNeighbours(this.#route, desired, devices.bridge))
    })
    if (succeeded) this.#appliedTasks = tasks
  }

  /** Applies the firewalls and returns whether the cluster's addresses are protected. */
  async #ensureFirewalls(
    desired: DesiredDataPlane,
    changed: ChangedAddresses | undefined,
    steps: StepRunner,
  ): Promise<boolean> {
    if (this.#options.guardsPorts !== false) {
      await steps.run('task port guard', async () => {
        steps.changes += await this.#guard.apply(desired)
      })
    }
    const families: IpFamily[] = desired.ipv6Prefix === undefined ? ['ipv4'] : ['ipv4', 'ipv6']
    // While IPv6 is off, its firewall misses membership changes, so its cached state is dropped.
    if (desired.ipv6Prefix === undefined) this.#firewalls.ipv6.forget()
    for (const family of families) {
      const succeeded = await steps.run(`firewall (${family})`, async () => {
        const firewall = this.#firewalls[family]
        const { loadCount } = firewall
        steps.changes += await firewall.apply(desired, changed)
        if (family === 'ipv4' && firewall.loadCount > loadCount)
          await this.#options.onRedirectLoaded?.(desired.gateway)
      })
      if (!succeeded) return false
    }
    return true
  }

  async #remove(): Promise<readonly string[]> {
    this.forget()
    const steps = new StepRunner()
    const { bridge, vxlan } = kernelNames(this.#options.nodeId)
    await steps.run('routes', async () => {
      const link = await findLink(this.#route, bridge)
      const addresses = link === undefined ? [] : await this.#route.dump(dumpAddresses(link.index))
      const gateways = addresses
        .map(decodeAddress)
        .filter((address) => address.link === link?.index)
        .map(({ prefix }) => prefix.split('/')[0] ?? '')
      steps.add(await removeRoutes(this.#route, { devices: [bridge, vxlan], gateways }))
      steps.add(await ensureSubnetRules(this.#route, bridge, []))
    })
    await steps.run('WireGuard', () => this.#tunnels.remove(this.#options.nodeId))
    await steps.run('devices', () => removeDevices(this.#route, this.#options.nodeId))
    for (const [family, firewall] of Object.entries(this.#firewalls)) {
      await steps.run(`firewall (${family})`, () => firewall.remove())
    }
    await steps.run('task port guard', () => this.#guard.remove())
    await steps.run('network rules', () => this.policyTables.remove())
    await steps.run('request counters', () => this.requestTables.remove())
    return steps.problems
  }
}
