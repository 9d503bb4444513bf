/**
 * The data plane's routes, neighbours, forwarding entries and routing rules. Each peer gets a route
 * to its subnet, a neighbour and a forwarding entry. It also gets a rule and a table with a default
 * route, for replies to clients that connected through that peer. Each virtual address range gets a
 * local route, with the gateway as the source address for packets that this host sends.
 *
 * With encrypted networks there is a second path to each peer, over a different device. Replies use
 * this path if the client's request arrived on it. Tasks on encrypted networks also use it, through
 * a separate table (`encrypted-tasks.ts`). The path uses the WireGuard device if WireGuard reaches
 * the peer, and the mesh's device otherwise.
 *
 * If the tunnel to a peer is blocked, all traffic for its tasks takes the second path. The peer's
 * tunnel address keeps a route through the tunnel, so that the tunnel can still be probed.
 *
 * The data plane owns the routes on its devices. It also owns the local routes and rules that have
 * its protocol numbers and refer to its gateway or bridge. It never touches any others. Rules match
 * on the input device as well as the mark, because the tunnel's outer packet inherits the mark and
 * would otherwise be routed back into the tunnel.
 */
import { crc32 } from 'node:zlib'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { dumpIfSupported } from '../netlink/optional-dump.ts'
import { decodeRoute, deleteRoute, dumpRoutes, setRoute } from '../netlink/rtnetlink/route.ts'
import type { Route } from '../netlink/rtnetlink/route.ts'
import { TABLE_LOCAL, TABLE_MAIN } from '../netlink/rtnetlink/route-layout.ts'
import { decodeRule, deleteRule, dumpRules, newRule, type Rule } from '../netlink/rtnetlink/rule.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import { wireguardAddress } from '../wireguard/layout.ts'
import type { DataPlaneDevices } from './devices.ts'
import { difference } from './difference.ts'
import { addressInFamily, encryptedHop, enabledFamilies, rangeInFamily } from './families.ts'
import { forwardingRequests, neighbourRequests } from './neighbours.ts'
import { ROUTE_PROTOCOL, RULE_PROTOCOL, kernelNames } from '../../host/kernel-names.ts'
import type { IpFamily } from './plane-elements.ts'
import { ipv4Number } from '../../base/ipv4.ts'
import { encryptedMark, type DesiredDataPlane } from './desired-plane.ts'
import type { DataPlanePeer } from './desired-peers.ts'
import { ADDRESS_BITS } from '../../base/ip-block.ts'

/**
 * The priority of our rules. They come before the rules of VPNs and network plugins, which would
 * send a reply along a different path from its request. Our rules only match packets from our
 * devices or to our subnets.
 */
export const RULE_PRIORITY = 5
const LOOPBACK_LINK = 1
export const DEFAULT_DESTINATION = { ipv4: '0.0.0.0/0', ipv6: '::/0' } as const
/** Every IPv6 route has a metric. This is the kernel's default. */
const IPV6_METRIC = 1024

export type RouteSocket = Pick<NetlinkSocket, 'dump' | 'batch'>

/** The devices that the routes use. */
export type RouteDevices = Pick<DataPlaneDevices, 'bridge' | 'vxlan' | 'encrypted' | 'wireguard'>

/** The outcome of a batch of kernel requests. */
export interface RouteChanges {
  readonly changes: number
  readonly problems: readonly string[]
}

/** Returns the routing table that local tasks on encrypted networks use to reach other nodes. */
export function encryptedTable(desired: Pick<DesiredDataPlane, 'tunnelAddress'>): number {
  return encryptedMark({ mark: ipv4Number(desired.tunnelAddress) })
}

/** Returns the device for the encrypted path to a peer. */
export function encryptedDevice(
  { encrypted, wireguard }: RouteDevices,
  { nodeId }: DataPlanePeer,
): RouteDevices['encrypted'] {
  return wireguard?.peers.get(nodeId)?.isOpen === true ? wireguard.inner : encrypted
}

