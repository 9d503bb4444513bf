/**
 * Routes, neighbours, forwarding entries and rules of the plane. Per peer node: one route to its
 * subnet, one neighbour, one forwarding entry; and for answers to clients that came through it one
 * rule and one table with a default route. Per range of virtual addresses one local route, with the
 * gateway as the source of what this host itself sends there.
 *
 * Where networks are encrypted there is a second way to each peer, over another device: for answers
 * to clients that came that way, and in a table of its own for tasks on such networks
 * (`encrypted-tasks.ts`). The device is WireGuard's where that reaches the peer, else the mesh's.
 *
 * Where a tunnel does not get through to a peer, all for its tasks goes that second way; the end of
 * the tunnel itself still has a route through it, by which it is tried.
 *
 * Ours are those on our devices, and local routes and rules that carry our protocol number and our
 * gateway or bridge. Nobody else's are touched. The rule names the bridge: the tunnel's own outer
 * packet inherits the mark, and would be routed into itself.
 */
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { decodeRoute, deleteRoute, dumpRoutes, setRoute } from '../netlink/rtnetlink/route.ts'
import type { Route } from '../netlink/rtnetlink/route.ts'
import { TABLE_LOCAL, TABLE_MAIN } from '../netlink/rtnetlink/route-layout.ts'
import { decodeRule, deleteRule, dumpRules, newRule } from '../netlink/rtnetlink/rule.ts'
import type { Rule } from '../netlink/rtnetlink/rule.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import { endOf } from '../wireguard/layout.ts'
import type { PlaneDevices } from './devices.ts'
import { difference } from './difference.ts'
import { addressOf, encryptedHop, familiesOf, rangeOf } from './families.ts'
import { forwardingRequests, neighbourRequests } from './neighbours.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import type { PlaneFamily } from './plane-elements.ts'
import { ipv4Number } from '../../base/ipv4.ts'
import { encryptedMark } from './desired-plane.ts'
import type { PlanePeer, WantedPlane } from './desired-plane.ts'

/** Who made a route or rule, in the kernel's own field: `S`. */
export const ROUTE_PROTOCOL = 83
/**
 * Before the rules of VPNs and network plugins, which would lead an answer out another way than its
 * client came. Ours match only what comes from our devices or goes to our subnets.
 */
export const RULE_PRIORITY = 5
const LOOPBACK_LINK = 1
const ANYWHERE = { ipv4: '0.0.0.0/0', ipv6: '::/0' } as const
/** Length of a prefix that is one address. */
export const ADDRESS_BITS = { ipv4: 32, ipv6: 128 } as const
/** IPv6 gives every route a metric; the kernel's own choice. */
const IPV6_METRIC = 1024

/** What the routes lie on. */
export type RouteDevices = Pick<PlaneDevices, 'bridge' | 'vxlan' | 'encrypted' | 'wireguard'>

/** What a request to the kernel did. */
export interface RouteChanges {
  readonly changes: number
  readonly faults: readonly string[]
}

/** The table of this node's tasks on encrypted networks: where other nodes are. */
export function encryptedTable(wanted: Pick<WantedPlane, 'tunnelAddress'>): number {
  return encryptedMark({ mark: ipv4Number(wanted.tunnelAddress) })
}

/** The device of the encrypted way to a peer. */
export function encryptedDevice(
  { encrypted, wireguard }: RouteDevices,
  { nodeId }: PlanePeer,
): RouteDevices['encrypted'] {
  return wireguard?.peers.get(nodeId)?.isOpen === true ? wireguard.inner : encrypted
}

/** Whether a route lies on a device that encrypts. */
export function isEncryptedRoute({ encrypted, wireguard }: RouteDevices, { link }: Route): boolean {
  return link !== undefined && (link === encrypted?.index || link === wireguard?.inner.index)
}

/** Makes what leads to the peers so; the requests that failed, as texts, and how many were sent. */
export async function ensurePeers(
  socket: NetlinkSocket,
  wanted: WantedPlane,
  devices: RouteDevices,
): Promise<RouteChanges> {
  const requests: NetlinkRequest[] = []
  const { vxlan, encrypted, wireguard } = devices
  const neighbours = wanted.peers.map((peer) => {
    return { address: peer.tunnelAddress, macAddress: peer.macAddress }
  })
  for (const [device, textIn, endAt] of [
    [vxlan, addressOf, (peer: PlanePeer) => peer.underlayAddress],
    [encrypted, encryptedHop, undefined],
    [wireguard?.inner, encryptedHop, endOf],
  ] as const) {
    if (device === undefined) continue
    const place = { link: device.index, neighbours, textIn }
    requests.push(...(await neighbourRequests(socket, wanted, place)))
    if (endAt === undefined) continue
    requests.push(...(await forwardingRequests(socket, wanted, device.index, endAt)))
  }
  for (const family of familiesOf(wanted)) {
    requests.push(...(await routeRequests(socket, wanted, { family, devices })))
    requests.push(...(await ruleRequests(socket, wanted, { family, devices })))
  }
  return send(socket, requests)
}

