/**
 * Decodes IPVS replies. The kernel always sends 16-byte addresses, and the family attribute
 * determines how many bytes are significant. Flags that the kernel sets itself are dropped, so that
 * the result can be compared with the desired state. Counters have 64 bits, with a fallback to the
 * 32-bit counters of kernels before 4.1.
 */
import { withoutUndefined } from '../../../base/without-undefined.ts'
import { AF_INET, AF_INET6, addressText } from '../rtnetlink/address.ts'
import { required, type Attributes } from '../attributes.ts'
import { genericAttributes } from './generic.ts'
import {
  CMD_ATTR,
  DESTINATION_ATTR,
  FORWARDING,
  PROTOCOL_NUMBER,
  SERVICE_ATTR,
  SERVICE_FLAG,
  TUNNEL_TYPE,
} from './ipvs-layout.ts'
import type {
  DestinationKey,
  DestinationTunnel,
  IpvsTimeouts,
  Persistence,
  ServiceKey,
  ServiceOptions,
} from './ipvs.ts'
import type { NetlinkMessage } from '../message.ts'
import { malformed } from '../netlink-error.ts'

/** Totals since creation or the last reset. */
export interface IpvsStats {
  readonly connections: number
  readonly inPackets: number
  readonly outPackets: number
  readonly inBytes: number
  readonly outBytes: number
}

/** A service in the kernel. */
export interface KernelService {
  readonly key: ServiceKey
  readonly options: ServiceOptions
  readonly stats: IpvsStats
}

/** A destination in the kernel. */
export interface KernelDestination {
  readonly key: DestinationKey
  readonly forwarding: keyof typeof FORWARDING
  readonly weight: number
  readonly upperThreshold: number
  readonly lowerThreshold: number
  /** Only present with `tunnel` forwarding, on kernels that support tunnel types. */
  readonly tunnel?: DestinationTunnel
  readonly activeConnections: number
  readonly inactiveConnections: number
  readonly persistentConnections: number
  readonly stats: IpvsStats
}

/** @throws NetlinkError EBADMSG */
export function decodeService(message: NetlinkMessage): KernelService {
  const attributes = genericAttributes(message).nested(CMD_ATTR.service)
  const service = required(attributes, 'service')
  const family = required(service.u16(SERVICE_ATTR.family), 'family')
  const flags = service.u32(SERVICE_ATTR.flags) ?? 0
  const isPersistent = (flags & SERVICE_FLAG.persistent) !== 0
  return {
    key: decodeKey(service, family),
    options: {
      scheduler: required(service.text(SERVICE_ATTR.scheduler), 'scheduler'),
      onePacket: (flags & SERVICE_FLAG.onePacket) !== 0,
      schedulerFallback: (flags & SERVICE_FLAG.schedulerFallback) !== 0,
      schedulerPort: (flags & SERVICE_FLAG.schedulerPort) !== 0,
      ...(isPersistent ? { persistence: decodePersistence(service, family) } : {}),
    },
    stats: decodeStats(service, SERVICE_ATTR),
  }
}

/** @throws NetlinkError EBADMSG */
export function decodeDestination(message: NetlinkMessage): KernelDestination {
  const attributes = genericAttributes(message).nested(CMD_ATTR.destination)
  const destination = required(attributes, 'destination')
  const u32 = (type: number): number => required(destination.u32(type), `attribute ${type}`)
  const family = destination.u16(DESTINATION_ATTR.family) ?? AF_INET
  const address = required(destination.bytes(DESTINATION_ATTR.address), 'address')
  const forwarding = nameOf(FORWARDING, u32(DESTINATION_ATTR.method) & 7, 'forwarding')
  const tunnel = forwarding === 'tunnel' ? decodeTunnel(destination) : undefined
  return {
    key: {
      address: addressText(family, address),
      port: required(destination.u16be(DESTINATION_ATTR.port), 'port'),
    },
    forwarding,
    weight: u32(DESTINATION_ATTR.weight),
    upperThreshold: u32(DESTINATION_ATTR.upperThreshold),
    lowerThreshold: u32(DESTINATION_ATTR.lowerThreshold),
    ...withoutUndefined({ tunnel }),
    activeConnections: u32(DESTINATION_ATTR.activeConnections),
    inactiveConnections: u32(DESTINATION_ATTR.inactiveConnections),
    persistentConnections: u32(DESTINATION_ATTR.persistentConnections),
    stats: decodeStats(destination, DESTINATION_ATTR),
  }
}

