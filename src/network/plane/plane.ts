/**
 * The data plane of this node: told the whole wanted plane, it makes the kernel so, by difference.
 *
 * Order: devices, settings, peers, firewall, and only behind it the routes that make virtual
 * addresses local, since without it every port of this host would answer on each of them. What
 * cannot be made is a text, never an exception: services still work, by userspace.
 *
 * Applications run one after another. What was applied and has not changed is not looked at again
 * until {@link Plane.forget}; after a fault everything is.
 */
import { isDeepStrictEqual } from 'node:util'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { PacketCarrier } from '../carrier/packet-carrier.ts'
import { HostSettings } from '../host-settings.ts'
import type { Native } from '../../host/addon.ts'
import { decodeAddress, dumpAddresses } from '../netlink/rtnetlink/route.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { nativeSettings } from '../setting-access.ts'
import { KernelTunnels } from '../wireguard/kernel-tunnels.ts'
import type { Tunnels } from '../wireguard/kernel-tunnels.ts'
import { portOf } from '../wireguard/layout.ts'
import { ensurePorts, isolationFaults, restoreBridgeFilter } from './bridge-ports.ts'
import { conflictsOf, withoutRanges } from './conflicts.ts'
import type { Conflict } from './conflicts.ts'
import {
  ensureAddresses,
  ensureDevices,
  ensureEncrypted,
  findLink,
  foreignAddresses,
  removeDevices,
} from './devices.ts'
import type { PlaneDevices } from './devices.ts'
import { EncryptedTasks } from './encrypted-tasks.ts'
import { familiesOf, rangeOf } from './families.ts'
import { Firewall } from './firewall/firewall.ts'
import { hostFirewallFaults } from './firewall/host-firewall.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import type { TouchedMembers } from './plane-derivation.ts'
import type { PlaneFamily } from './plane-elements.ts'
import { PortGuard } from './firewall/port-guard.ts'
import { ensurePeers, ensureTaskNeighbours, ensureVirtualRanges, removeRoutes } from './routes.ts'
import { ensureSettings } from './settings.ts'
import { ensureSubnetRules } from './firewall/subnet-rules.ts'
import { ensureTunnelEnd } from './tunnel-end.ts'
import type { PlaneTask, WantedPlane } from './desired-plane.ts'
import { Work } from './work.ts'

/** Whose plane, and where. */
interface PlaneOptions {
  readonly nodeId: string
  /** Path of the network namespace; without one this process's. */
  readonly netns?: string | undefined
  /** Settings of the same namespace, and their record; without it they are not put back. */
  readonly settings?: HostSettings
  /** Whether the kernel can check what tasks send on their ports; default: it can. */
  readonly guardsPorts?: boolean
  /** Carries packets of encrypted networks; without it this node cannot be on any. */
  readonly carrier?: Pick<PacketCarrier, 'open' | 'follow' | 'close'> | undefined
}

/** What an application did. */
export interface PlaneReport {
  /** Requests, settings and scripts that were needed; 0 = all was so. */
  readonly changes: number
  /** What could not be made, for people. */
  readonly faults: readonly string[]
}

/** What is on this host that is not the plane's, and in its way. */
interface HostFindings {
  /** Ranges of the cluster that this host is in already. */
  readonly takenRanges: readonly string[]
  /** These, and what its firewalls stop, for people. */
  readonly faults: readonly string[]
}

