/**
 * Requests and replies for addresses and routes. This module is pure. The requests are for a
 * `NetlinkSocket` of protocol `route`.
 *
 * The `protocol` of a route or rule identifies its owner, and a reconciler must only touch the
 * routes and rules that it owns. Prefixes are strings such as `10.32.1.0/24`. A default route is
 * `0.0.0.0/0` or `::/0`.
 */
import { withoutUndefined } from '../../../base/without-undefined.ts'
import { AF_INET, AF_INET6, addressBytes, addressText, familyOf, parsePrefix } from './address.ts'
import type { Prefix } from './address.ts'
import { Attributes, required } from '../attributes.ts'
import { hostOrder } from '../byte-order.ts'
import type { MessageWriter, NetlinkRequest } from '../message-writer.ts'
import { NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE, headerView } from '../message.ts'
import type { NetlinkMessage } from '../message.ts'
import { malformed } from '../netlink-error.ts'
import {
  IFA,
  IFA_F_NODAD,
  ROUTE_SCOPE,
  ROUTE_TYPE,
  RTA,
  RTAX_MTU,
  RTM,
  RTNH_F_ONLINK,
  TABLE_LOCAL,
  TABLE_MAIN,
} from './route-layout.ts'

const ADDRESS_HEADER_BYTES = 8
const ROUTE_HEADER_BYTES = 12
/** `RTPROT_STATIC`, for routes added by an administrator. */
const PROTOCOL_STATIC = 4

/** An address on a device. */
export interface LinkAddress {
  /** Index of the device. */
  readonly link: number
  /** For example `10.32.1.1/24`. */
  readonly prefix: string
}

export interface Route {
  /** For example `10.32.2.0/24`. A default route has `0.0.0.0/0` or `::/0`. */
  readonly destination: string
  readonly type?: keyof typeof ROUTE_TYPE
  /** Index of the device. Local routes use the loopback device, whose index is 1. */
  readonly link?: number
  readonly gateway?: string
  /** Treat the gateway as directly reachable on the link, whatever its address. */
  readonly onlink?: boolean
  /** The source address for packets that this host sends over the route. */
  readonly source?: string
  /** Defaults to the main table, or to the local table for local routes. */
  readonly table?: number
  /** The route with the lowest metric wins. */
  readonly metric?: number
  readonly mtu?: number
  /** Identifies the route's owner. Defaults to 4 (static). */
  readonly protocol?: number
}

/** Selects routes. Omitted fields match everything. */
export interface RouteFilter {
  readonly family: 'ipv4' | 'ipv6'
  readonly table?: number
  readonly link?: number
  readonly protocol?: number
}

/** Adds an address if it is missing. IPv6 duplicate address detection is disabled. */
export function setAddress(address: LinkAddress): NetlinkRequest {
  return addressRequest(address, 'set', RTM.newAddress, NLM_F_CREATE | NLM_F_REPLACE)
}

/** Removes an address. Fails with EADDRNOTAVAIL if it does not exist. */
export function deleteAddress(address: LinkAddress): NetlinkRequest {
  return addressRequest(address, 'delete', RTM.deleteAddress, 0)
}

/** A `dump` request for the IPv4 and IPv6 addresses of one device or of all devices. */
export function dumpAddresses(link = 0): NetlinkRequest {
  return {
    operation: 'list addresses',
    type: RTM.getAddress,
    flags: NLM_F_DUMP,
    body: (writer) => addressHeader(writer, { family: 0, bits: 0, link }),
  }
}

/** @throws NetlinkError EBADMSG */
export function decodeAddress(message: NetlinkMessage): LinkAddress {
  const header = headerView(message, ADDRESS_HEADER_BYTES)
  const attributes = new Attributes(header, ADDRESS_HEADER_BYTES)
  // On a point-to-point device, `IFA_ADDRESS` is the remote end. `IFA_LOCAL` is our own address,
  // and is always present for IPv4.
  const bytes = attributes.bytes(IFA.local) ?? attributes.bytes(IFA.address)
  const text = addressText(header.getUint8(0), required(bytes, 'address'))
  return { link: hostOrder.u32(header, 4), prefix: `${text}/${header.getUint8(1)}` }
}

/** Adds a route, or replaces the one with this destination, metric and table. */
export function setRoute(route: Route): NetlinkRequest {
  return routeRequest(route, 'set', RTM.newRoute, NLM_F_CREATE | NLM_F_REPLACE)
}

/** Removes the route that matches all given fields. Fails with ESRCH if there is none. */
export function deleteRoute(route: Route): NetlinkRequest {
  return routeRequest(route, 'delete', RTM.deleteRoute, 0)
}

/**
 * A `dump` request for routes. Old kernels ignore the filter, so callers must also filter the
 * result. Fails with ENOENT if the IPv4 table does not exist.
 */
export function dumpRoutes(filter: RouteFilter): NetlinkRequest {
  return {
    operation: `list ${filter.family} routes`,
    type: RTM.getRoute,
    flags: NLM_F_DUMP,
    body: (writer) => {
      routeHeader(writer, {
        family: filter.family === 'ipv4' ? AF_INET : AF_INET6,
        bits: 0,
        protocol: filter.protocol ?? 0,
        scope: 0,
        type: 0,
        flags: 0,
      })
      if (filter.table !== undefined) writer.u32(RTA.table, filter.table)
      if (filter.link !== undefined) writer.u32(RTA.device, filter.link)
    },
  }
}