/** @throws NetlinkError EBADMSG */
export function decodeTimeouts(message: NetlinkMessage): IpvsTimeouts {
  const attributes = genericAttributes(message)
  return {
    tcpSeconds: attributes.u32(CMD_ATTR.timeoutTcp) ?? 0,
    tcpFinSeconds: attributes.u32(CMD_ATTR.timeoutTcpFin) ?? 0,
    udpSeconds: attributes.u32(CMD_ATTR.timeoutUdp) ?? 0,
  }
}

function decodeKey(service: Attributes, family: number): ServiceKey {
  const mark = service.u32(SERVICE_ATTR.mark)
  if (mark !== undefined) {
    if (family !== AF_INET && family !== AF_INET6) throw malformed(`family ${family}`)
    return { type: 'mark', mark, family: family === AF_INET ? 'ipv4' : 'ipv6' }
  }
  const protocol = required(service.u16(SERVICE_ATTR.protocol), 'protocol')
  const address = required(service.bytes(SERVICE_ATTR.address), 'address')
  return {
    type: 'address',
    protocol: nameOf(PROTOCOL_NUMBER, protocol, 'protocol'),
    address: addressText(family, address),
    port: required(service.u16be(SERVICE_ATTR.port), 'port'),
  }
}

function decodePersistence(service: Attributes, family: number): Persistence {
  const timeoutSeconds = required(service.u32(SERVICE_ATTR.timeout), 'timeout')
  if (family === AF_INET6) {
    return { timeoutSeconds, prefixBits: required(service.u32(SERVICE_ATTR.netmask), 'netmask') }
  }
  const mask = required(service.u32be(SERVICE_ATTR.netmask), 'netmask')
  return { timeoutSeconds, prefixBits: Math.clz32(~mask) }
}

function decodeTunnel(destination: Attributes): DestinationTunnel | undefined {
  const type = destination.u8(DESTINATION_ATTR.tunnelType)
  if (type === undefined) return undefined
  return {
    type: nameOf(TUNNEL_TYPE, type, 'tunnel type'),
    port: destination.u16be(DESTINATION_ATTR.tunnelPort) ?? 0,
    flags: destination.u16(DESTINATION_ATTR.tunnelFlags) ?? 0,
  }
}

/**
 * Decodes the counters. Attributes are numbered as in `IPVS_STATS_ATTR_*`. Byte counts have 64 bits
 * even in the 32-bit statistics.
 */
function decodeStats(
  owner: Attributes,
  types: { readonly stats64: number; readonly stats32: number },
): IpvsStats {
  const wide = owner.nested(types.stats64)
  const narrow = wide === undefined ? owner.nested(types.stats32) : undefined
  const count = (type: number): number => wide?.u64(type) ?? narrow?.u32(type) ?? 0
  const bytes = (type: number): number => wide?.u64(type) ?? narrow?.u64(type) ?? 0
  return {
    connections: count(1),
    inPackets: count(2),
    outPackets: count(3),
    inBytes: bytes(4),
    outBytes: bytes(5),
  }
}

function nameOf<Name extends string>(
  numbers: Readonly<Record<Name, number>>,
  number: number,
  field: string,
): Name {
  for (const name of Object.keys(numbers) as Name[]) if (numbers[name] === number) return name
  throw malformed(`${field} ${number}`)
}
