/**
 * Builds requests for the kernel's load balancer (IPVS). This module is pure. Send the requests on
 * a `NetlinkSocket` of protocol `generic`, with the family ID from `resolveFamily(socket,
 * IPVS_FAMILY)`. `ipvs-reply.ts` decodes the replies.
 *
 * Observed kernel behaviour:
 * - NEW and SET replace all options, so every request includes all of them.
 * - Adding an existing service gives EEXIST. Setting, deleting or getting a missing one gives
 *   ESRCH.
 * - Adding an existing destination gives EEXIST. Setting or deleting a missing one gives ENOENT, as
 *   does an unknown scheduler.
 * - Dumping the destinations of a missing service succeeds and returns nothing.
 * - The kernel accepts port 0 without persistence and weights above 16 bits, but we reject them.
 * - Without CAP_NET_ADMIN in the initial user namespace, even reads fail with EPERM.
 *
 * Source: `net/netfilter/ipvs/ip_vs_ctl.c`.
 */
import { SwarmError } from '../../../base/errors.ts'
import { AF_INET, AF_INET6, addressBytes, familyOf } from '../rtnetlink/address.ts'
import { genericHeader } from './generic.ts'
import {
  CMD_ATTR,
  DESTINATION_ATTR,
  FORWARDING,
  IPVS_CMD,
  IPVS_VERSION,
  PROTOCOL_NUMBER,
  SERVICE_ATTR,
  SERVICE_FLAG,
  TUNNEL_TYPE,
} from './ipvs-layout.ts'
import type { MessageWriter, NetlinkRequest } from '../message-writer.ts'
import { NLM_F_DUMP } from '../message.ts'

/** The largest weight that every IPVS tool can display. */
export const WEIGHT_MAX = 65_535
const FLAGS_MASK = 0xffff_ffff

/** Identifies a virtual service by the traffic that it matches. */
export type ServiceKey =
  | {
      readonly type: 'address'
      readonly protocol: keyof typeof PROTOCOL_NUMBER
      readonly address: string
      /** 0 matches every port and requires persistence. */
      readonly port: number
    }
  | {
      readonly type: 'mark'
      /** A non-zero firewall mark. */
      readonly mark: number
      /** A mark can have one service per family. */
      readonly family: 'ipv4' | 'ipv6'
    }

/** Keeps each client on the same destination. */
export interface Persistence {
  readonly timeoutSeconds: number
  /**
   * Clients that share a prefix of this length are treated as one. Use 32 or 128 for no grouping.
   */
  readonly prefixBits: number
}

export interface ServiceOptions {
  /** `rr wrr lc wlc sh mh dh sed nq fo ovf lblc lblcr` */
  readonly scheduler: string
  /** Schedule each datagram separately. */
  readonly onePacket: boolean
  /** For sh and mh: fall back to another destination if the chosen one has weight 0. */
  readonly schedulerFallback: boolean
  /** For sh and mh: include the source port in the hash. */
  readonly schedulerPort: boolean
  readonly persistence?: Persistence
}

/** Identifies a destination within its service. */
export interface DestinationKey {
  readonly address: string
  /** 0 keeps the packet's original port, as firewall-mark services do. */
  readonly port: number
}

/** Encapsulation options for a destination with `tunnel` forwarding. */
export interface DestinationTunnel {
  readonly type: keyof typeof TUNNEL_TYPE
  /** The UDP port for GUE; 0 for other types. */
  readonly port: number
  /** `IP_VS_TUNNEL_ENCAP_FLAG_*`: 1 = checksum, 2 = remote checksum. */
  readonly flags: number
}

export interface DestinationOptions {
  readonly forwarding: Exclude<keyof typeof FORWARDING, 'bypass'>
  /** 0 stops new connections. */
  readonly weight: number
  /**
   * Once the destination has this many connections, it gets no new ones until the count falls below
   * `lowerThreshold`. 0 means no limit.
   */
  readonly upperThreshold: number
  readonly lowerThreshold: number
  readonly tunnel?: DestinationTunnel
}

/** Idle timeouts for connections. In a request, 0 leaves a timeout unchanged. */
export interface IpvsTimeouts {
  readonly tcpSeconds: number
  readonly tcpFinSeconds: number
  readonly udpSeconds: number
}

interface DesiredService {
  readonly key: ServiceKey
  readonly options: ServiceOptions
}

interface DesiredDestination {
  readonly service: ServiceKey
  readonly key: DestinationKey
  readonly options: DestinationOptions
}

/** Adds a service. @throws INVALID_ARGUMENT */
export function newService(family: number, desired: DesiredService): NetlinkRequest {
  return serviceRequest(family, IPVS_CMD.newService, 'add', desired)
}

/** Replaces a service's options. @throws INVALID_ARGUMENT */
export function setService(family: number, desired: DesiredService): NetlinkRequest {
  return serviceRequest(family, IPVS_CMD.setService, 'set', desired)
}

/** Removes a service and its destinations. */
export function deleteService(family: number, key: ServiceKey): NetlinkRequest {
  return keyRequest(family, IPVS_CMD.deleteService, { key, operation: 'delete service' })
}