/** Decodes a route. The next hops of multipath routes are omitted. @throws EBADMSG */
export function decodeRoute(message: NetlinkMessage): Route {
  const header = headerView(message, ROUTE_HEADER_BYTES)
  const attributes = new Attributes(header, ROUTE_HEADER_BYTES)
  const family = header.getUint8(0)
  const address = (type: number): string | undefined => {
    const bytes = attributes.bytes(type)
    return bytes === undefined ? undefined : addressText(family, bytes)
  }
  const anyAddress = family === AF_INET6 ? '::' : '0.0.0.0'
  const fields = {
    link: attributes.u32(RTA.device),
    gateway: address(RTA.gateway),
    source: address(RTA.preferredSource),
    metric: attributes.u32(RTA.priority),
    mtu: attributes.nested(RTA.metrics)?.u32(RTAX_MTU),
  }
  return {
    destination: `${address(RTA.destination) ?? anyAddress}/${header.getUint8(1)}`,
    type: parseRouteType(header.getUint8(7)),
    onlink: (hostOrder.u32(header, 8) & RTNH_F_ONLINK) !== 0,
    table: attributes.u32(RTA.table) ?? header.getUint8(4),
    protocol: routeProtocolOf(message),
    ...withoutUndefined(fields),
  }
}

function parseRouteType(number: number): keyof typeof ROUTE_TYPE {
  for (const [name, value] of Object.entries(ROUTE_TYPE)) {
    if (value === number) return name as keyof typeof ROUTE_TYPE
  }
  throw malformed(`route type ${number}`)
}

function addressRequest(
  address: LinkAddress,
  verb: string,
  type: number,
  flags: number,
): NetlinkRequest {
  const prefix = parsePrefix(address.prefix)
  const family = familyOf(prefix.address)
  return {
    operation: `${verb} address ${address.prefix} on device ${address.link}`,
    type,
    flags,
    body: (writer) => {
      addressHeader(writer, { family, bits: prefix.bits, link: address.link })
      const bytes = addressBytes(prefix.address)
      writer.bytesOf(IFA.local, bytes)
      writer.bytesOf(IFA.address, bytes)
      if (family === AF_INET6 && type === RTM.newAddress) writer.u32(IFA.flags, IFA_F_NODAD)
    },
  }
}

/** Writes `struct ifaddrmsg`. */
function addressHeader(
  writer: MessageWriter,
  header: { readonly family: number; readonly bits: number; readonly link: number },
): void {
  writer.rawU8(header.family)
  writer.rawU8(header.bits)
  writer.rawU8(0)
  writer.rawU8(0)
  writer.rawU32(header.link)
}

function routeRequest(route: Route, verb: string, type: number, flags: number): NetlinkRequest {
  const prefix = parsePrefix(route.destination)
  return {
    operation: `${verb} route ${route.destination}`,
    type,
    flags,
    body: (writer) => writeRoute(writer, route, { prefix, isDelete: type === RTM.deleteRoute }),
  }
}

function writeRoute(
  writer: MessageWriter,
  route: Route,
  options: { readonly prefix: Prefix; readonly isDelete: boolean },
): void {
  const type = route.type ?? 'unicast'
  const { prefix, isDelete } = options
  routeHeader(writer, {
    family: familyOf(prefix.address),
    bits: prefix.bits,
    // In a deletion, 0 matches any value.
    protocol: route.protocol ?? (isDelete ? 0 : PROTOCOL_STATIC),
    scope: isDelete ? ROUTE_SCOPE.nowhere : defaultScope(route, type),
    type: isDelete && route.type === undefined ? 0 : ROUTE_TYPE[type],
    flags: route.onlink === true ? RTNH_F_ONLINK : 0,
  })
  writer.u32(RTA.table, route.table ?? (type === 'local' ? TABLE_LOCAL : TABLE_MAIN))
  if (prefix.bits > 0) writer.bytesOf(RTA.destination, addressBytes(prefix.address))
  writeNextHop(writer, route)
}

function writeNextHop(writer: MessageWriter, route: Route): void {
  const { link, gateway, source, metric, mtu } = route
  if (link !== undefined) writer.u32(RTA.device, link)
  if (gateway !== undefined) writer.bytesOf(RTA.gateway, addressBytes(gateway))
  if (source !== undefined) writer.bytesOf(RTA.preferredSource, addressBytes(source))
  if (metric !== undefined) writer.u32(RTA.priority, metric)
  if (mtu !== undefined) writer.nested(RTA.metrics, () => writer.u32(RTAX_MTU, mtu))
}

/** Returns the scope that `ip route` would choose. */
function defaultScope(route: Route, type: keyof typeof ROUTE_TYPE): number {
  if (type === 'local') return ROUTE_SCOPE.host
  if (type !== 'unicast') return ROUTE_SCOPE.global
  return route.gateway === undefined ? ROUTE_SCOPE.link : ROUTE_SCOPE.global
}

interface RouteHeader {
  readonly family: number
  readonly bits: number
  readonly protocol: number
  readonly scope: number
  readonly type: number
  readonly flags: number
}

/** Writes `struct rtmsg`. The table goes in an attribute, which can hold any table number. */
function routeHeader(writer: MessageWriter, header: RouteHeader): void {
  writer.rawU8(header.family)
  writer.rawU8(header.bits)
  writer.rawU8(0)
  writer.rawU8(0)
  writer.rawU8(0)
  writer.rawU8(header.protocol)
  writer.rawU8(header.scope)
  writer.rawU8(header.type)
  writer.rawU32(header.flags)
}

/** Returns a route's protocol number without decoding the rest. */
export function routeProtocolOf(message: NetlinkMessage): number {
  return headerView(message, ROUTE_HEADER_BYTES).getUint8(5)
}
