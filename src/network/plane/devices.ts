/**
 * Manages the data plane's devices and their addresses: the bridge that this node's tasks attach
 * to, the VXLAN device that leads to other nodes, and the device whose frames are sent encrypted.
 * Missing devices are created, and devices with the wrong settings are corrected. A device that has
 * one of these names but is of another kind is left alone.
 *
 * The bridge has a fixed MAC address. Otherwise it would take the address of one of its ports, and
 * tasks could end up sending to an address that no longer exists. No device gets a link-local
 * address, so the node only answers on the addresses that we assign.
 */
import { SwarmError } from '../../base/errors.ts'
import { decodeLink, type Link } from '../netlink/rtnetlink/link-reply.ts'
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
  routeProtocolOf,
  setAddress,
} from '../netlink/rtnetlink/route.ts'
import type { LinkAddress, Route } from '../netlink/rtnetlink/route.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import type { ForeignAddress } from './conflicts.ts'
import { difference } from './difference.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { ROUTE_PROTOCOL, kernelNames, bridgeMac, nodeMac } from '../../host/kernel-names.ts'
import type { DesiredDataPlane, WireguardPeers } from './desired-plane.ts'

/** VXLAN encapsulation overhead: the Ethernet, VXLAN, UDP and underlay IP headers. */
export const OVERHEAD_BYTES = { ipv4: 50, ipv6: 70 } as const
/**
 * The MTU assumed when the underlay address is not on this host, because the host is behind NAT.
 */
const UNDERLAY_MTU_DEFAULT = 1_500
const IPV6_HOST_PREFIX_BITS = 128

/** The current state of the devices. */
export interface DataPlaneDevices {
  readonly bridge: Link
  /** Undefined if this node has no usable underlay address. */
  readonly vxlan: Link | undefined
  /** Undefined if no network is encrypted or this node cannot encrypt. */
  readonly encrypted: Link | undefined
  /** The VXLAN device inside WireGuard and the peers that it reaches, if WireGuard is in use. */
  readonly wireguard?: { readonly inner: Link; readonly peers: WireguardPeers } | undefined
  /** MTU of the overlay and of the tasks' devices. */
  readonly mtu: number
  /** Number of requests that were sent. */
  readonly changes: number
}

/** Returns the named device, or undefined if it does not exist. @throws NetlinkError */
export async function findLink(socket: NetlinkSocket, name: string): Promise<Link | undefined> {
  try {
    const [message] = await socket.request(getLink(name))
    return message === undefined ? undefined : decodeLink(message)
  } catch (error) {
    if (isNetlinkError(error, 'ENODEV')) return undefined
    throw error
  }
}

/** Deletes the named device if it exists. @throws NetlinkError */
export async function deleteDevice(socket: NetlinkSocket, name: string): Promise<void> {
  try {
    await socket.request(deleteLink(name))
  } catch (error) {
    if (isNetlinkError(error, 'ENODEV')) return
    // The kernel checks permissions first, so EPERM does not mean that the device exists.
    const mayExist = !isNetlinkError(error, 'EPERM') || (await findLink(socket, name)) !== undefined
    if (mayExist) throw error
  }
}

/** Creates or corrects the bridge and VXLAN devices. @throws NetlinkError, FAILED_PRECONDITION */
export async function ensureDevices(
  socket: NetlinkSocket,
  desired: DesiredDataPlane,
): Promise<DataPlaneDevices> {
  const names = kernelNames(desired.nodeId)
  const underlay = await findUnderlay(socket, desired)
  const macAddress = bridgeMac(desired.nodeId)
  const bridge = await ensureDevice(socket, {
    name: names.bridge,
    kind: { kind: 'bridge', multicastSnooping: false, callIptables: false },
    values: { mtu: underlay.mtu, macAddress },
  })
  const vxlan = await ensureVxlan(socket, desired, underlay)
  const changes = bridge.changes + vxlan.changes
  const { mtu } = underlay
  return { bridge: bridge.link, vxlan: vxlan.link, encrypted: undefined, mtu, changes }
}

/**
 * Configures the device whose frames are encrypted. `open` creates it if necessary.
 * @throws NetlinkError
 */