/** Reads one service. `request` returns a single message. */
export function getService(family: number, key: ServiceKey): NetlinkRequest {
  return keyRequest(family, IPVS_CMD.getService, { key, operation: 'get service' })
}

/** A `dump` request for all services. */
export function dumpServices(family: number): NetlinkRequest {
  return plainRequest(family, IPVS_CMD.getService, 'list services', NLM_F_DUMP)
}

/** A `dump` request for a service's destinations. The result is empty if the service is missing. */
export function dumpDestinations(family: number, key: ServiceKey): NetlinkRequest {
  const request = keyRequest(family, IPVS_CMD.getDestination, {
    key,
    operation: 'list destinations of',
  })
  return { ...request, flags: NLM_F_DUMP }
}

/** Adds a destination. @throws INVALID_ARGUMENT */
export function newDestination(family: number, desired: DesiredDestination): NetlinkRequest {
  return destinationRequest(family, IPVS_CMD.newDestination, 'add', desired)
}

/** Replaces a destination's options. @throws INVALID_ARGUMENT */
export function setDestination(family: number, desired: DesiredDestination): NetlinkRequest {
  return destinationRequest(family, IPVS_CMD.setDestination, 'set', desired)
}

/** Removes a destination. */
export function deleteDestination(
  family: number,
  target: Pick<DesiredDestination, 'service' | 'key'>,
): NetlinkRequest {
  return {
    operation: `ipvs: delete destination ${destinationText(target)}`,
    type: family,
    flags: 0,
    body: (writer) => {
      genericHeader(writer, IPVS_CMD.deleteDestination, IPVS_VERSION)
      writeServiceKey(writer, target.service)
      writer.nested(CMD_ATTR.destination, () => writeDestinationKey(writer, target.key))
    },
  }
}

/** Reads the timeouts. */
export function getTimeouts(family: number): NetlinkRequest {
  return plainRequest(family, IPVS_CMD.getConfig, 'get timeouts')
}

/** Sets the given timeouts and leaves the others unchanged. @throws INVALID_ARGUMENT */
export function setTimeouts(family: number, timeouts: Partial<IpvsTimeouts>): NetlinkRequest {
  const values: readonly (readonly [number, number])[] = [
    [CMD_ATTR.timeoutTcp, timeouts.tcpSeconds ?? 0],
    [CMD_ATTR.timeoutTcpFin, timeouts.tcpFinSeconds ?? 0],
    [CMD_ATTR.timeoutUdp, timeouts.udpSeconds ?? 0],
  ]
  for (const [, seconds] of values) checkRange('timeout', seconds, 0x7fff_ffff)
  return {
    ...plainRequest(family, IPVS_CMD.setConfig, 'set timeouts'),
    body: (writer) => {
      genericHeader(writer, IPVS_CMD.setConfig, IPVS_VERSION)
      for (const [type, seconds] of values) if (seconds > 0) writer.u32(type, seconds)
    },
  }
}

/** Formats a key for use in maps and messages, as in `tcp 10.96.0.1:80` or `mark 7 ipv6`. */
export function serviceText(key: ServiceKey): string {
  if (key.type === 'mark') return `mark ${key.mark} ${key.family}`
  return `${key.protocol} ${endpointText(key.address, key.port)}`
}

/** Formats an endpoint, as in `10.32.1.7:8080` or `[fd00::7]:8080`. */
export function endpointText(address: string, port: number): string {
  return address.includes(':') ? `[${address}]:${port}` : `${address}:${port}`
}

function destinationText(target: Pick<DesiredDestination, 'service' | 'key'>): string {
  const { address, port } = target.key
  return `${endpointText(address, port)} of ${serviceText(target.service)}`
}

function plainRequest(
  family: number,
  command: number,
  operation: string,
  flags = 0,
): NetlinkRequest {
  return {
    operation: `ipvs: ${operation}`,
    type: family,
    flags,
    body: (writer) => genericHeader(writer, command, IPVS_VERSION),
  }
}

function keyRequest(
  family: number,
  command: number,
  target: { readonly key: ServiceKey; readonly operation: string },
): NetlinkRequest {
  return {
    operation: `ipvs: ${target.operation} ${serviceText(target.key)}`,
    type: family,
    flags: 0,
    body: (writer) => {
      genericHeader(writer, command, IPVS_VERSION)
      writeServiceKey(writer, target.key)
    },
  }
}

function serviceRequest(
  family: number,
  command: number,
  verb: string,
  desired: DesiredService,
): NetlinkRequest {
  checkService(desired)
  return {
    operation: `ipvs: ${verb} service ${serviceText(desired.key)}`,
    type: family,
    flags: 0,
    body: (writer) => {
      genericHeader(writer, command, IPVS_VERSION)
      writeServiceKey(writer, desired.key, () => writeServiceOptions(writer, desired))
    },
  }
}

function destinationRequest(
  family: number,
  command: number,
  verb: string,
  desired: DesiredDestination,
): NetlinkRequest {
  checkDestination(desired)
  return {
    operation: `ipvs: ${verb} destination ${destinationText(desired)}`,
    type: family,
    flags: 0,
    body: (writer) => {
      genericHeader(writer, command, IPVS_VERSION)
      writeServiceKey(writer, desired.service)
      writer.nested(CMD_ATTR.destination, () => {
        writeDestinationKey(writer, desired.key)
        writeDestinationOptions(writer, desired.options)
      })
    },
  }
}