/** Whether a route uses an encrypting device. */
export function isEncryptedRoute({ encrypted, wireguard }: RouteDevices, { link }: Route): boolean {
  return link !== undefined && (link === encrypted?.index || link === wireguard?.inner.index)
}

/** Updates the neighbours and forwarding entries for all peers. */
export async function ensurePeerNeighbours(
  socket: RouteSocket,
  desired: DesiredDataPlane,
  devices: RouteDevices,
): Promise<RouteChanges> {
  const requests: NetlinkRequest[] = []
  const { vxlan, encrypted, wireguard } = devices
  const neighbours = desired.peers.map((peer) => {
    return { address: peer.tunnelAddress, macAddress: peer.macAddress }
  })
  for (const [device, formatAddress, endpointOf] of [
    [vxlan, addressInFamily, (peer: DataPlanePeer) => peer.underlayAddress],
    [encrypted, encryptedHop, undefined],
    [wireguard?.inner, encryptedHop, wireguardAddress],
  ] as const) {
    if (device === undefined) continue
    const options = { link: device.index, neighbours, formatAddress }
    requests.push(...(await neighbourRequests(socket, desired, options)))
    if (endpointOf === undefined) continue
    requests.push(...(await forwardingRequests(socket, desired, device.index, endpointOf)))
  }
  return sendBatch(socket, requests)
}

/** Updates the routes and the rules for replies for all peers. */
export async function ensurePeerRoutes(
  socket: RouteSocket,
  desired: DesiredDataPlane,
  devices: RouteDevices,
): Promise<RouteChanges> {
  const requests: NetlinkRequest[] = []
  for (const family of enabledFamilies(desired)) {
    requests.push(...(await routeRequests(socket, desired, { family, devices })))
    requests.push(...(await ruleRequests(socket, desired, { family, devices })))
  }
  return sendBatch(socket, requests)
}

/**
 * Installs permanent neighbours for the tasks, so that addresses are never resolved on the wire,
 * where another task could answer. In IPv6 the bridge also has no link-local address to send
 * solicitations from (`ndisc_send_ns`).
 */
export async function ensureTaskNeighbours(
  socket: RouteSocket,
  desired: DesiredDataPlane,
  bridge: { readonly index: number },
): Promise<RouteChanges> {
  const neighbours = desired.tasks.map(({ address, macAddress }) => ({ address, macAddress }))
  const options = { link: bridge.index, neighbours }
  return sendBatch(socket, await neighbourRequests(socket, desired, options))
}

/**
 * Updates the local routes for virtual addresses. They expose every port of the host, so the
 * firewall must be in place first.
 */
export async function ensureVirtualRanges(
  socket: RouteSocket,
  desired: DesiredDataPlane,
): Promise<RouteChanges> {
  const requests: NetlinkRequest[] = []
  for (const family of enabledFamilies(desired)) {
    const source = addressInFamily(desired, family, desired.gateway)
    const expected = desired.virtualRanges.map((range): Route => ({
      type: 'local',
      destination: rangeInFamily(desired, family, range),
      link: LOOPBACK_LINK,
      source,
      table: TABLE_LOCAL,
      protocol: ROUTE_PROTOCOL,
      ...(family === 'ipv6' ? { metric: IPV6_METRIC } : {}),
    }))
    const current = await localRoutes(socket, family, source)
    const { missing, surplus } = difference(current, expected, {
      current: routeKey,
      expected: routeKey,
    })
    requests.push(...surplus.map(deleteRoute), ...missing.map(setRoute))
  }
  return sendBatch(socket, requests)
}

/** Removes the rules and local routes. Other routes disappear with their devices. */
export async function removeRoutes(
  socket: RouteSocket,
  owned: { readonly devices: readonly string[]; readonly gateways: readonly string[] },
): Promise<RouteChanges> {
  const requests: NetlinkRequest[] = []
  for (const family of ['ipv4', 'ipv6'] as const) {
    requests.push(...(await listDataPlaneRules(socket, family, owned.devices)).map(deleteRule))
    for (const gateway of owned.gateways) {
      if (gateway.includes(':') !== (family === 'ipv6')) continue
      requests.push(...(await localRoutes(socket, family, gateway)).map(deleteRoute))
    }
  }
  return sendBatch(socket, requests)
}

