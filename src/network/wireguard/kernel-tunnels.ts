/**
 * This node's WireGuard tunnels in the kernel: the device, its peers, the rules around it, and the
 * VXLAN device inside. Which tasks' packets take them is the matter of the plane's routes.
 *
 * The private key is made with the device and kept nowhere else, so each boot has a new one. Of a
 * node that the wanted plane says nothing about, the kernel keeps what it has: a daemon that starts
 * again interrupts nothing.
 */
import { randomBytes } from 'node:crypto'
import { kernelNames } from '../../host/kernel-names.ts'
import { resolveFamily } from '../netlink/generic/generic.ts'
import type { Link } from '../netlink/rtnetlink/link-reply.ts'
import type { Native } from '../../host/addon.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { TABLE_MAIN } from '../netlink/rtnetlink/route-layout.ts'
import { deleteRoute, setAddress, setRoute } from '../netlink/rtnetlink/route.ts'
import type { Route } from '../netlink/rtnetlink/route.ts'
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
import { KernelRules } from '../nft/kernel-rules.ts'
import type { NftTarget } from '../nft/kernel-rules.ts'
import { OVERHEAD_BYTES, ensureDevice, removeDevices } from '../plane/devices.ts'
import { difference } from '../plane/difference.ts'
import { ROUTE_PROTOCOL, routeKey, listRoutes } from '../plane/routes.ts'
import type { DesiredPlane, WireguardPeers } from '../plane/desired-plane.ts'
import { endOf, innerIdOf, portOf } from './layout.ts'
import { wireguardRules, wireguardTable } from './rules.ts'

/** Bytes that WireGuard puts around a packet beyond those of VXLAN. */
const MORE_OVERHEAD_BYTES = 10
/** A device with a smaller MTU has no IPv6 (RFC 8200). */
const MTU_MIN = 1_280

/** The tunnels as they are now. */
export interface Tunnels {
  /** This node's public key. */
  readonly key: string
  /** Largest packet between two ends. */
  readonly mtu: number
  /** The VXLAN device inside. */
  readonly inner: Link
  readonly peers: WireguardPeers
}

/** Where tunnels are made. */
interface TunnelsPlace {
  readonly native: Native
  readonly route: NetlinkSocket
  readonly nft: NftTarget
}

/** Makes and removes the tunnels. Calls must not overlap. */
export class KernelTunnels {
  readonly #place: TunnelsPlace
  #isAbsent = false
  /** The host that each key was given; WireGuard follows a peer behind NAT from there by itself. */
  #hosts: ReadonlyMap<string, string | undefined> = new Map()

  constructor(place: TunnelsPlace) {
    this.#place = place
  }

  /**
   * Makes them so beside a plain overlay of this MTU. Undefined: the kernel has no WireGuard, or
   * there is no use for it. @throws NetlinkError, RUNTIME_FAILED, FAILED_PRECONDITION
   */
  async ensure(wanted: DesiredPlane, overlayMtu: number): Promise<Tunnels | undefined> {
    const mtu = overlayMtu - MORE_OVERHEAD_BYTES
    const isUseful = wanted.peers.length > 0 && mtu - OVERHEAD_BYTES.ipv4 >= MTU_MIN
    const outer = isUseful ? await this.#ensureOuter(wanted, mtu) : undefined
    if (outer === undefined) return undefined
    const { native, nft, route } = this.#place
    const rules = wireguardRules(wanted)
    const table = new KernelRules(nft, rules)
    if (!(await table.areCurrent())) await table.load(rules.script)
    await using socket = await NetlinkSocket.open(native, { protocol: 'generic', netns: nft.netns })
    const ref = { family: (await resolveFamily(socket, WIREGUARD_FAMILY)).id, link: outer.index }
    const device = await keyedDevice(socket, ref, portOf(wanted))
    const inner = await ensureInner(route, wanted, outer)
    const routes = await listRoutes(route, { family: 'ipv4', protocol: ROUTE_PROTOCOL })
    const byLink = Map.groupBy(routes, ({ link }) => link)
    const peers = peersOf(wanted, device, byLink.get(inner.index) ?? [])
    await this.#ensurePeers(socket, { ref, device, wanted, peers })
    await ensureEnds(route, wanted, { link: outer.index, have: byLink.get(outer.index) ?? [] })
    return { key: device.key ?? '', mtu, inner, peers }
  }