function serviceFamily(key: ServiceKey): number {
  if (key.type === 'address') return familyOf(key.address)
  return key.family === 'ipv4' ? AF_INET : AF_INET6
}

function writeServiceKey(writer: MessageWriter, key: ServiceKey, writeExtra?: () => void): void {
  writer.nested(CMD_ATTR.service, () => {
    writer.u16(SERVICE_ATTR.family, serviceFamily(key))
    if (key.type === 'mark') {
      writer.u32(SERVICE_ATTR.mark, key.mark)
    } else {
      writer.u16(SERVICE_ATTR.protocol, PROTOCOL_NUMBER[key.protocol])
      writer.bytesOf(SERVICE_ATTR.address, addressBytes(key.address))
      writer.u16be(SERVICE_ATTR.port, key.port)
    }
    writeExtra?.()
  })
}

function writeServiceOptions(writer: MessageWriter, desired: DesiredService): void {
  const { options } = desired
  const isIpv6 = serviceFamily(desired.key) === AF_INET6
  writer.text(SERVICE_ATTR.scheduler, options.scheduler)
  writer.u32Pair(SERVICE_ATTR.flags, serviceFlags(options), FLAGS_MASK)
  writer.u32(SERVICE_ATTR.timeout, options.persistence?.timeoutSeconds ?? 0)
  const bits = options.persistence?.prefixBits ?? (isIpv6 ? 128 : 32)
  if (isIpv6) writer.u32(SERVICE_ATTR.netmask, bits)
  else writer.u32be(SERVICE_ATTR.netmask, (0xffff_ffff << (32 - bits)) >>> 0)
}

function serviceFlags(options: ServiceOptions): number {
  return (
    (options.persistence === undefined ? 0 : SERVICE_FLAG.persistent) |
    (options.onePacket ? SERVICE_FLAG.onePacket : 0) |
    (options.schedulerFallback ? SERVICE_FLAG.schedulerFallback : 0) |
    (options.schedulerPort ? SERVICE_FLAG.schedulerPort : 0)
  )
}

function writeDestinationKey(writer: MessageWriter, key: DestinationKey): void {
  writer.bytesOf(DESTINATION_ATTR.address, addressBytes(key.address))
  writer.u16be(DESTINATION_ATTR.port, key.port)
  writer.u16(DESTINATION_ATTR.family, familyOf(key.address))
}

function writeDestinationOptions(writer: MessageWriter, options: DestinationOptions): void {
  writer.u32(DESTINATION_ATTR.method, FORWARDING[options.forwarding])
  writer.u32(DESTINATION_ATTR.weight, options.weight)
  writer.u32(DESTINATION_ATTR.upperThreshold, options.upperThreshold)
  writer.u32(DESTINATION_ATTR.lowerThreshold, options.lowerThreshold)
  if (options.tunnel === undefined) return
  writer.u8(DESTINATION_ATTR.tunnelType, TUNNEL_TYPE[options.tunnel.type])
  writer.u16be(DESTINATION_ATTR.tunnelPort, options.tunnel.port)
  writer.u16(DESTINATION_ATTR.tunnelFlags, options.tunnel.flags)
}

function checkService({ key, options }: DesiredService): void {
  const subject = `service ${serviceText(key)}`
  const { persistence } = options
  if (key.type === 'mark') checkRange(`${subject}: mark`, key.mark, 0xffff_ffff, 1)
  else checkRange(`${subject}: port`, key.port, 65_535, persistence === undefined ? 1 : 0)
  if (!/^[a-z]{1,15}$/.test(options.scheduler)) {
    throw new SwarmError('INVALID_ARGUMENT', `${subject}: scheduler "${options.scheduler}"`)
  }
  if (persistence === undefined) return
  const maxBits = serviceFamily(key) === AF_INET6 ? 128 : 32
  checkRange(`${subject}: prefix bits`, persistence.prefixBits, maxBits, 1)
  checkRange(`${subject}: persistence`, persistence.timeoutSeconds, 0x7fff_ffff, 1)
}

function checkDestination(desired: DesiredDestination): void {
  const { key, options } = desired
  const subject = `destination ${destinationText(desired)}`
  const keepsPort = desired.service.type === 'mark' || desired.service.port === 0
  checkRange(`${subject}: port`, key.port, 65_535, keepsPort ? 0 : 1)
  checkRange(`${subject}: weight`, options.weight, WEIGHT_MAX)
  checkRange(`${subject}: upper threshold`, options.upperThreshold, 0xffff_ffff)
  checkRange(`${subject}: lower threshold`, options.lowerThreshold, options.upperThreshold)
}

function checkRange(subject: string, value: number, max: number, min = 0): void {
  if (Number.isInteger(value) && value >= min && value <= max) return
  throw new SwarmError('INVALID_ARGUMENT', `${subject}: ${value} is not between ${min} and ${max}`)
}
