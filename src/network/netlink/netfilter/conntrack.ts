/**
 * Reads the connection tracking table and deletes stale entries, mainly UDP flows to a replica that
 * is gone. The requests are for a `NetlinkSocket` of protocol `netfilter`. This module is pure
 * except for {@link deleteConnections}. Numbers in attributes are big-endian. Source:
 * `include/uapi/linux/netfilter/nfnetlink_conntrack.h`, `nf_conntrack_netlink.c`.
 */
import { StepSlices } from '../../../base/time-slices.ts'
import { AF_INET, AF_INET6, addressBytes, addressText } from '../rtnetlink/address.ts'
import { required, type Attributes } from '../attributes.ts'
import type { MessageWriter, NetlinkRequest } from '../message-writer.ts'
import { NLM_F_DUMP, headerView, type NetlinkMessage } from '../message.ts'
import { malformed } from '../netlink-error.ts'
import {
  NFGENMSG_BYTES,
  NFNL_SUBSYS_CTNETLINK,
  nfnetlinkAttributes,
  nfnetlinkHeader,
  nfnetlinkType,
} from './nfnetlink.ts'
import type { NetlinkSocket } from '../socket.ts'

/** Connections to examine before yielding to the event loop. */
const CONNECTIONS_PER_SLICE = 200

const CT_GET = 1
const CT_DELETE = 2

const CTA = {
  original: 1,
  reply: 2,
  status: 3,
  timeout: 7,
  mark: 8,
  id: 12,
  zone: 18,
  markMask: 21,
  filter: 25,
} as const
/** The status bit that is set once a reply has been seen. */
const IPS_SEEN_REPLY = 1 << 1
const CTA_FILTER = { replyFlags: 2 } as const
/** Filter flag that compares only the source address. */
const FILTER_SOURCE = 1
const CTA_TUPLE = { address: 1, protocol: 2 } as const
const CTA_ADDRESS = {
  ipv4Source: 1,
  ipv4Destination: 2,
  ipv6Source: 3,
  ipv6Destination: 4,
} as const
const CTA_PROTOCOL = { number: 1, sourcePort: 2, destinationPort: 3 } as const

/** One direction of a connection. Ports are 0 for protocols without them. */
interface ConnectionTuple {
  readonly source: string
  readonly sourcePort: number
  readonly destination: string
  readonly destinationPort: number
}

/** A tracked connection. */
export interface Connection {
  readonly family: 'ipv4' | 'ipv6'
  /** The transport protocol number, such as 6, 17 or 132. */
  readonly protocol: number
  /** The tuple of the first packet. */
  readonly original: ConnectionTuple
  /** The tuple of the replies. Its source is the real destination after NAT. */
  readonly reply: ConnectionTuple
  /** `IPS_*` bits. */
  readonly status: number
  readonly mark: number
  /** Time until an idle entry expires; undefined while it cannot expire. */
  readonly timeoutSeconds: number | undefined
  /** Distinguishes this connection from a later one with the same addresses. */
  readonly id: number
  readonly zone: number
  /** The reply tuple in the kernel's encoding. */
  readonly replyBytes: Uint8Array
}

export interface ConnectionFilter {
  readonly family: Connection['family']
  /** Only return connections whose masked mark has this value. */
  readonly mark?: { readonly value: number; readonly mask: number }
  /**
   * Only return connections whose replies come from this address. Ignored for IPv6 and by kernels
   * before 5.8.
   */
  readonly replySource?: string
}

/** A `dump` request for the table. */
export function dumpConnections(filter: ConnectionFilter): NetlinkRequest {
  return {
    operation: `list ${filter.family} connections`,
    type: nfnetlinkType(NFNL_SUBSYS_CTNETLINK, CT_GET),
    flags: NLM_F_DUMP,
    body: (writer) => {
      nfnetlinkHeader(writer, filter.family === 'ipv4' ? AF_INET : AF_INET6)
      // Filter by reply source only for IPv4. For IPv6, Linux inverts the comparison and returns
      // all other connections (observed on 6.18).
      const { replySource } = filter
      if (replySource !== undefined && filter.family === 'ipv4') {
        writeReplySource(writer, replySource)
      }
      if (filter.mark === undefined) return
      writer.u32be(CTA.mark, filter.mark.value)
      writer.u32be(CTA.markMask, filter.mark.mask)
    },
  }
}

