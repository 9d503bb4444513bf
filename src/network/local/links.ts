/**
 * Manages the devices of node-local networks using netlink: a bridge per network, a namespace per
 * container, and a veth pair per endpoint.
 */
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { ipBlock, ipFamily, type IpFamily } from '../../base/ip-block.ts'
import { ipv4Range, isDefaultRoute } from '../../base/ipv4.ts'
import { NAMESPACE_DIRECTORY, bridgeMac, namespaceName } from '../../host/kernel-names.ts'
import type { NamespaceMaker } from '../../host/kernel-names.ts'
import { createNamespace, removeNamespace } from '../namespaces.ts'
import { decodeLink } from '../netlink/rtnetlink/link-reply.ts'
import { dumpLinks, newLink, setBridgePort, setLink } from '../netlink/rtnetlink/link.ts'
import type { Native } from '../../host/addon.ts'
import {
  decodeAddress,
  decodeRoute,
  deleteAddress,
  dumpAddresses,
  dumpRoutes,
  setAddress,
  setRoute,
} from '../netlink/rtnetlink/route.ts'
import { TABLE_MAIN } from '../netlink/rtnetlink/route-layout.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import { writeSysctl } from '../netlink/sysctl.ts'
import { deleteDevice, ensureDevice, findLink, disableLinkLocal } from '../plane/devices.ts'
import { ensureSubnetRules } from '../plane/firewall/subnet-rules.ts'
import type { TakenRange } from './addresses.ts'
import { DEFAULT_DESTINATION } from '../plane/routes.ts'

/** The kernel needs a link-local address to find the neighbours that it forwards packets to. */
const BRIDGE_LINK_LOCAL = 'fe80::1/64'
/** Wider IPv6 routes are default routes, or routes to all unique local addresses. */
const IPV6_NETWORK_PREFIX_MIN = 16
/** The MTU to use if the host has no default route. */
const MTU_DEFAULT = 1_500

export interface DesiredBridge {
  readonly name: string
  /** The bridge's addresses, such as `172.18.0.1/16`. */
  readonly cidrs: readonly string[]
  /** Defaults to the MTU of the host's default route. */
  readonly mtu?: number | undefined
}

interface BridgePorts {
  /** The host ends of the containers' veth pairs. */
  readonly names: readonly string[]
  readonly isIsolated: boolean
}

/** The veth pair that connects a container to a bridge. */
interface VethPair {
  /** Name of the host end. */
  readonly name: string
  readonly bridge: string
  /** Name of the container end, such as `eth0`. */
  readonly device: string
  readonly macAddress: string
  /** The container's addresses, such as `172.18.0.2/16`. */
  readonly cidrs: readonly string[]
  /** The network's subnets in which the container has no address. */
  readonly otherSubnets: readonly string[]
  /** Whether the container is cut off from the other containers on the bridge. */
  readonly isIsolated: boolean
}

export interface LocalLinksOptions {
  /** Path of the host's network namespace. Defaults to this process's namespace. */
  readonly netns?: string | undefined
  /** Directory for namespace files. Defaults to `/run/netns`. */
  readonly directory?: string | undefined
}

/** Creates and removes devices. It must be disposed. */
export class LocalLinks implements AsyncDisposable {
  readonly #native: Native
  readonly #socket: NetlinkSocket
  readonly #directory: string
  readonly #netns: string | undefined

  private constructor(native: Native, socket: NetlinkSocket, options: LocalLinksOptions) {
    this.#native = native
    this.#socket = socket
    this.#directory = options.directory ?? NAMESPACE_DIRECTORY
    this.#netns = options.netns
  }

  /** @throws NetlinkError */
  static async open(native: Native, options: LocalLinksOptions = {}): Promise<LocalLinks> {
    const { netns } = options
    const socket = await NetlinkSocket.open(native, { protocol: 'route', netns })
    return new LocalLinks(native, socket, options)
  }