  /** Removes them, if they are there. @throws NetlinkError */
  async remove(nodeId: string): Promise<void> {
    const { route, nft } = this.#place
    await removeDevices(route, nodeId, ['inWireguard', 'wireguard'])
    const table = new KernelRules(nft, {
      table: wireguardTable(nodeId),
      versionSet: '',
      ruleCount: 0,
    })
    if (await table.tableExists()) await table.remove()
  }

  async #ensureOuter({ nodeId }: DesiredPlane, mtu: number): Promise<Link | undefined> {
    if (this.#isAbsent) return undefined
    const { wireguard: name } = kernelNames(nodeId)
    try {
      const device = { name, kind: { kind: 'wireguard' }, values: { mtu } } as const
      return (await ensureDevice(this.#place.route, device)).link
    } catch (error) {
      if (!isNetlinkError(error, 'EOPNOTSUPP')) throw error
      this.#isAbsent = true
      return undefined
    }
  }

  async #ensurePeers(
    socket: NetlinkSocket,
    about: {
      readonly ref: WireguardRef
      readonly device: WireguardDevice
      readonly wanted: DesiredPlane
      readonly peers: WireguardPeers
    },
  ): Promise<void> {
    const { ref, device, wanted, peers } = about
    const have = new Map(device.peers.map(({ key, address }) => [key, address]))
    const hosts = new Map<string, string | undefined>()
    for (const peer of wanted.peers) {
      const { key, isOpen } = peers.get(peer.nodeId) ?? {}
      if (key === undefined) continue
      const [address, host] = [endOf(peer), peer.underlayAddress]
      hosts.set(key, host)
      const isFound = isOpen === true && (this.#hosts.get(key) ?? host) === host
      if (have.get(key) === address && isFound) continue
      await socket.request(setWireguardPeer(ref, { key, address }, { host, port: portOf(wanted) }))
    }
    for (const key of have.keys()) {
      if (!hosts.has(key)) await socket.request(deleteWireguardPeer(ref, key))
    }
    this.#hosts = hosts
  }
}

async function keyedDevice(
  socket: NetlinkSocket,
  ref: WireguardRef,
  port: number,
): Promise<WireguardDevice> {
  const found = decodeWireguard(await socket.dump(dumpWireguard(ref)))
  if (found.key !== undefined && found.port === port) return found
  await socket.request(setWireguard(ref, { privateKey: randomBytes(KEY_BYTES), port }))
  return decodeWireguard(await socket.dump(dumpWireguard(ref)))
}

/** Bound to the outer device: whatever routes say, its packets leave by no other. */
async function ensureInner(route: NetlinkSocket, wanted: DesiredPlane, outer: Link): Promise<Link> {
  const { port, macAddress } = wanted.vxlan
  const [id, local] = [innerIdOf(wanted), endOf(wanted)]
  const { link } = await ensureDevice(route, {
    name: kernelNames(wanted.nodeId).inWireguard,
    kind: { kind: 'vxlan', id, port, local, parent: outer.index },
    values: { mtu: outer.mtu - OVERHEAD_BYTES.ipv4, macAddress },
    isSame: ({ vxlan }) => vxlan?.id === id && vxlan.port === port && vxlan.local === local,
  })
  return link
}

/** What the wanted plane says of each peer, else what the kernel has. */
function peersOf(
  wanted: DesiredPlane,
  device: WireguardDevice,
  innerRoutes: readonly Route[],
): WireguardPeers {
  const keys = new Map(device.peers.map(({ key, address }) => [address, key]))
  const routed = new Set(innerRoutes.map(({ gateway }) => gateway))
  return new Map(
    wanted.peers.map((peer) => {
      const key = keys.get(endOf(peer))
      const found = { key, isOpen: key !== undefined && routed.has(peer.tunnelAddress) }
      return [peer.nodeId, wanted.wireguard?.get(peer.nodeId) ?? found]
    }),
  )
}

/** This node's end, and a route to each other one. */
async function ensureEnds(
  socket: NetlinkSocket,
  wanted: DesiredPlane,
  { link, have }: { readonly link: number; readonly have: readonly Route[] },
): Promise<void> {
  const shared = { type: 'unicast', link, table: TABLE_MAIN, protocol: ROUTE_PROTOCOL } as const
  const want = wanted.peers.map((peer): Route => ({ ...shared, destination: `${endOf(peer)}/32` }))
  const { missing, surplus } = difference(have, want, { current: routeKey, expected: routeKey })
  const own = setAddress({ link, prefix: `${endOf(wanted)}/32` })
  for (const request of [own, ...surplus.map(deleteRoute), ...missing.map(setRoute)]) {
    await socket.request(request)
  }
}