function writeReplySource(writer: MessageWriter, address: string): void {
  writer.nested(CTA.reply, () => {
    writer.nested(CTA_TUPLE.address, () =>
      writer.bytesOf(CTA_ADDRESS.ipv4Source, addressBytes(address)),
    )
  })
  writer.nested(CTA.filter, () => writer.u32(CTA_FILTER.replyFlags, FILTER_SOURCE))
}

/**
 * Deletes one connection without affecting a later one. Fails with ENOENT if it has already ended.
 *
 * The connection is identified by its reply tuple, which contains its real destination. The
 * original tuple is not enough, because a client that reuses a port creates a new connection with
 * the same original tuple. If the kernel stores the new connection at the same memory address as
 * the earlier one, the two even have the same ID.
 */
export function deleteConnection(connection: Connection): NetlinkRequest {
  const { source, destination } = connection.original
  return {
    operation: `delete connection from ${source} to ${destination}`,
    type: nfnetlinkType(NFNL_SUBSYS_CTNETLINK, CT_DELETE),
    flags: 0,
    body: (writer) => {
      nfnetlinkHeader(writer, connection.family === 'ipv4' ? AF_INET : AF_INET6)
      writer.nestedBytes(CTA.reply, connection.replyBytes)
      writer.u32be(CTA.id, connection.id)
      if (connection.zone !== 0) writer.u16be(CTA.zone, connection.zone)
    },
  }
}

/** Whether any reply was seen. For TCP, this means that the first packet was answered. */
export function isAnswered({ status }: Pick<Connection, 'status'>): boolean {
  return (status & IPS_SEEN_REPLY) !== 0
}

/**
 * Deletes the connections that match `isUnwanted` and returns how many were deleted.
 * @throws NetlinkError
 */
export async function deleteConnections(
  socket: NetlinkSocket,
  filter: ConnectionFilter,
  isUnwanted: (connection: Connection) => boolean,
): Promise<number> {
  const slices = new StepSlices(CONNECTIONS_PER_SLICE)
  const unwanted: Connection[] = []
  for (const message of await socket.dump(dumpConnections(filter))) {
    const connection = decodeConnection(message)
    if (isUnwanted(connection)) unwanted.push(connection)
    await slices.maybeYield()
  }
  const failures = await socket.batch(unwanted.map(deleteConnection))
  // A connection that has ended by itself is not an error.
  const [failure] = failures.filter(({ error }) => error.errno !== 'ENOENT')
  if (failure !== undefined) throw failure.error
  return unwanted.length - failures.length
}

/** @throws NetlinkError EBADMSG */
export function decodeConnection(message: NetlinkMessage): Connection {
  const family = headerView(message, NFGENMSG_BYTES).getUint8(0)
  if (family !== AF_INET && family !== AF_INET6) throw malformed(`connection of family ${family}`)
  const attributes = nfnetlinkAttributes(message)
  const original = required(attributes.nested(CTA.original), 'original tuple')
  const reply = required(attributes.nested(CTA.reply), 'reply tuple')
  return {
    family: family === AF_INET ? 'ipv4' : 'ipv6',
    protocol: original.nested(CTA_TUPLE.protocol)?.u8(CTA_PROTOCOL.number) ?? 0,
    original: decodeTuple(original, family),
    reply: decodeTuple(reply, family),
    status: attributes.u32be(CTA.status) ?? 0,
    mark: attributes.u32be(CTA.mark) ?? 0,
    timeoutSeconds: attributes.u32be(CTA.timeout),
    id: attributes.u32be(CTA.id) ?? 0,
    zone: attributes.u16be(CTA.zone) ?? 0,
    replyBytes: Uint8Array.from(required(attributes.bytes(CTA.reply), 'reply tuple')),
  }
}

function decodeTuple(tuple: Attributes, family: number): ConnectionTuple {
  const addresses = required(tuple.nested(CTA_TUPLE.address), 'addresses')
  const protocol = tuple.nested(CTA_TUPLE.protocol)
  const isIpv4 = family === AF_INET
  const source = isIpv4 ? CTA_ADDRESS.ipv4Source : CTA_ADDRESS.ipv6Source
  const destination = isIpv4 ? CTA_ADDRESS.ipv4Destination : CTA_ADDRESS.ipv6Destination
  return {
    source: addressText(family, required(addresses.bytes(source), 'source')),
    sourcePort: protocol?.u16be(CTA_PROTOCOL.sourcePort) ?? 0,
    destination: addressText(family, required(addresses.bytes(destination), 'destination')),
    destinationPort: protocol?.u16be(CTA_PROTOCOL.destinationPort) ?? 0,
  }
}