/** Makes the kernel as wanted. Close it, or use `await using`. */
export class Plane implements AsyncDisposable {
  readonly #settings: HostSettings
  readonly #options: PlaneOptions
  readonly #route: NetlinkSocket
  readonly #netfilter: NetlinkSocket
  readonly #firewalls: Readonly<Record<PlaneFamily, Firewall>>
  readonly #guard: PortGuard
  readonly #encryptedTasks: EncryptedTasks
  readonly #tunnels: KernelTunnels
  /** What cannot be made of WireGuard does not hold up the rest: the mesh stands in. */
  #wireguard: { readonly tunnels?: Tunnels | undefined; readonly faults: readonly string[] } = {
    faults: [],
  }
  /** What was applied last of devices, settings and routes; undefined: look again. */
  #applied:
    | {
        readonly asked: WantedPlane
        readonly devices: PlaneDevices
        readonly host: HostFindings
      }
    | undefined
  /** Tasks whose MACs the bridge knows; undefined: look again. */
  #appliedTasks: readonly PlaneTask[] | undefined
  #mtu: number | undefined
  #encrypts = false
  readonly #queue = new SerialQueue()

  private constructor(
    native: Native,
    options: PlaneOptions,
    sockets: { readonly route: NetlinkSocket; readonly netfilter: NetlinkSocket },
  ) {
    this.#settings = options.settings ?? new HostSettings(nativeSettings(native, options.netns))
    this.#options = options
    this.#route = sockets.route
    this.#netfilter = sockets.netfilter
    const names = kernelNames(options.nodeId)
    const place = { socket: sockets.netfilter, netns: options.netns }
    const make = (family: PlaneFamily): Firewall => new Firewall(place, { names, family })
    this.#firewalls = { ipv4: make('ipv4'), ipv6: make('ipv6') }
    this.#guard = new PortGuard(place, names)
    this.#tunnels = new KernelTunnels({ native, route: sockets.route, nft: place })
    this.#encryptedTasks = new EncryptedTasks(sockets.route)
  }

  /** Opens the sockets; changes nothing. @throws NetlinkError */
  static async open(native: Native, options: PlaneOptions): Promise<Plane> {
    const { netns } = options
    const route = await NetlinkSocket.open(native, { protocol: 'route', netns })
    try {
      const netfilter = await NetlinkSocket.open(native, { protocol: 'netfilter', netns })
      return new Plane(native, options, { route, netfilter })
    } catch (error) {
      route.close()
      throw error
    }
  }

  /** MTU of tasks' devices; undefined until the devices were made. */
  get mtu(): number | undefined {
    return this.#mtu
  }

  /** Whether tasks on encrypted networks can run here. */
  get encrypts(): boolean {
    return this.#encrypts
  }

  /** The WireGuard tunnels as they were made last; undefined: there are none. */
  get tunnels(): Tunnels | undefined {
    return this.#wireguard.tunnels
  }

  /** Whether the guard watches this task's port. */
  guards(taskId: string): boolean {
    return this.#guard.tasks.some(({ id }) => id === taskId)
  }

  /**
   * Makes `wanted` so. Never rejects for what the kernel refuses. With `touched` the caller says
   * that no other member of a network came or went since the call before.
   */
  apply(wanted: WantedPlane, touched?: TouchedMembers): Promise<PlaneReport> {
    return this.#queue.run(() => this.#apply(wanted, touched))
  }

  /** The next `apply` looks at everything again. */
  forget(): void {
    this.#applied = undefined
    this.#appliedTasks = undefined
    this.#encryptedTasks.forget()
    for (const firewall of [...Object.values(this.#firewalls), this.#guard]) firewall.forget()
  }

  /** Removes all that is this node's, also what an earlier daemon made; gives what stayed. */
  remove(): Promise<readonly string[]> {
    return this.#queue.run(() => this.#remove())
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#queue.settled()
    this.#options.carrier?.close()
    await Promise.all([this.#route, this.#netfilter].map((one) => one[Symbol.asyncDispose]()))
  }

  async #apply(asked: WantedPlane, touched?: TouchedMembers): Promise<PlaneReport> {
    const work = new Work()
    const applied = this.#applied
    const known = applied !== undefined && isSameBase(applied.asked, asked) ? applied : undefined
    this.#applied = undefined
    const host = known?.host ?? (await this.#examineHost(asked, work))
    const wanted = withoutRanges(asked, host.takenRanges)
    const devices = wanted && (known?.devices ?? (await this.#ensureBase(wanted, work)))
    if (wanted !== undefined && devices !== undefined) {
      await this.#ensureMembers({ wanted, touched, devices, isBaseNew: known === undefined }, work)
    }
    if (work.faults.length > 0 || devices === undefined) this.forget()
    else this.#applied = { asked, devices, host }
    return {
      changes: work.changes,
      faults: [...work.faults, ...host.faults, ...this.#wireguard.faults],
    }
  }

  /** All that lies on the base and changes with tasks and services. */
  async #ensureMembers(
    about: {
      readonly wanted: WantedPlane
      readonly touched: TouchedMembers | undefined
      readonly devices: PlaneDevices
      readonly isBaseNew: boolean
    },
    work: Work,
  ): Promise<void> {
    const { wanted, touched, devices, isBaseNew } = about
    const isGuarded = await this.#ensureFirewalls(wanted, touched, work)
    await this.#ensureTasks(wanted, devices, work)
    if (isBaseNew) {
      await this.#ensurePorts(devices, work)
      this.#encryptedTasks.forget()
    }
    if (devices.encrypted !== undefined) {
      await work.do('encrypted networks', async () => {
        work.add(await this.#encryptedTasks.apply(wanted, devices, touched))
      })
    }
    if (!isBaseNew || !isGuarded) return
    await work.do('virtual addresses', async () => {
      work.add(await ensureVirtualRanges(this.#route, wanted))
    })
  }

  /** What is on this host besides the plane. */
  async #examineHost(wanted: WantedPlane, work: Work): Promise<HostFindings> {
    let conflicts: readonly Conflict[] = []
    let stopped: readonly string[] = []
    await work.do('addresses of this host', async () => {
      conflicts = conflictsOf(wanted, await foreignAddresses(this.#route, wanted.nodeId))
    })
    const { bridge } = kernelNames(this.#options.nodeId)
    const hasIpv6 = wanted.ipv6Prefix !== undefined
    await work.do('firewall of the host', async () => {
      const options = { bridge, hasIpv6, netns: this.#options.netns }
      const isolated =
        this.#options.guardsPorts === false ? await isolationFaults(this.#settings) : []
      stopped = [...(await hostFirewallFaults(this.#netfilter, options)), ...isolated]
    })
    const faults = [...conflicts.map(({ fault }) => fault), ...stopped]
    return { takenRanges: conflicts.map(({ range }) => range), faults }
  }

  async #ensureBase(wanted: WantedPlane, work: Work): Promise<PlaneDevices | undefined> {
    let devices: PlaneDevices | undefined
    await work.do('devices', async () => {
      devices = await ensureDevices(this.#route, wanted)
      this.#mtu = devices.mtu
      work.changes += devices.changes
    })
    if (devices === undefined) return undefined
    const encrypted = await this.#ensureEncrypted(wanted, devices, work)
    const wireguard = await this.#ensureWireguard(wanted, devices)
    const made = { ...devices, encrypted, wireguard }
    const tunnels = [devices.vxlan, encrypted, wireguard?.inner].flatMap((link) => link?.name ?? [])
    await work.do('settings', async () => {
      work.changes += await ensureSettings(this.#settings, {
        bridge: made.bridge.name,
        tunnels,
        hasIpv6: wanted.ipv6Prefix !== undefined,
      })
    })
    await work.do('addresses', async () => {
      work.changes += await ensureAddresses(this.#route, wanted, made)
    })
    await work.do('routes', async () => {
      work.add(await ensureTunnelEnd(this.#route, wanted))
      work.add(await ensurePeers(this.#route, wanted, made))
      work.add(await ensureSubnetRules(this.#route, made.bridge.name, routedSubnets(wanted)))
    })
    return made
  }

  /** The device whose packets are encrypted; undefined: none is wanted, or none can be had. */
  async #ensureEncrypted(
    wanted: WantedPlane,
    { mtu }: PlaneDevices,
    work: Work,
  ): Promise<PlaneDevices['encrypted']> {
    const { carrier } = this.#options
    this.#encrypts = false
    if (carrier === undefined) return undefined
    if (!wanted.encrypts) {
      carrier.close()
      const remove = (): Promise<boolean> =>
        removeDevices(this.#route, wanted.nodeId, ['encrypted'])
      await work.do('encrypted networks', remove)
      return undefined
    }
    let link: PlaneDevices['encrypted']
    this.#encrypts = await work.do('encrypted networks', async () => {
      carrier.follow(wanted)
      const open = (name: string): Promise<void> => carrier.open(name)
      const ensured = await ensureEncrypted(this.#route, { wanted, mtu }, open)
      link = ensured.link
      work.changes += ensured.changes
    })
    return link
  }

  async #ensureWireguard(wanted: WantedPlane, { mtu }: PlaneDevices): Promise<Tunnels | undefined> {
    const work = new Work()
    let tunnels: Tunnels | undefined
    if (this.#encrypts && wanted.wireguard !== undefined) {
      await work.do(`WireGuard on UDP port ${portOf(wanted)} cannot be set up`, async () => {
        tunnels = await this.#tunnels.ensure(wanted, mtu)
      })
    }
    // A passing fault must not cost the key and all tunnels that work.
    if (work.faults.length > 0) {
      await work.do('WireGuard', async () => {
        const inner = await findLink(this.#route, kernelNames(wanted.nodeId).inWireguard)
        if (inner?.index === this.tunnels?.inner.index) tunnels = this.tunnels
      })
    }
    if (tunnels === undefined) await work.do('WireGuard', () => this.#tunnels.remove(wanted.nodeId))
    this.#wireguard = { tunnels, faults: work.faults }
    return tunnels
  }

  async #ensurePorts({ bridge }: PlaneDevices, work: Work): Promise<void> {
    await work.do('ports of tasks', async () => {
      work.add(await ensurePorts(this.#route, bridge.index, this.#guard.tasks))
      if (this.#options.guardsPorts !== false) await restoreBridgeFilter(this.#settings)
    })
  }

  async #ensureTasks(wanted: WantedPlane, devices: PlaneDevices, work: Work): Promise<void> {
    const { tasks } = wanted
    if (tasks === this.#appliedTasks || isDeepStrictEqual(tasks, this.#appliedTasks)) return
    this.#appliedTasks = undefined
    const isDone = await work.do('tasks', async () => {
      work.add(await ensureTaskNeighbours(this.#route, wanted, devices.bridge))
    })
    if (isDone) this.#appliedTasks = tasks
  }

  /** Whether the cluster's addresses are guarded now. */
  async #ensureFirewalls(
    wanted: WantedPlane,
    touched: TouchedMembers | undefined,
    work: Work,
  ): Promise<boolean> {
    if (this.#options.guardsPorts !== false) {
      await work.do('guard of tasks', async () => {
        work.changes += await this.#guard.apply(wanted)
      })
    }
    const families: PlaneFamily[] = wanted.ipv6Prefix === undefined ? ['ipv4'] : ['ipv4', 'ipv6']
    // It would not hear of what is touched meanwhile.
    if (wanted.ipv6Prefix === undefined) this.#firewalls.ipv6.forget()
    for (const family of families) {
      const isDone = await work.do(`firewall (${family})`, async () => {
        work.changes += await this.#firewalls[family].apply(wanted, touched)
      })
      if (!isDone) return false
    }
    return true
  }

  async #remove(): Promise<readonly string[]> {
    this.forget()
    const work = new Work()
    const { bridge, vxlan } = kernelNames(this.#options.nodeId)
    await work.do('routes', async () => {
      const link = await findLink(this.#route, bridge)
      const addresses = link === undefined ? [] : await this.#route.dump(dumpAddresses(link.index))
      const gateways = addresses
        .map(decodeAddress)
        .filter((address) => address.link === link?.index)
        .map(({ prefix }) => prefix.split('/')[0] ?? '')
      work.add(await removeRoutes(this.#route, { devices: [bridge, vxlan], gateways }))
      work.add(await ensureSubnetRules(this.#route, bridge, []))
    })
    await work.do('WireGuard', () => this.#tunnels.remove(this.#options.nodeId))
    await work.do('devices', () => removeDevices(this.#route, this.#options.nodeId))
    for (const [family, firewall] of Object.entries(this.#firewalls)) {
      await work.do(`firewall (${family})`, () => firewall.remove())
    }
    await work.do('guard of tasks', () => this.#guard.remove())
    return work.faults
  }
}

/** The subnets of this node and its peers, in each family. */
function routedSubnets(wanted: WantedPlane): string[] {
  return familiesOf(wanted).flatMap((family) => {
    return [wanted, ...wanted.peers].map(({ subnet }) => rangeOf(wanted, family, subnet))
  })
}

/** Whether nothing differs that devices, settings and routes depend on; tasks come and go. */
function isSameBase(a: WantedPlane, b: WantedPlane): boolean {
  return (
    a.subnet === b.subnet &&
    a.encrypts === b.encrypts &&
    a.ipv6Prefix === b.ipv6Prefix &&
    isSame(a.vxlan, b.vxlan) &&
    isDeepStrictEqual(a.wireguard, b.wireguard) &&
    isSame(a.peers, b.peers) &&
    isSame(a.virtualRanges, b.virtualRanges) &&
    isSame(a.insideRanges, b.insideRanges)
  )
}

/** Of large lists that did not change the object is the same. */
function isSame(a: object, b: object): boolean {
  return a === b || isDeepStrictEqual(a, b)
}
