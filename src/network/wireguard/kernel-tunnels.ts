/**
 * Manages this node's WireGuard tunnels in the kernel: the device, its peers, its nftables rules
 * and the VXLAN device inside it. The data plane's routes decide which task traffic uses the
 * tunnels.
 *
 * The private key is generated with the device and stored nowhere else, so it changes on every
 * boot. If the desired state has no information about a node, the kernel's existing configuration
 * for that node is kept, so a daemon restart interrupts nothing.
 */
import { randomBytes } from 'node:crypto'
import { ROUTE_PROTOCOL, kernelNames } from '../../host/kernel-names.ts'
import { resolveFamily } from '../netlink/generic/generic.ts'
import type { Link } from '../netlink/rtnetlink/link-reply.ts'
import type { Native } from '../../host/addon.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { TABLE_MAIN } from '../netlink/rtnetlink/route-layout.ts'
import {
  decodeAddress,
  deleteRoute,
  dumpAddresses,
  setAddress,
  setRoute,
  type Route,
} from '../netlink/rtnetlink/route.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import {
  KEY_BYTES,
  WIREGUARD_FAMILY,
  decodeWireguard,
  deleteWireguardPeer,
  dumpWireguard,
  setWireguard,
  setWireguardPeer,
} from '../netlink/generic/wireguard.ts'
import type { WireguardDevice, WireguardRef } from '../netlink/generic/wireguard.ts'
import { KernelRules, type NftTarget } from '../nft/kernel-rules.ts'
import { OVERHEAD_BYTES, ensureDevice, removeDevices } from '../plane/devices.ts'
import { difference } from '../plane/difference.ts'
import { routeKey, listRoutes } from '../plane/routes.ts'
import type { DesiredDataPlane, WireguardPeers } from '../plane/desired-plane.ts'
import { wireguardAddress, innerVxlanId, wireguardPort } from './layout.ts'
import { wireguardRules, wireguardTable } from './rules.ts'

/** WireGuard's encapsulation overhead beyond that of VXLAN. */
const EXTRA_OVERHEAD_BYTES = 10
/** IPv6 requires at least this MTU (RFC 8200). */
const MTU_MIN = 1_280

/** The current state of the tunnels. */
export interface Tunnels {
  /** This node's public key. */
  readonly key: string
  /** The largest packet that can be sent between two endpoints. */
  readonly mtu: number
  /** The VXLAN device inside WireGuard. */
  readonly inner: Link
  readonly peers: WireguardPeers
}

interface TunnelComponents {
  readonly native: Native
  readonly route: NetlinkSocket
  readonly nft: NftTarget
}

/** Creates and removes the tunnels. Calls must not overlap. */
export class KernelTunnels {
  readonly #components: TunnelComponents
  #isUnsupported = false
  /**
   * The endpoint host configured for each public key. Once the endpoint is set, WireGuard itself
   * tracks the address of a peer behind NAT.
   */
  #hosts: ReadonlyMap<string, string | undefined> = new Map()

  constructor(components: TunnelComponents) {
    this.#components = components
  }

  /**
   * Sets up the tunnels alongside an unencrypted overlay with the given MTU. Returns undefined if
   * the kernel lacks WireGuard or the tunnels would be of no use.
   * @throws NetlinkError, RUNTIME_FAILED, FAILED_PRECONDITION
   */
  async ensure(desired: DesiredDataPlane, overlayMtu: number): Promise<Tunnels | undefined> {
    const mtu = overlayMtu - EXTRA_OVERHEAD_BYTES
    const isUseful = desired.peers.length > 0 && mtu - OVERHEAD_BYTES.ipv4 >= MTU_MIN
    const outer = isUseful ? await this.#ensureOuter(desired, mtu) : undefined
    if (outer === undefined) return undefined
    const { native, nft, route } = this.#components
    const rules = wireguardRules(desired)
    const table = new KernelRules(nft, rules)
    if (!(await table.areCurrent())) await table.load(rules.script)
    await using socket = await NetlinkSocket.open(native, { protocol: 'generic', netns: nft.netns })
    const ref = { family: (await resolveFamily(socket, WIREGUARD_FAMILY)).id, link: outer.index }
    const device = await ensureKey(socket, ref, wireguardPort(desired))
    const inner = await ensureInner(route, desired, outer)
    const routes = await listRoutes(route, { family: 'ipv4', protocol: ROUTE_PROTOCOL })
    const byLink = Map.groupBy(routes, ({ link }) => link)
    const peers = resolvePeers(desired, device, byLink.get(inner.index) ?? [])
    await this.#ensurePeers(socket, { ref, device, desired, peers })
    await ensureAddressing(route, desired, {
      link: outer.index,
      current: byLink.get(outer.index) ?? [],
    })
    return { key: device.key ?? '', mtu, inner, peers }
  }