/**
 * Makes tasks' MACs known so: nobody is asked on the wire, where another task might answer; and in
 * IPv6 the bridge has no link-local address to ask from (`ndisc_send_ns`).
 */
export async function ensureTaskNeighbours(
  socket: NetlinkSocket,
  wanted: WantedPlane,
  bridge: { readonly index: number },
): Promise<RouteChanges> {
  const neighbours = wanted.tasks.map(({ address, macAddress }) => ({ address, macAddress }))
  const place = { link: bridge.index, neighbours }
  return send(socket, await neighbourRequests(socket, wanted, place))
}

/** Makes the local routes of virtual addresses so. Only behind a firewall: every port is open. */
export async function ensureVirtualRanges(
  socket: NetlinkSocket,
  wanted: WantedPlane,
): Promise<RouteChanges> {
  const requests: NetlinkRequest[] = []
  for (const family of familiesOf(wanted)) {
    const source = addressOf(wanted, family, wanted.gateway)
    const want = wanted.virtualRanges.map((range): Route => ({
      type: 'local',
      destination: rangeOf(wanted, family, range),
      link: LOOPBACK_LINK,
      source,
      table: TABLE_LOCAL,
      protocol: ROUTE_PROTOCOL,
      ...(family === 'ipv6' ? { metric: IPV6_METRIC } : {}),
    }))
    const have = await localRoutes(socket, family, source)
    const { missing, surplus } = difference(have, want, { have: routeText, want: routeText })
    requests.push(...surplus.map(deleteRoute), ...missing.map(setRoute))
  }
  return send(socket, requests)
}

/** Removes rules and local routes; what lies on the devices goes with them. */
export async function removeRoutes(
  socket: NetlinkSocket,
  about: { readonly devices: readonly string[]; readonly gateways: readonly string[] },
): Promise<RouteChanges> {
  const requests: NetlinkRequest[] = []
  for (const family of ['ipv4', 'ipv6'] as const) {
    requests.push(...(await ourRules(socket, family, about.devices)).map(deleteRule))
    for (const gateway of about.gateways) {
      if (gateway.includes(':') !== (family === 'ipv6')) continue
      requests.push(...(await localRoutes(socket, family, gateway)).map(deleteRoute))
    }
  }
  return send(socket, requests)
}

/** Sends all; what failed is said. */
export async function send(
  socket: NetlinkSocket,
  requests: readonly NetlinkRequest[],
): Promise<RouteChanges> {
  const failures = await socket.batch(requests)
  return { changes: requests.length, faults: failures.map(({ error }) => error.message) }
}

interface FamilyPlace {
  readonly family: PlaneFamily
  readonly devices: RouteDevices
}

async function routeRequests(
  socket: NetlinkSocket,
  wanted: WantedPlane,
  { family, devices }: FamilyPlace,
): Promise<NetlinkRequest[]> {
  const { bridge, vxlan } = devices
  const links = [vxlan?.index, bridge.index]
  const isOurs = (route: Route): boolean =>
    links.includes(route.link) ||
    (isEncryptedRoute(devices, route) && (route.table !== TABLE_MAIN || !isOfOneAddress(route)))
  const have = (await routesOf(socket, { family, protocol: ROUTE_PROTOCOL })).filter(
    (route) => route.type === 'unicast' && isOurs(route),
  )
  const want = wantedRoutes(wanted, { family, devices })
  const { missing, surplus } = difference(have, want, { have: routeText, want: routeText })
  return [...surplus.map(deleteRoute), ...missing.map(setRoute)]
}