export async function ensureEncryptedDevice(
  socket: NetlinkSocket,
  { desired, mtu }: { readonly desired: DesiredDataPlane; readonly mtu: number },
  open: (name: string) => Promise<void>,
): Promise<EnsuredDevice> {
  const { encrypted: name } = kernelNames(desired.nodeId)
  await open(name)
  const link = await findLink(socket, name)
  if (link === undefined) throw deviceVanishedError(name)
  // The setting applies when the device comes up. Repeating it later would only cause an event.
  if (!link.isUp) await disableLinkLocal(socket, name)
  return correctDevice(socket, link, { mtu, macAddress: nodeMac(desired.nodeId) })
}

/**
 * Assigns the devices' addresses and removes any others. Returns the number of changes.
 * @throws NetlinkError
 */
export async function ensureAddresses(
  socket: NetlinkSocket,
  desired: DesiredDataPlane,
  { bridge, vxlan, encrypted, wireguard }: DataPlaneDevices,
): Promise<number> {
  const { gateway, tunnelAddress, ipv6Prefix } = desired
  const ipv6 = (address: string): string[] =>
    ipv6Prefix === undefined
      ? []
      : [`${toIpv6Address(ipv6Prefix, address)}/${IPV6_HOST_PREFIX_BITS}`]
  const bits = desired.subnet.split('/')[1] ?? '32'
  const hostPrefixes = (address: string): string[] => [`${address}/32`, ...ipv6(address)]
  // The encrypting devices get the gateway address instead of the tunnel address. Masqueraded
  // packets take the address of their device, and replies to the tunnel address would only travel
  // through the unencrypted tunnel.
  const expected = [
    { link: bridge, prefixes: [`${gateway}/${bits}`, ...ipv6(gateway)] },
    { link: vxlan, prefixes: hostPrefixes(tunnelAddress) },
    { link: encrypted, prefixes: hostPrefixes(gateway) },
    { link: wireguard?.inner, prefixes: hostPrefixes(gateway) },
  ].flatMap(({ link, prefixes }) =>
    link === undefined ? [] : prefixes.map((prefix) => ({ link: link.index, prefix })),
  )
  const ours = [bridge, vxlan, encrypted, wireguard?.inner].map((link) => link?.index)
  const all = (await socket.dump(dumpAddresses())).map(decodeAddress)
  const current = all.filter(({ link }) => ours.includes(link))
  const { missing, surplus } = difference(current, expected, {
    current: addressKey,
    expected: addressKey,
  })
  // This also removes a link-local address that an older daemon may have left on the bridge.
  const requests: NetlinkRequest[] = [...surplus.map(deleteAddress), ...missing.map(setAddress)]
  for (const request of requests) await socket.request(request)
  return requests.length
}

/**
 * Lists the addresses and on-link routes of all devices that do not belong to the data plane.
 * @throws NetlinkError
 */
export async function listForeignAddresses(
  socket: NetlinkSocket,
  nodeId: string,
): Promise<ForeignAddress[]> {
  const { bridge, vxlan, encrypted, inWireguard } = kernelNames(nodeId)
  const links = (await socket.dump(dumpLinks())).map(decodeLink)
  const names = new Map(links.map(({ index, name }) => [index, name]))
  const addresses = (await socket.dump(dumpAddresses())).map(decodeAddress)
  // Skein's own routes are the majority in a large swarm, and not worth decoding.
  const routes = (await socket.dump(dumpRoutes({ family: 'ipv4' })))
    .filter((message) => routeProtocolOf(message) !== ROUTE_PROTOCOL)
    .map(decodeRoute)
  const all = [
    ...addresses,
    ...routes.filter(isOnLink).map(({ link = 0, destination: prefix }) => {
      return { link, prefix, isRoute: true }
    }),
  ]
  return all.flatMap(({ link, ...entry }) => {
    const device = names.get(link) ?? String(link)
    return [bridge, vxlan, encrypted, inWireguard].includes(device) ? [] : [{ device, ...entry }]
  })
}

function isOnLink({ type, table, gateway, link }: Route): boolean {
  const isUnicast = type === 'unicast' && table !== TABLE_LOCAL
  return isUnicast && gateway === undefined && link !== undefined
}

/** The kernel's link kind for each of the data plane's devices. */
const DEVICE_KINDS = {
  encrypted: 'tun',
  vxlan: 'vxlan',
  bridge: 'bridge',
  wireguard: 'wireguard',
  inWireguard: 'vxlan',
} as const

/**
 * Removes devices (by default all except WireGuard's) and the kernel state attached to them.
 * Returns whether any existed.
 */