  /** Removes the tunnels if they exist. @throws NetlinkError */
  async remove(nodeId: string): Promise<void> {
    const { route, nft } = this.#components
    await removeDevices(route, nodeId, ['inWireguard', 'wireguard'])
    const table = new KernelRules(nft, {
      table: wireguardTable(nodeId),
      versionSet: '',
      ruleCount: 0,
    })
    if (await table.tableExists()) await table.remove()
  }

  async #ensureOuter({ nodeId }: DesiredDataPlane, mtu: number): Promise<Link | undefined> {
    if (this.#isUnsupported) return undefined
    const { wireguard: name } = kernelNames(nodeId)
    try {
      const device = { name, kind: { kind: 'wireguard' }, values: { mtu } } as const
      return (await ensureDevice(this.#components.route, device)).link
    } catch (error) {
      if (!isNetlinkError(error, 'EOPNOTSUPP')) throw error
      this.#isUnsupported = true
      return undefined
    }
  }

  async #ensurePeers(
    socket: NetlinkSocket,
    state: {
      readonly ref: WireguardRef
      readonly device: WireguardDevice
      readonly desired: DesiredDataPlane
      readonly peers: WireguardPeers
    },
  ): Promise<void> {
    const { ref, device, desired, peers } = state
    const current = new Map(device.peers.map(({ key, address }) => [key, address]))
    const hosts = new Map<string, string | undefined>()
    for (const peer of desired.peers) {
      const { key, isOpen } = peers.get(peer.nodeId) ?? {}
      if (key === undefined) continue
      const [address, host] = [wireguardAddress(peer), peer.underlayAddress]
      hosts.set(key, host)
      const isEndpointCurrent = isOpen === true && (this.#hosts.get(key) ?? host) === host
      if (current.get(key) === address && isEndpointCurrent) continue
      await socket.request(
        setWireguardPeer(ref, { key, address }, { host, port: wireguardPort(desired) }),
      )
    }
    for (const key of current.keys()) {
      if (!hosts.has(key)) await socket.request(deleteWireguardPeer(ref, key))
    }
    this.#hosts = hosts
  }
}

async function ensureKey(
  socket: NetlinkSocket,
  ref: WireguardRef,
  port: number,
): Promise<WireguardDevice> {
  const found = decodeWireguard(await socket.dump(dumpWireguard(ref)))
  if (found.key !== undefined && found.port === port) return found
  await socket.request(setWireguard(ref, { privateKey: randomBytes(KEY_BYTES), port }))
  return decodeWireguard(await socket.dump(dumpWireguard(ref)))
}

/**
 * Sets up the inner VXLAN device. It is bound to the outer WireGuard device, so its packets cannot
 * leave by another route.
 */
async function ensureInner(
  route: NetlinkSocket,
  desired: DesiredDataPlane,
  outer: Link,
): Promise<Link> {
  const { port, macAddress } = desired.vxlan
  const [id, local] = [innerVxlanId(desired), wireguardAddress(desired)]
  const { link } = await ensureDevice(route, {
    name: kernelNames(desired.nodeId).inWireguard,
    kind: { kind: 'vxlan', id, port, local, parent: outer.index },
    values: { mtu: outer.mtu - OVERHEAD_BYTES.ipv4, macAddress },
    isSame: ({ vxlan }) => vxlan?.id === id && vxlan.port === port && vxlan.local === local,
  })
  return link
}

/** Returns each peer's desired state, falling back to its current state in the kernel. */
function resolvePeers(
  desired: DesiredDataPlane,
  device: WireguardDevice,
  innerRoutes: readonly Route[],
): WireguardPeers {
  const keys = new Map(device.peers.map(({ key, address }) => [address, key]))
  const routed = new Set(innerRoutes.map(({ gateway }) => gateway))
  return new Map(
    desired.peers.map((peer) => {
      const key = keys.get(wireguardAddress(peer))
      const found = { key, isOpen: key !== undefined && routed.has(peer.tunnelAddress) }
      return [peer.nodeId, desired.wireguard?.get(peer.nodeId) ?? found]
    }),
  )
}

/** Assigns this node's WireGuard address and adds a route to each peer's address. */
async function ensureAddressing(
  socket: NetlinkSocket,
  desired: DesiredDataPlane,
  { link, current }: { readonly link: number; readonly current: readonly Route[] },
): Promise<void> {
  const shared = { type: 'unicast', link, table: TABLE_MAIN, protocol: ROUTE_PROTOCOL } as const
  const expected = desired.peers.map((peer): Route => ({
    ...shared,
    destination: `${wireguardAddress(peer)}/32`,
  }))
  const { missing, surplus } = difference(current, expected, {
    current: routeKey,
    expected: routeKey,
  })
  const prefix = `${wireguardAddress(desired)}/32`
  const addresses = (await socket.dump(dumpAddresses(link))).map(decodeAddress)
  const isAssigned = addresses.some((address) => address.link === link && address.prefix === prefix)
  if (!isAssigned) await socket.request(setAddress({ link, prefix }))
  for (const request of [...surplus.map(deleteRoute), ...missing.map(setRoute)]) {
    await socket.request(request)
  }
}