function wantedRoutes(wanted: WantedPlane, { family, devices }: FamilyPlace): Route[] {
  const shared = {
    type: 'unicast',
    protocol: ROUTE_PROTOCOL,
    ...(family === 'ipv6' ? { metric: IPV6_METRIC } : {}),
  } as const
  const { bridge, vxlan, encrypted } = devices
  const source = addressOf(wanted, family, wanted.gateway)
  const routes: Route[] = []
  if (family === 'ipv6') {
    const destination = rangeOf(wanted, family, wanted.subnet)
    routes.push({ ...shared, destination, link: bridge.index, table: TABLE_MAIN })
  }
  for (const peer of wanted.peers) {
    const destination = rangeOf(wanted, family, peer.subnet)
    // The mesh finds its way by itself; tunnels lead to the node between.
    const carried = {
      device: encryptedDevice(devices, peer),
      gateway: encryptedHop(wanted, family, peer.tunnelAddress),
    }
    const tunnel = { device: vxlan, gateway: addressOf(wanted, family, peer.nextHop) }
    const isCarried = peer.isCarried === true && encrypted !== undefined
    for (const [{ device, gateway }, table, back] of [
      [isCarried ? carried : tunnel, TABLE_MAIN, peer.mark],
      [carried, encryptedTable(wanted), encryptedMark(peer)],
    ] as const) {
      if (device === undefined) continue
      const way = { ...shared, link: device.index, gateway, onlink: true }
      routes.push(
        { ...way, destination, source, table },
        { ...way, destination: ANYWHERE[family], table: back },
      )
    }
    if (isCarried && family === 'ipv4' && vxlan !== undefined) {
      const end = `${peer.tunnelAddress}/${ADDRESS_BITS[family]}`
      const { gateway } = tunnel
      const way = { ...shared, link: vxlan.index, gateway, onlink: true }
      routes.push({ ...way, destination: end, table: TABLE_MAIN })
    }
  }
  return routes
}

/** Whether a route leads to one address alone. */
export function isOfOneAddress({ destination }: Route): boolean {
  return destination.endsWith(`/${ADDRESS_BITS[destination.includes(':') ? 'ipv6' : 'ipv4']}`)
}

async function ruleRequests(
  socket: NetlinkSocket,
  wanted: WantedPlane,
  { family, devices }: FamilyPlace,
): Promise<NetlinkRequest[]> {
  // From the tunnel come answers that this node passes on between two others.
  const { bridge, vxlan } = kernelNames(wanted.nodeId)
  const inDevices = [bridge, vxlan]
  const have = (await ourRules(socket, family, inDevices)).filter(
    ({ source }) => source === undefined,
  )
  const ruleOf = (mark: number, inDevice: string): Rule => {
    const priority = RULE_PRIORITY + inDevices.indexOf(inDevice)
    return { family, table: mark, priority, inDevice, mark, protocol: ROUTE_PROTOCOL }
  }
  const want = wanted.peers.flatMap((peer) => [
    ...inDevices.map((inDevice) => ruleOf(peer.mark, inDevice)),
    ...(devices.encrypted === undefined ? [] : [ruleOf(encryptedMark(peer), bridge)]),
  ])
  const { missing, surplus } = difference(have, want, { have: ruleText, want: ruleText })
  return [...surplus.map(deleteRule), ...missing.map(newRule)]
}

/** The plane's rules for what comes in by these devices. */
export async function ourRules(
  socket: NetlinkSocket,
  family: PlaneFamily,
  inDevices: readonly string[],
): Promise<Rule[]> {
  const rules = await rulesOf(socket, family)
  return rules.filter(({ inDevice = '' }) => inDevices.includes(inDevice))
}

/** Rules that any daemon on this host made; none where the kernel has no rules of the family. */
export async function rulesOf(socket: NetlinkSocket, family: PlaneFamily): Promise<Rule[]> {
  try {
    const rules = (await socket.dump(dumpRules(family))).flatMap((one) => decodeRule(one) ?? [])
    return rules.filter(({ protocol }) => protocol === ROUTE_PROTOCOL)
  } catch (error) {
    if (isNetlinkError(error, 'EOPNOTSUPP', 'EAFNOSUPPORT')) return []
    throw error
  }
}

async function localRoutes(
  socket: NetlinkSocket,
  family: PlaneFamily,
  source: string,
): Promise<Route[]> {
  const routes = await routesOf(socket, { family, protocol: ROUTE_PROTOCOL, table: TABLE_LOCAL })
  return routes.filter((route) => route.type === 'local' && route.source === source)
}

/** Routes that match; none where the kernel lacks the family. */
export async function routesOf(
  socket: NetlinkSocket,
  filter: { readonly family: PlaneFamily; readonly protocol: number; readonly table?: number },
): Promise<Route[]> {
  try {
    const routes = (await socket.dump(dumpRoutes(filter))).map(decodeRoute)
    return routes.filter(
      (route) =>
        route.protocol === filter.protocol &&
        (filter.table === undefined || route.table === filter.table),
    )
  } catch (error) {
    if (isNetlinkError(error, 'ENOENT', 'EOPNOTSUPP', 'EAFNOSUPPORT')) return []
    throw error
  }
}

/** What tells one route from another. */
export function routeText(route: Route): string {
  const { destination, type, link, gateway, source, table } = route
  return [destination, type, link, gateway, source, table].join(' ')
}

function ruleText(rule: Rule): string {
  return `${rule.priority} ${rule.inDevice} ${rule.mark} ${rule.table}`
}