  /** Returns the ranges that the host has an address in or a route to, ignoring these bridges. */
  async takenRanges(bridges: ReadonlySet<string>): Promise<TakenRange[]> {
    const names = await this.#deviceNames()
    const toTakenRanges = (
      range: string,
      link: number | undefined,
      prefix: string,
    ): TakenRange[] => {
      const device = names.get(link ?? 0) ?? 'another device'
      const isOurs = bridges.has(device)
      return isOurs || !isNetwork(range) ? [] : [{ range, holder: `${prefix} ${device}` }]
    }
    const addresses = (await this.#socket.dump(dumpAddresses())).map(decodeAddress)
    // The kernel may lack IPv6 altogether.
    const hostHasIpv6 = hasIpv6(addresses.map(({ prefix }) => prefix))
    const ipv6Routes = hostHasIpv6 ? await this.#routes('ipv6') : []
    return [
      ...addresses.flatMap(({ link, prefix }) => toTakenRanges(prefix, link, 'address of')),
      ...[...(await this.#routes('ipv4')), ...ipv6Routes].flatMap((entry) =>
        toTakenRanges(entry.destination, entry.link, 'route via'),
      ),
    ]
  }

  /**
   * Creates or updates a bridge.
   * @throws NetlinkError, or FAILED_PRECONDITION if a device of that name exists and is not ours
   */
  async ensureBridge({ name, cidrs, mtu }: DesiredBridge): Promise<void> {
    if (await this.#isForeign(name)) {
      const message = `device "${name}" exists and was not created by Skein; choose another name`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    const { link } = await ensureDevice(this.#socket, {
      name,
      kind: { kind: 'bridge', multicastSnooping: false, callIptables: false },
      values: { mtu: mtu ?? (await this.#uplinkMtu()), macAddress: bridgeMac(name) },
    })
    // A container must not be able to reconfigure the host with router advertisements.
    await this.#setIfPossible(this.#netns, `net/ipv6/conf/${name}/accept_ra`, '0')
    const prefixes = hasIpv6(cidrs) ? [...cidrs, BRIDGE_LINK_LOCAL] : cidrs
    if (hasIpv6(cidrs)) {
      await this.#setIfPossible(this.#netns, `net/ipv6/conf/${name}/disable_ipv6`, '0')
    }
    const existing = (await this.#socket.dump(dumpAddresses(link.index))).map(decodeAddress)
    for (const entry of existing) {
      if (entry.link === link.index && !prefixes.includes(entry.prefix)) {
        await this.#socket.request(deleteAddress(entry))
      }
    }
    for (const prefix of prefixes)
      await this.#socket.request(setAddress({ link: link.index, prefix }))
  }

  /**
   * Restores a bridge and its ports, and returns whether anything had to change. Its MTU is kept,
   * because the containers have the same one. @throws as {@link ensureBridge}
   */
  async repairBridge(desired: DesiredBridge, ports: BridgePorts): Promise<boolean> {
    const found = await findLink(this.#socket, desired.name)
    const addresses = found === undefined ? [] : await this.#socket.dump(dumpAddresses(found.index))
    const prefixes = addresses.map((message) => decodeAddress(message).prefix)
    const isIntact = found?.isUp === true && desired.cidrs.every((cidr) => prefixes.includes(cidr))
    if (!isIntact) await this.ensureBridge({ ...desired, mtu: found?.mtu ?? desired.mtu })
    return (await this.#reattachPorts(desired.name, ports)) || !isIntact
  }

  async #reattachPorts(bridge: string, { names, isIsolated }: BridgePorts): Promise<boolean> {
    const master = (await findLink(this.#socket, bridge))?.index ?? 0
    const requests = []
    for (const name of names) {
      const port = await findLink(this.#socket, name)
      if (port === undefined || port.master !== undefined || !port.isUp) continue
      // The port stays down until it is isolated.
      requests.push(
        setLink(port.index, { master, up: false }),
        setBridgePort(port.index, portFlags(isIsolated)),
        setLink(port.index, { up: true }),
      )
    }
    for (const request of requests) await this.#socket.request(request)
    return requests.length > 0
  }

  get socket(): Pick<NetlinkSocket, 'portId'> {
    return this.#socket
  }

  /** Removes a device if it exists. @throws NetlinkError */
  remove(name: string): Promise<void> {
    return deleteDevice(this.#socket, name)
  }

  /** Removes a bridge created by {@link ensureBridge}, if it exists. @throws NetlinkError */
  async removeBridge(name: string): Promise<void> {
    await this.setPriorityRoutes(name, [])
    if (!(await this.#isForeign(name))) await this.remove(name)
  }

  /**
   * Routes these subnets to the bridge ahead of any VPN's routing rules. Returns the number of
   * changes. @throws UNAVAILABLE
   */
  async setPriorityRoutes(bridge: string, subnets: readonly string[]): Promise<number> {
    const { changes, problems } = await ensureSubnetRules(this.#socket, bridge, subnets)
    if (problems.length > 0) throw new SwarmError('UNAVAILABLE', problems.join('; '))
    return changes
  }

  /** Returns the path of a container's namespace, whether or not it exists. */
  namespacePath(containerId: string): string {
    return join(this.#directory, namespaceName(containerId))
  }

  /**
   * Creates a container's namespace with loopback up, and returns its path. @throws NetlinkError
   */
  async createNamespace(containerId: string, create?: NamespaceMaker): Promise<string> {
    const path = this.namespacePath(containerId)
    await (create?.(path) ?? createNamespace(this.#native, path))
    await this.#withNamespaceSocket(containerId, (socket) =>
      socket.request(setLink('lo', { up: true })),
    )
    return path
  }

  /** Removes a container's namespace if it exists. */
  removeNamespace(containerId: string): Promise<void> {
    return removeNamespace(this.#native, this.namespacePath(containerId))
  }

  /** Connects a container to a bridge. @throws NetlinkError */
  async connect(containerId: string, veth: VethPair): Promise<void> {
    const { name, device, macAddress, isIsolated } = veth
    const bridge = await findLink(this.#socket, veth.bridge)
    const netnsFd = openSync(this.namespacePath(containerId), 'r')
    try {
      const mtu = bridge?.mtu
      const peer = { name: device, macAddress, netnsFd, mtu }
      await this.remove(name)
      await this.#socket.request(
        newLink({ name, master: bridge?.index ?? 0, up: false, mtu }, { kind: 'veth', peer }),
      )
    } finally {
      closeSync(netnsFd)
    }
    await disableLinkLocal(this.#socket, name)
    const port = await findLink(this.#socket, name)
    if (port !== undefined)
      await this.#socket.request(setBridgePort(port.index, portFlags(isIsolated)))
    await this.#socket.request(setLink(name, { up: true }))
    await this.#configureContainerEnd(containerId, veth)
  }

  async #configureContainerEnd(containerId: string, veth: VethPair): Promise<void> {
    const { device, macAddress, cidrs, otherSubnets } = veth
    const netns = this.namespacePath(containerId)
    await this.#setIfPossible(netns, `net/ipv4/conf/${device}/arp_notify`, '1')
    await this.#withNamespaceSocket(containerId, async (socket) => {
      if (hasIpv6(cidrs)) {
        await this.#setIfPossible(netns, `net/ipv6/conf/${device}/disable_ipv6`, '0')
        await this.#setIfPossible(netns, `net/ipv6/conf/${device}/ndisc_notify`, '1')
      } else await disableLinkLocal(socket, device)
      await socket.request(setLink(device, { up: true }))
      const link = (await findLink(socket, device))?.index ?? 0
      for (const prefix of cidrs) await socket.request(setAddress({ link, prefix }))
      for (const destination of otherSubnets) await socket.request(setRoute({ destination, link }))
      // Setting the MAC address again makes the kernel announce it. Neighbours may have cached
      // another one for the previous owner of these addresses.
      await socket.request(setLink(device, { macAddress }))
    })
  }

  /** Writes a sysctl, unless the kernel lacks it or `/proc/sys` is read-only, as in a container. */
  async #setIfPossible(netns: string | undefined, name: string, value: string): Promise<void> {
    try {
      await writeSysctl(this.#native, { name, netns }, value)
    } catch (error) {
      if (!isNetlinkError(error, 'ENOENT', 'EROFS', 'EACCES')) throw error
    }
  }

  /** Routes these destinations through one of the container's devices. @throws NetlinkError */
  async addRoutes(
    containerId: string,
    device: string,
    destinations: readonly string[],
  ): Promise<void> {
    await this.#withNamespaceSocket(containerId, async (socket) => {
      const link = (await findLink(socket, device))?.index ?? 0
      for (const destination of destinations) await socket.request(setRoute({ destination, link }))
    })
  }

  /** Sets the container's default route for the gateway's family. @throws NetlinkError */
  async setGateway(
    containerId: string,
    { device, gateway }: { readonly device: string; readonly gateway: string },
  ): Promise<void> {
    await this.#withNamespaceSocket(containerId, async (socket) => {
      const link = (await findLink(socket, device))?.index ?? 0
      const family = ipFamily(gateway)
      const destination = DEFAULT_DESTINATION[family]
      await socket.request(setRoute({ destination, gateway, link, onlink: family === 'ipv4' }))
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#socket[Symbol.asyncDispose]()
  }

  async #withNamespaceSocket(
    containerId: string,
    use: (socket: NetlinkSocket) => Promise<unknown>,
  ): Promise<void> {
    const netns = this.namespacePath(containerId)
    await using socket = await NetlinkSocket.open(this.#native, { protocol: 'route', netns })
    await use(socket)
  }

  /**
   * Whether a device of this name exists but is not one of our bridges. Ours are recognisable by a
   * MAC address that is derived from their name.
   */
  async #isForeign(name: string): Promise<boolean> {
    const found = await findLink(this.#socket, name)
    return found !== undefined && found.macAddress !== bridgeMac(name)
  }

  async #deviceNames(): Promise<ReadonlyMap<number, string>> {
    const links = (await this.#socket.dump(dumpLinks())).map(decodeLink)
    return new Map(links.map(({ index, name }) => [index, name]))
  }

  /** Returns the routes in the main table, and the unicast routes in others, such as a VPN's. */
  async #routes(family: IpFamily): Promise<ReturnType<typeof decodeRoute>[]> {
    const all = (await this.#socket.dump(dumpRoutes({ family }))).map(decodeRoute)
    return all.filter(({ table, type }) => table === TABLE_MAIN || type === 'unicast')
  }

  /**
   * Returns the default route's MTU. Larger packets would be fragmented, or lost if ICMP is
   * dropped.
   */
  async #uplinkMtu(): Promise<number> {
    const route = (await this.#routes('ipv4')).find(
      ({ destination, table }) => destination === DEFAULT_DESTINATION.ipv4 && table === TABLE_MAIN,
    )
    if (route?.link === undefined) return MTU_DEFAULT
    const links = (await this.#socket.dump(dumpLinks())).map(decodeLink)
    const mtu = links.find(({ index }) => index === route.link)?.mtu ?? MTU_DEFAULT
    return Math.min(mtu, MTU_DEFAULT)
  }
}

/** If bridged traffic is filtered, a container needs hairpin mode to reach its published port. */
function portFlags(isIsolated: boolean): Parameters<typeof setBridgePort>[1] {
  return { hairpin: true, ...(isIsolated && { isolated: true }) }
}

function hasIpv6(cidrs: readonly string[]): boolean {
  return cidrs.some((cidr) => ipFamily(cidr) === 'ipv6')
}

/** Whether a route or address shows that the range is in use. A default route does not. */
function isNetwork(range: string): boolean {
  return ipFamily(range) === 'ipv4'
    ? !isDefaultRoute(ipv4Range(range))
    : ipBlock(range).prefix >= IPV6_NETWORK_PREFIX_MIN
}
