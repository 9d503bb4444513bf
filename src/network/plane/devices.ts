/**
 * The plane's devices and their addresses: the bridge that this node's tasks are ports of, the
 * VXLAN device to the other nodes, and the one whose frames are encrypted on the way there. Made
 * when they are not there, corrected when they differ; a device of that name that is something else
 * is not touched.
 *
 * The bridge has a MAC of its own (else it takes its ports', and tasks would send to a MAC that is
 * gone), and no device makes a link-local address: what answers there is what we put there.
 */
import { SwarmError } from '../../base/errors.ts'
import { decodeLink } from '../netlink/rtnetlink/link-reply.ts'
import type { Link } from '../netlink/rtnetlink/link-reply.ts'
import { deleteLink, dumpLinks, getLink, newLink, setLink } from '../netlink/rtnetlink/link.ts'
import type { LinkChanges, LinkKind } from '../netlink/rtnetlink/link.ts'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { TABLE_LOCAL } from '../netlink/rtnetlink/route-layout.ts'
import {
  decodeAddress,
  decodeRoute,
  deleteAddress,
  dumpAddresses,
  dumpRoutes,
  setAddress,
} from '../netlink/rtnetlink/route.ts'
import type { LinkAddress, Route } from '../netlink/rtnetlink/route.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import type { ForeignAddress } from './conflicts.ts'
import { difference } from './difference.ts'
import { ipv6Of } from '../../store/ipv6.ts'
import { kernelNames, bridgeMac, nodeMac } from '../../host/kernel-names.ts'
import type { WantedPlane, WireguardPeers } from './desired-plane.ts'

/** Bytes that VXLAN puts around a packet: Ethernet, VXLAN, UDP, and the underlay's IP header. */
export const OVERHEAD_BYTES = { ipv4: 50, ipv6: 70 } as const
/** MTU of an underlay that this host does not have itself: it is behind address translation. */
const UNDERLAY_MTU_DEFAULT = 1_500
const IPV6_ALL = 128

/** The devices as they are now. */
export interface PlaneDevices {
  readonly bridge: Link
  /** Undefined: no other node can be reached by it. */
  readonly vxlan: Link | undefined
  /** Undefined: no network is encrypted, or this node cannot encrypt any. */
  readonly encrypted: Link | undefined
  /** The device inside WireGuard, and who is reached by it; absent: there is none. */
  readonly wireguard?: { readonly inner: Link; readonly peers: WireguardPeers } | undefined
  /** MTU of the overlay; tasks' devices have it, too. */
  readonly mtu: number
  /** Requests that were needed. */
  readonly changes: number
}

/** The device of this name, if there is one. @throws NetlinkError */
export async function findLink(socket: NetlinkSocket, name: string): Promise<Link | undefined> {
  try {
    const [message] = await socket.request(getLink(name))
    return message === undefined ? undefined : decodeLink(message)
  } catch (error) {
    if (isNetlinkError(error, 'ENODEV')) return undefined
    throw error
  }
}

/** Deletes the device of this name, if there is one. @throws NetlinkError */
export async function deleteDevice(socket: NetlinkSocket, name: string): Promise<void> {
  try {
    await socket.request(deleteLink(name))
  } catch (error) {
    if (isNetlinkError(error, 'ENODEV')) return
    // The kernel looks at rights first: who has none may have nothing to delete.
    const isThere = !isNetlinkError(error, 'EPERM') || (await findLink(socket, name)) !== undefined
    if (isThere) throw error
  }
}

/** Makes the devices so. @throws NetlinkError, FAILED_PRECONDITION */
export async function ensureDevices(
  socket: NetlinkSocket,
  wanted: WantedPlane,
): Promise<PlaneDevices> {
  const names = kernelNames(wanted.nodeId)
  const underlay = await underlayOf(socket, wanted)
  const macAddress = bridgeMac(wanted.nodeId)
  const bridge = await ensureDevice(socket, {
    name: names.bridge,
    kind: { kind: 'bridge', multicastSnooping: false, callIptables: false },
    values: { mtu: underlay.mtu, macAddress },
  })
  const vxlan = await ensureVxlan(socket, wanted, underlay)
  const changes = bridge.changes + vxlan.changes
  const { mtu } = underlay
  return { bridge: bridge.link, vxlan: vxlan.link, encrypted: undefined, mtu, changes }
}

/**
 * Makes the device so that carries frames to be encrypted; `open` makes it when it is not there.
 * @throws NetlinkError
 */