/** Sends all requests and reports those that failed. */
export async function sendBatch(
  socket: RouteSocket,
  requests: readonly NetlinkRequest[],
): Promise<RouteChanges> {
  const failures = await socket.batch(requests)
  return { changes: requests.length, problems: failures.map(({ error }) => error.message) }
}

interface FamilyDevices {
  readonly family: IpFamily
  readonly devices: RouteDevices
}

async function routeRequests(
  socket: RouteSocket,
  desired: DesiredDataPlane,
  { family, devices }: FamilyDevices,
): Promise<NetlinkRequest[]> {
  const { bridge, vxlan } = devices
  const links = [vxlan?.index, bridge.index]
  const isOurs = (route: Route): boolean =>
    links.includes(route.link) ||
    (isEncryptedRoute(devices, route) && (route.table !== TABLE_MAIN || !isHostRoute(route)))
  const current = (await listRoutes(socket, { family, protocol: ROUTE_PROTOCOL })).filter(
    (route) => route.type === 'unicast' && isOurs(route),
  )
  const expected = desiredRoutes(desired, { family, devices })
  const { missing, surplus } = difference(current, expected, {
    current: routeKey,
    expected: routeKey,
  })
  return [...surplus.map(deleteRoute), ...missing.map(setRoute)]
}

function desiredRoutes(desired: DesiredDataPlane, { family, devices }: FamilyDevices): Route[] {
  const shared = {
    type: 'unicast',
    protocol: ROUTE_PROTOCOL,
    ...(family === 'ipv6' ? { metric: IPV6_METRIC } : {}),
  } as const
  const { bridge, vxlan, encrypted } = devices
  const source = addressInFamily(desired, family, desired.gateway)
  const routes: Route[] = []
  if (family === 'ipv6') {
    const destination = rangeInFamily(desired, family, desired.subnet)
    routes.push({ ...shared, destination, link: bridge.index, table: TABLE_MAIN })
  }
  for (const peer of desired.peers) {
    const destination = rangeInFamily(desired, family, peer.subnet)
    // The mesh does its own routing, so this route points at the peer itself. A tunnel route points
    // at the relay node, if there is one.
    const encryptedPath = {
      device: encryptedDevice(devices, peer),
      gateway: encryptedHop(desired, family, peer.tunnelAddress),
    }
    const tunnel = { device: vxlan, gateway: addressInFamily(desired, family, peer.nextHop) }
    const isCarried = peer.isCarried === true && encrypted !== undefined
    for (const [{ device, gateway }, table, returnTable] of [
      [isCarried ? encryptedPath : tunnel, TABLE_MAIN, peer.mark],
      [encryptedPath, encryptedTable(desired), encryptedMark(peer)],
    ] as const) {
      if (device === undefined) continue
      const path = { ...shared, link: device.index, gateway, onlink: true }
      routes.push(
        { ...path, destination, source, table },
        { ...path, destination: DEFAULT_DESTINATION[family], table: returnTable },
      )
    }
    if (isCarried && family === 'ipv4' && vxlan !== undefined) {
      const end = `${peer.tunnelAddress}/${ADDRESS_BITS[family]}`
      const { gateway } = tunnel
      const path = { ...shared, link: vxlan.index, gateway, onlink: true }
      routes.push({ ...path, destination: end, table: TABLE_MAIN })
    }
  }
  return routes
}

/** Whether a route leads to a single address. */
export function isHostRoute({ destination }: Route): boolean {
  return destination.endsWith(`/${ADDRESS_BITS[destination.includes(':') ? 'ipv6' : 'ipv4']}`)
}