export async function removeDevices(
  socket: NetlinkSocket,
  nodeId: string,
  devices: readonly (keyof typeof DEVICE_KINDS)[] = ['encrypted', 'vxlan', 'bridge'],
): Promise<boolean> {
  const names = kernelNames(nodeId)
  let removed = false
  for (const entry of devices) {
    const link = await findLink(socket, names[entry])
    if (link?.kind !== DEVICE_KINDS[entry]) continue
    await socket.request(deleteLink(link.index))
    removed = true
  }
  return removed
}

/** Disables automatic link-local addresses. Does nothing on a kernel without IPv6. */
export async function disableLinkLocal(socket: NetlinkSocket, name: string): Promise<void> {
  try {
    await socket.request(setLink(name, { linkLocalAddress: false }))
  } catch (error) {
    if (!isNetlinkError(error, 'EAFNOSUPPORT', 'EOPNOTSUPP', 'EINVAL')) throw error
  }
}

interface Underlay {
  /** Whether this node's advertised address is assigned to this host. */
  readonly isLocal: boolean
  /** The largest packet that the overlay can carry. */
  readonly mtu: number
}

async function findUnderlay(socket: NetlinkSocket, desired: DesiredDataPlane): Promise<Underlay> {
  const { underlayAddress } = desired.vxlan
  const addresses = (await socket.dump(dumpAddresses())).map(decodeAddress)
  const found = addresses.find(({ prefix }) => prefix.split('/')[0] === underlayAddress)
  const [message] = found === undefined ? [] : await socket.request(getLink(found.link))
  const underlayMtu = message === undefined ? UNDERLAY_MTU_DEFAULT : decodeLink(message).mtu
  const overhead = OVERHEAD_BYTES[underlayAddress?.includes(':') === true ? 'ipv6' : 'ipv4']
  return { isLocal: found !== undefined, mtu: underlayMtu - overhead }
}

interface DeviceValues {
  readonly mtu: number
  /** Undefined for device kinds that have no MAC address. */
  readonly macAddress?: string
}

interface DesiredDevice {
  readonly name: string
  readonly kind: LinkKind
  readonly values: DeviceValues
  /** Whether an existing device can be kept. If not, it is recreated. */
  readonly isSame?: (link: Link) => boolean
}

interface EnsuredDevice {
  readonly link: Link
  readonly changes: number
}

/** Creates or corrects a device. @throws NetlinkError, FAILED_PRECONDITION */
export async function ensureDevice(
  socket: NetlinkSocket,
  desired: DesiredDevice,
): Promise<EnsuredDevice> {
  const { name, kind, values, isSame } = desired
  const found = await findLink(socket, name)
  if (found !== undefined && found.kind !== kind.kind) {
    const message = `device "${name}" exists and is not a ${kind.kind}; rename or delete it`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
  if (found === undefined || isSame?.(found) === false) {
    if (found !== undefined) await socket.request(deleteLink(found.index))
    return createDevice(socket, desired)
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

/**
 * Creates a device. It is brought up last, after link-local addresses have been disabled, because
 * the kernel would add one at that moment.
 */
async function createDevice(socket: NetlinkSocket, desired: DesiredDevice): Promise<EnsuredDevice> {
  const { name, kind, values } = desired
  await socket.request(newLink({ name, ...values, up: false }, kind))
  await disableLinkLocal(socket, name)
  await socket.request(setLink(name, { up: true }))
  const link = await findLink(socket, name)
  if (link !== undefined) return { link, changes: 3 }
  throw deviceVanishedError(name)
}

function deviceVanishedError(name: string): SwarmError {
  return new SwarmError('FAILED_PRECONDITION', `device "${name}": another program is deleting it`)
}

async function ensureVxlan(
  socket: NetlinkSocket,
  desired: DesiredDataPlane,
  underlay: Underlay,
): Promise<{ readonly link: Link | undefined; readonly changes: number }> {
  const { id, port, macAddress, underlayAddress } = desired.vxlan
  if (underlayAddress === undefined) return { link: undefined, changes: 0 }
  const local = underlay.isLocal ? { local: underlayAddress } : {}
  return ensureDevice(socket, {
    name: kernelNames(desired.nodeId).vxlan,
    kind: { kind: 'vxlan', id, port, learning: false, ...local },
    values: { mtu: underlay.mtu, macAddress },
    isSame: ({ vxlan }) =>
      vxlan?.id === id &&
      vxlan.port === port &&
      vxlan.learning !== true &&
      vxlan.local === local.local,
  })
}

function addressKey({ link, prefix }: LinkAddress): string {
  return `${link} ${prefix}`
}