export async function ensureEncrypted(
  socket: NetlinkSocket,
  { wanted, mtu }: { readonly wanted: WantedPlane; readonly mtu: number },
  open: (name: string) => Promise<void>,
): Promise<EnsuredDevice> {
  const { encrypted: name } = kernelNames(wanted.nodeId)
  await open(name)
  await withoutLinkLocal(socket, name)
  const link = await findLink(socket, name)
  if (link === undefined) throw goneDevice(name)
  return correctDevice(socket, link, { mtu, macAddress: nodeMac(wanted.nodeId) })
}

/** Gives the devices their addresses and no others; how many changed. @throws NetlinkError */
export async function ensureAddresses(
  socket: NetlinkSocket,
  wanted: WantedPlane,
  { bridge, vxlan, encrypted, wireguard }: PlaneDevices,
): Promise<number> {
  const { gateway, tunnelAddress, ipv6Prefix } = wanted
  const ipv6 = (address: string): string[] =>
    ipv6Prefix === undefined ? [] : [`${ipv6Of(ipv6Prefix, address)}/${IPV6_ALL}`]
  const bits = wanted.subnet.split('/')[1] ?? '32'
  const alone = (address: string): string[] => [`${address}/32`, ...ipv6(address)]
  // What is masqueraded has its device's address: answers to the tunnel's go by the tunnel alone.
  const want = [
    { link: bridge, prefixes: [`${gateway}/${bits}`, ...ipv6(gateway)] },
    { link: vxlan, prefixes: alone(tunnelAddress) },
    { link: encrypted, prefixes: alone(gateway) },
    { link: wireguard?.inner, prefixes: alone(gateway) },
  ].flatMap(({ link, prefixes }) =>
    link === undefined ? [] : prefixes.map((prefix) => ({ link: link.index, prefix })),
  )
  const ours = [bridge, vxlan, encrypted, wireguard?.inner].map((link) => link?.index)
  const all = (await socket.dump(dumpAddresses())).map(decodeAddress)
  const have = all.filter(({ link }) => ours.includes(link))
  const { missing, surplus } = difference(have, want, { have: addressTextOf, want: addressTextOf })
  // An older daemon's bridge may have a link-local address: it goes with the others.
  const requests: NetlinkRequest[] = [...surplus.map(deleteAddress), ...missing.map(setAddress)]
  for (const request of requests) await socket.request(request)
  return requests.length
}

/**
 * Addresses on devices that are not the plane's, and what is reached there without a gateway.
 * @throws NetlinkError
 */
export async function foreignAddresses(
  socket: NetlinkSocket,
  nodeId: string,
): Promise<ForeignAddress[]> {
  const { bridge, vxlan, encrypted, inWireguard } = kernelNames(nodeId)
  const links = (await socket.dump(dumpLinks())).map(decodeLink)
  const names = new Map(links.map(({ index, name }) => [index, name]))
  const addresses = (await socket.dump(dumpAddresses())).map(decodeAddress)
  const routes = (await socket.dump(dumpRoutes({ family: 'ipv4' }))).map(decodeRoute)
  const all = [
    ...addresses,
    ...routes.filter(isOnLink).map(({ link = 0, destination: prefix }) => {
      return { link, prefix, isRoute: true }
    }),
  ]
  return all.flatMap(({ link, ...one }) => {
    const device = names.get(link) ?? String(link)
    return [bridge, vxlan, encrypted, inWireguard].includes(device) ? [] : [{ device, ...one }]
  })
}

function isOnLink({ type, table, gateway, link }: Route): boolean {
  const isUnicast = type === 'unicast' && table !== TABLE_LOCAL
  return isUnicast && gateway === undefined && link !== undefined
}

/** The kernel's kinds of the plane's devices. */
const DEVICE_KINDS = {
  encrypted: 'tun',
  vxlan: 'vxlan',
  bridge: 'bridge',
  wireguard: 'wireguard',
  inWireguard: 'vxlan',
} as const

/**
 * Removes devices, default all but WireGuard's, and what the kernel has on them; whether any was
 * there.
 */
export async function removeDevices(
  socket: NetlinkSocket,
  nodeId: string,
  which: readonly (keyof typeof DEVICE_KINDS)[] = ['encrypted', 'vxlan', 'bridge'],
): Promise<boolean> {
  const names = kernelNames(nodeId)
  let removed = false
  for (const one of which) {
    const link = await findLink(socket, names[one])
    if (link?.kind !== DEVICE_KINDS[one]) continue
    await socket.request(deleteLink(link.index))
    removed = true
  }
  return removed
}