async function ruleRequests(
  socket: RouteSocket,
  desired: DesiredDataPlane,
  { family, devices }: FamilyDevices,
): Promise<NetlinkRequest[]> {
  // Replies that this node relays between two other nodes arrive on the tunnel device.
  const { bridge, vxlan } = kernelNames(desired.nodeId)
  const inDevices = [bridge, vxlan]
  const current = (await listDataPlaneRules(socket, family, inDevices)).filter(
    ({ source }) => source === undefined,
  )
  const buildRule = (mark: number, inDevice: string): Rule => {
    const priority = RULE_PRIORITY + inDevices.indexOf(inDevice)
    return { family, table: mark, priority, inDevice, mark, protocol: RULE_PROTOCOL }
  }
  const expected = desired.peers.flatMap((peer) => [
    ...inDevices.map((inDevice) => buildRule(peer.mark, inDevice)),
    ...(devices.encrypted === undefined ? [] : [buildRule(encryptedMark(peer), bridge)]),
  ])
  return replaceRules(current, expected, ruleKey)
}

/**
 * Returns the requests that turn `current` into `expected`. Additions come first, so that no packet
 * goes astray while an earlier release's rule is replaced by one with another protocol.
 */
export function replaceRules(
  current: readonly Rule[],
  expected: readonly Rule[],
  keyOf: (rule: Rule) => string,
): NetlinkRequest[] {
  const key = (rule: Rule): string => `${rule.protocol} ${keyOf(rule)}`
  const { missing, surplus } = difference(current, expected, { current: key, expected: key })
  return [...missing.map(newRule), ...surplus.map(deleteRule)]
}

/** Returns the data plane's rules that match on these input devices. */
export async function listDataPlaneRules(
  socket: RouteSocket,
  family: IpFamily,
  inDevices: readonly string[],
): Promise<Rule[]> {
  const rules = await listRules(socket, family)
  return rules.filter(({ inDevice = '' }) => inDevices.includes(inDevice))
}

/** Returns the rules that select a table, or none if the kernel does not support the family. */
export async function listAllRules(socket: RouteSocket, family: IpFamily): Promise<Rule[]> {
  const messages = await dumpIfSupported(socket, dumpRules(family))
  return messages.flatMap((message) => decodeRule(message) ?? [])
}

/** Returns the rules that any Skein daemon may have created. */
export async function listRules(socket: RouteSocket, family: IpFamily): Promise<Rule[]> {
  const rules = await listAllRules(socket, family)
  return rules.filter(({ protocol }) => protocol === RULE_PROTOCOL || protocol === ROUTE_PROTOCOL)
}

async function localRoutes(
  socket: RouteSocket,
  family: IpFamily,
  source: string,
): Promise<Route[]> {
  const routes = await listRoutes(socket, { family, protocol: ROUTE_PROTOCOL, table: TABLE_LOCAL })
  return routes.filter((route) => route.type === 'local' && route.source === source)
}

/** Returns the matching routes, or none if the kernel does not support the family. */
export async function listRoutes(
  socket: RouteSocket,
  filter: { readonly family: IpFamily; readonly protocol: number; readonly table?: number },
): Promise<Route[]> {
  const routes = (await dumpIfSupported(socket, dumpRoutes(filter))).map(decodeRoute)
  return routes.filter(
    (route) =>
      route.protocol === filter.protocol &&
      (filter.table === undefined || route.table === filter.table),
  )
}

/** Returns a checksum of Skein's routes and of all rules, without decoding them. */
export async function routingChecksum(socket: RouteSocket): Promise<number> {
  let checksum = 0
  for (const family of ['ipv4', 'ipv6'] as const) {
    for (const request of [dumpRoutes({ family, protocol: ROUTE_PROTOCOL }), dumpRules(family)]) {
      const messages = await dumpIfSupported(socket, request)
      for (const { payload } of messages) checksum = crc32(payload, checksum)
    }
  }
  return checksum
}

/** Returns the key that identifies a route. */
export function routeKey(route: Route): string {
  const { destination, type, link, gateway, source, table } = route
  return [destination, type, link, gateway, source, table].join(' ')
}

function ruleKey(rule: Rule): string {
  return `${rule.priority} ${rule.inDevice} ${rule.mark} ${rule.table}`
}
