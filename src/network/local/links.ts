/**
 * Devices of a node's own networks, by netlink: a bridge for each network, a namespace for each
 * container, a cable for each place of a container on a network.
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

const EVERYWHERE = '0.0.0.0/0'
/** Of a host without a way out. */
const MTU_DEFAULT = 1_500

/** A bridge that is to be there. */
interface WantedBridge {
  readonly name: string
  /** `172.18.0.1/16` */
  readonly cidr: string
  /** Default: that of the host's way out. */
  readonly mtu?: number | undefined
}

/** A container's place on a bridge. */
interface Cable {
  /** The host's end. */
  readonly name: string
  readonly bridge: string
  /** Name of the container's end: `eth0` */
  readonly device: string
  /** `172.18.0.2/16` */
  readonly cidr: string
}

/** Where devices are made. */
export interface LocalLinksOptions {
  /** Path of the host's network namespace; without one this process's. */
  readonly netns?: string | undefined
  /** Where files of namespaces are made; default `/run/netns`. */
  readonly directory?: string | undefined
}

/** Makes and removes devices. Close it, or use `await using`. */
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

  /** Ranges that this host is in or has a route to, but for those of these bridges. */
  async takenRanges(bridges: ReadonlySet<string>): Promise<TakenRange[]> {
    const names = await this.#deviceNames()
    const taken = (range: string, link: number | undefined, what: string): TakenRange[] => {
      const device = names.get(link ?? 0) ?? 'another device'
      const isOurs = bridges.has(device)
      const isNetwork = !range.includes(':') && !isDefaultRoute(ipv4Range(range))
      return isOurs || !isNetwork ? [] : [{ range, holder: `${what} ${device}` }]
    }
    const addresses = (await this.#socket.dump(dumpAddresses())).map(decodeAddress)
    return [
      ...addresses.flatMap(({ link, prefix }) => taken(prefix, link, 'address of')),
      ...(await this.#routes()).flatMap((one) => taken(one.destination, one.link, 'route by')),
    ]
  }

  /** Makes the bridge so. @throws NetlinkError, FAILED_PRECONDITION it is somebody else's */
  async ensureBridge({ name, cidr, mtu }: WantedBridge): Promise<void> {
    if (await this.#isForeign(name)) {
      const message = `device "${name}": exists and is not Skein's; choose another name`
      throw new SwarmError('FAILED_PRECONDITION', message)
    }
    const { link } = await ensureDevice(this.#socket, {
      name,
      kind: { kind: 'bridge', multicastSnooping: false, callIptables: false },
      values: { mtu: mtu ?? (await this.#mtuOutside()), macAddress: bridgeMac(name) },
    })
    const address = { link: link.index, prefix: cidr }
    const have = (await this.#socket.dump(dumpAddresses(link.index))).map(decodeAddress)
    for (const one of have) {
      if (one.link === link.index && one.prefix !== cidr) {
        await this.#socket.request(deleteAddress(one))
      }
    }
    await this.#socket.request(setAddress(address))
  }

  /** Removes a device, if it is there. @throws NetlinkError */
  remove(name: string): Promise<void> {
    return deleteDevice(this.#socket, name)
  }

  /** Removes a bridge that {@link ensureBridge} made, if it is there. @throws NetlinkError */
  async removeBridge(name: string): Promise<void> {
    await this.routeFirst(name, [])
    if (!(await this.#isForeign(name))) await this.remove(name)
  }

  /** Has the host find these subnets on the bridge before it asks a VPN. @throws UNAVAILABLE */
  async routeFirst(bridge: string, subnets: readonly string[]): Promise<void> {
    const { faults } = await ensureSubnetRules(this.#socket, bridge, subnets)
    if (faults.length > 0) throw new SwarmError('UNAVAILABLE', faults.join('; '))
  }

  /** Path of a container's namespace, whether it is there or not. */
  namespacePath(containerId: string): string {
    return join(this.#directory, namespaceName(containerId))
  }

  /** Makes a container's namespace, with loopback; its path. @throws NetlinkError */
  async makeNamespace(containerId: string): Promise<string> {
    const path = this.namespacePath(containerId)
    await createNamespace(this.#native, path)
    await this.#inside(containerId, (inside) => inside.request(setLink('lo', { up: true })))
    return path
  }

  /** Removes a container's namespace, if it is there. */
  removeNamespace(containerId: string): Promise<void> {
    return removeNamespace(this.#native, this.namespacePath(containerId))
  }

  /** Puts a container on a bridge; the MAC that it has there. @throws NetlinkError */
  async connect(containerId: string, cable: Cable): Promise<string> {
    const { name, device, cidr } = cable
    const bridge = await findLink(this.#socket, cable.bridge)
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
    // Where bridged packets pass the host's filters, who asks for his own port is sent back by it.
    const port = await findLink(this.#socket, name)
    if (port !== undefined) {
      await this.#socket.request(setBridgePort(port.index, { hairpin: true }))
    }
    await this.#socket.request(setLink(name, { up: true }))
    await this.#inside(containerId, async (inside) => {
      await disableLinkLocal(inside, device)
      await inside.request(setLink(device, { up: true }))
      const link = (await findLink(inside, device))?.index ?? 0
      await inside.request(setAddress({ link, prefix: cidr }))
    })
    return macAddress
  }

  /** Leads what a container sends outside by this address. @throws NetlinkError */
  async setGateway(
    containerId: string,
    { device, gateway }: { readonly device: string; readonly gateway: string },
  ): Promise<void> {
    await this.#inside(containerId, async (inside) => {
      const link = (await findLink(inside, device))?.index ?? 0
      await inside.request(setRoute({ destination: EVERYWHERE, gateway, link, onlink: true }))
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#socket[Symbol.asyncDispose]()
  }

  async #inside(
    containerId: string,
    act: (inside: NetlinkSocket) => Promise<unknown>,
  ): Promise<void> {
    const netns = this.namespacePath(containerId)
    await using inside = await NetlinkSocket.open(this.#native, { protocol: 'route', netns })
    await act(inside)
  }

  /** Ours have an address that follows from the name. */
  async #isForeign(name: string): Promise<boolean> {
    const found = await findLink(this.#socket, name)
    return found !== undefined && found.macAddress !== bridgeMac(name)
  }

  async #deviceNames(): Promise<ReadonlyMap<number, string>> {
    const links = (await this.#socket.dump(dumpLinks())).map(decodeLink)
    return new Map(links.map(({ index, name }) => [index, name]))
  }

  /** Those of the main table, and what leads somewhere in tables of VPNs. */
  async #routes(): Promise<ReturnType<typeof decodeRoute>[]> {
    const all = (await this.#socket.dump(dumpRoutes({ family: 'ipv4' }))).map(decodeRoute)
    return all.filter(({ table, type }) => table === TABLE_MAIN || type === 'unicast')
  }

  /** What passes a larger one would be cut, or lost where somebody drops the kernel's complaint. */
  async #mtuOutside(): Promise<number> {
    const route = (await this.#routes()).find(
      ({ destination, table }) => destination === EVERYWHERE && table === TABLE_MAIN,
    )
    if (route?.link === undefined) return MTU_DEFAULT
    const links = (await this.#socket.dump(dumpLinks())).map(decodeLink)
    const mtu = links.find(({ index }) => index === route.link)?.mtu ?? MTU_DEFAULT
    return Math.min(mtu, MTU_DEFAULT)
  }
}
