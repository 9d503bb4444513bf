/**
 * Manages the devices of node-local networks using netlink: a bridge per network, a namespace per
 * container, and a veth pair per endpoint.
 */
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { ipv4Range, isDefaultRoute } from '../../base/ipv4.ts'
import { NAMESPACE_DIRECTORY, bridgeMac, taskMac, namespaceName } from '../../host/kernel-names.ts'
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
import { NetlinkSocket } from '../netlink/socket.ts'
import { deleteDevice, ensureDevice, findLink, disableLinkLocal } from '../plane/devices.ts'
import { ensureSubnetRules } from '../plane/firewall/subnet-rules.ts'
import type { TakenRange } from './addresses.ts'

const DEFAULT_DESTINATION = '0.0.0.0/0'
/** The MTU to use if the host has no default route. */
const MTU_DEFAULT = 1_500

interface DesiredBridge {
  readonly name: string
  /** The bridge's address, such as `172.18.0.1/16`. */
  readonly cidr: string
  /** Defaults to the MTU of the host's default route. */
  readonly mtu?: number | undefined
}

/** The veth pair that connects a container to a bridge. */
interface VethPair {
  /** Name of the host end. */
  readonly name: string
  readonly bridge: string
  /** Name of the container end, such as `eth0`. */
  readonly device: string
  /** The container's address, such as `172.18.0.2/16`. */
  readonly cidr: string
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

  private constructor(native: Native, socket: NetlinkSocket, directory: string) {
    this.#native = native
    this.#socket = socket
    this.#directory = directory
  }

  /** @throws NetlinkError */
  static async open(native: Native, options: LocalLinksOptions = {}): Promise<LocalLinks> {
    const { netns, directory = NAMESPACE_DIRECTORY } = options
    const socket = await NetlinkSocket.open(native, { protocol: 'route', netns })
    return new LocalLinks(native, socket, directory)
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
      const isNetwork = !range.includes(':') && !isDefaultRoute(ipv4Range(range))
      return isOurs || !isNetwork ? [] : [{ range, holder: `${prefix} ${device}` }]
    }
    const addresses = (await this.#socket.dump(dumpAddresses())).map(decodeAddress)
    return [
      ...addresses.flatMap(({ link, prefix }) => toTakenRanges(prefix, link, 'address of')),
      ...(await this.#routes()).flatMap((entry) =>
        toTakenRanges(entry.destination, entry.link, 'route via'),
      ),
    ]
  }

  /**
   * Creates or updates a bridge.
   * @throws NetlinkError, or FAILED_PRECONDITION if a device of that name exists and is not ours
   */
  async ensureBridge({ name, cidr, mtu }: DesiredBridge): Promise<void> {
    if (await this.#isForeign(name)) {
      const message = `device "${name}" exists and was not created by Skein; choose another name`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    const { link } = await ensureDevice(this.#socket, {
      name,
      kind: { kind: 'bridge', multicastSnooping: false, callIptables: false },
      values: { mtu: mtu ?? (await this.#uplinkMtu()), macAddress: bridgeMac(name) },
    })
    const address = { link: link.index, prefix: cidr }
    const existing = (await this.#socket.dump(dumpAddresses(link.index))).map(decodeAddress)
    for (const entry of existing) {
      if (entry.link === link.index && entry.prefix !== cidr) {
        await this.#socket.request(deleteAddress(entry))
      }
    }
    await this.#socket.request(setAddress(address))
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

  /** Routes these subnets to the bridge ahead of any VPN's routing rules. @throws UNAVAILABLE */
  async setPriorityRoutes(bridge: string, subnets: readonly string[]): Promise<void> {
    const { problems } = await ensureSubnetRules(this.#socket, bridge, subnets)
    if (problems.length > 0) throw new SwarmError('UNAVAILABLE', problems.join('; '))
  }

  /** Returns the path of a container's namespace, whether or not it exists. */
  namespacePath(containerId: string): string {
    return join(this.#directory, namespaceName(containerId))
  }

  /**
   * Creates a container's namespace with loopback up, and returns its path. @throws NetlinkError
   */
  async createNamespace(containerId: string): Promise<string> {
    const path = this.namespacePath(containerId)
    await createNamespace(this.#native, path)
    await this.#withNamespaceSocket(containerId, (socket) =>
      socket.request(setLink('lo', { up: true })),
    )
    return path
  }

  /** Removes a container's namespace if it exists. */
  removeNamespace(containerId: string): Promise<void> {
    return removeNamespace(this.#native, this.namespacePath(containerId))
  }

  /** Connects a container to a bridge and returns its MAC address. @throws NetlinkError */
  async connect(containerId: string, veth: VethPair): Promise<string> {
    const { name, device, cidr } = veth
    const bridge = await findLink(this.#socket, veth.bridge)
    const macAddress = taskMac(cidr)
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
    // If bridged traffic is filtered, a container needs hairpin mode to reach its own published
    // port.
    const port = await findLink(this.#socket, name)
    if (port !== undefined) {
      await this.#socket.request(setBridgePort(port.index, { hairpin: true }))
    }
    await this.#socket.request(setLink(name, { up: true }))
    await this.#withNamespaceSocket(containerId, async (socket) => {
      await disableLinkLocal(socket, device)
      await socket.request(setLink(device, { up: true }))
      const link = (await findLink(socket, device))?.index ?? 0
      await socket.request(setAddress({ link, prefix: cidr }))
    })
    return macAddress
  }

  /** Sets the container's default route. @throws NetlinkError */
  async setGateway(
    containerId: string,
    { device, gateway }: { readonly device: string; readonly gateway: string },
  ): Promise<void> {
    await this.#withNamespaceSocket(containerId, async (socket) => {
      const link = (await findLink(socket, device))?.index ?? 0
      await socket.request(
        setRoute({ destination: DEFAULT_DESTINATION, gateway, link, onlink: true }),
      )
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
  async #routes(): Promise<ReturnType<typeof decodeRoute>[]> {
    const all = (await this.#socket.dump(dumpRoutes({ family: 'ipv4' }))).map(decodeRoute)
    return all.filter(({ table, type }) => table === TABLE_MAIN || type === 'unicast')
  }

  /**
   * Returns the default route's MTU. Larger packets would be fragmented, or lost if ICMP is
   * dropped.
   */
  async #uplinkMtu(): Promise<number> {
    const route = (await this.#routes()).find(
      ({ destination, table }) => destination === DEFAULT_DESTINATION && table === TABLE_MAIN,
    )
    if (route?.link === undefined) return MTU_DEFAULT
    const links = (await this.#socket.dump(dumpLinks())).map(decodeLink)
    const mtu = links.find(({ index }) => index === route.link)?.mtu ?? MTU_DEFAULT
    return Math.min(mtu, MTU_DEFAULT)
  }
}