/** No link-local address by itself. On a kernel without IPv6 there is nothing to prevent. */
export async function withoutLinkLocal(socket: NetlinkSocket, name: string): Promise<void> {
  try {
    await socket.request(setLink(name, { linkLocalAddress: false }))
  } catch (error) {
    if (!isNetlinkError(error, 'EAFNOSUPPORT', 'EOPNOTSUPP', 'EINVAL')) throw error
  }
}

interface Underlay {
  /** Whether the address that this node advertises is one of this host's. */
  readonly isLocal: boolean
  /** What a packet of the overlay may have. */
  readonly mtu: number
}

async function underlayOf(socket: NetlinkSocket, wanted: WantedPlane): Promise<Underlay> {
  const { underlayAddress } = wanted.vxlan
  const addresses = (await socket.dump(dumpAddresses())).map(decodeAddress)
  const found = addresses.find(({ prefix }) => prefix.split('/')[0] === underlayAddress)
  const [message] = found === undefined ? [] : await socket.request(getLink(found.link))
  const underlayMtu = message === undefined ? UNDERLAY_MTU_DEFAULT : decodeLink(message).mtu
  const overhead = OVERHEAD_BYTES[underlayAddress?.includes(':') === true ? 'ipv6' : 'ipv4']
  return { isLocal: found !== undefined, mtu: underlayMtu - overhead }
}

interface DeviceValues {
  readonly mtu: number
  /** Absent: its kind has none. */
  readonly macAddress?: string
}

/** A device that is to be there. */
interface WantedDevice {
  readonly name: string
  readonly kind: LinkKind
  readonly values: DeviceValues
  /** Whether a device that is there can be kept; else it is made anew. */
  readonly isSame?: (link: Link) => boolean
}

/** A device that is there. */
interface EnsuredDevice {
  readonly link: Link
  readonly changes: number
}

/** Makes a device, or corrects it. @throws NetlinkError, FAILED_PRECONDITION */
export async function ensureDevice(
  socket: NetlinkSocket,
  wanted: WantedDevice,
): Promise<EnsuredDevice> {
  const { name, kind, values, isSame } = wanted
  const found = await findLink(socket, name)
  if (found !== undefined && found.kind !== kind.kind) {
    const what = `device "${name}": exists and is not a ${kind.kind}; rename or delete it`
    throw new SwarmError('FAILED_PRECONDITION', what)
  }
  if (found === undefined || isSame?.(found) === false) {
    if (found !== undefined) await socket.request(deleteLink(found.index))
    return makeDevice(socket, wanted)
  }
  return correctDevice(socket, found, values)
}

async function correctDevice(
  socket: NetlinkSocket,
  found: Link,
  values: DeviceValues,
): Promise<EnsuredDevice> {
  const { macAddress } = values
  const changes: LinkChanges = {
    ...(found.mtu === values.mtu ? {} : { mtu: values.mtu }),
    ...(macAddress === undefined || found.macAddress === macAddress ? {} : { macAddress }),
    ...(found.isUp ? {} : { up: true }),
  }
  if (Object.keys(changes).length === 0) return { link: found, changes: 0 }
  await socket.request(setLink(found.index, changes))
  return { link: { ...found, ...values, isUp: true }, changes: 1 }
}

/** It comes up last: the kernel makes a link-local address when it does. */
async function makeDevice(socket: NetlinkSocket, wanted: WantedDevice): Promise<EnsuredDevice> {
  const { name, kind, values } = wanted
  await socket.request(newLink({ name, ...values, up: false }, kind))
  await withoutLinkLocal(socket, name)
  await socket.request(setLink(name, { up: true }))
  const link = await findLink(socket, name)
  if (link !== undefined) return { link, changes: 3 }
  throw goneDevice(name)
}

function goneDevice(name: string): SwarmError {
  return new SwarmError('FAILED_PRECONDITION', `device "${name}": another program is deleting it`)
}

async function ensureVxlan(
  socket: NetlinkSocket,
  wanted: WantedPlane,
  underlay: Underlay,
): Promise<{ readonly link: Link | undefined; readonly changes: number }> {
  const { id, port, macAddress, underlayAddress } = wanted.vxlan
  if (underlayAddress === undefined) return { link: undefined, changes: 0 }
  const local = underlay.isLocal ? { local: underlayAddress } : {}
  return ensureDevice(socket, {
    name: kernelNames(wanted.nodeId).vxlan,
    kind: { kind: 'vxlan', id, port, learning: false, ...local },
    values: { mtu: underlay.mtu, macAddress },
    isSame: ({ vxlan }) =>
      vxlan?.id === id &&
      vxlan.port === port &&
      vxlan.learning !== true &&
      vxlan.local === local.local,
  })
}

function addressTextOf({ link, prefix }: LinkAddress): string {
  return `${link} ${prefix}`
}
