/**
 * Queries the kernel for listening sockets and for the owner of a connection. The requests are for
 * a `NetlinkSocket` of protocol `diag`, opened in the namespace of interest. This module is pure.
 *
 * A dump only returns sockets in the requested state. For TCP the kernel then walks only its
 * listener table, whereas `/proc/net/tcp` also walks the whole connection table. Source:
 * `include/uapi/linux/sock_diag.h`, `inet_diag.h`; `net/ipv4/inet_diag.c`, `udp_diag.c`.
 */
import { AF_INET, AF_INET6, addressBytes, addressText, familyOf } from './rtnetlink/address.ts'
import type { MessageWriter, NetlinkRequest } from './message-writer.ts'
import { IS_LITTLE_ENDIAN } from './byte-order.ts'
import { NLM_F_DUMP, headerView, type NetlinkMessage } from './message.ts'
import { malformed } from './netlink-error.ts'

/** `SOCK_DIAG_BY_FAMILY` */
const BY_FAMILY = 20
const PROTOCOL_NUMBERS = { tcp: 6, udp: 17 } as const
/** State masks: TCP_LISTEN for TCP, and TCP_CLOSE (bound but not connected) for UDP. */
const STATES = { tcp: 1 << 10, udp: 1 << 7 } as const
/** Size of `struct inet_diag_sockid`. All zeros match any socket. */
const SOCKET_ID_WORDS = 12
/** `struct inet_diag_msg` */
const REPLY_BYTES = 72
const PORT_OFFSET = 4
const ADDRESS_OFFSET = 8
const UID_OFFSET = 64
const INODE_OFFSET = 68

const ESTABLISHED = 1
/** Size of an address field in `struct inet_diag_sockid`. */
const ADDRESS_BYTES = 16
/** `INET_DIAG_NOCOOKIE`, which matches any socket. */
const NO_COOKIE = 0xffff_ffff

interface SocketQuery {
  readonly protocol: keyof typeof PROTOCOL_NUMBERS
  /** `ipv6` includes dual-stack sockets. */
  readonly family: 'ipv4' | 'ipv6'
}

/** A listening socket. */
export interface OpenSocket {
  /** `0.0.0.0` and `::` mean all addresses. */
  readonly address: string
  readonly port: number
  /** The owning process has a descriptor that links to `socket:[INODE]`. */
  readonly inode: number
}

/** A `dump` request for listening sockets. Fails with ENOENT if the kernel lacks support. */
export function dumpOpenSockets({ protocol, family }: SocketQuery): NetlinkRequest {
  return {
    operation: `list open ${protocol} sockets for ${family}`,
    type: BY_FAMILY,
    flags: NLM_F_DUMP,
    body: (writer) => {
      writeRequestHeader(writer, { family: family === 'ipv4' ? AF_INET : AF_INET6, protocol })
      for (let word = 0; word < SOCKET_ID_WORDS; word += 1) writer.rawU32(0)
    },
  }
}

/** @throws NetlinkError EBADMSG */
export function decodeOpenSocket(message: NetlinkMessage): OpenSocket {
  const { view, family } = readReply(message)
  const bytes = new Uint8Array(view.buffer, view.byteOffset + ADDRESS_OFFSET)
  return {
    address: addressText(family, bytes.subarray(0, 16)),
    port: view.getUint16(PORT_OFFSET),
    inode: view.getUint32(INODE_OFFSET, IS_LITTLE_ENDIAN),
  }
}

interface ConnectionEnd {
  readonly address: string
  readonly port: number
}

/** The process's own end of a TCP connection, and the remote end. */
interface ConnectionQuery {
  readonly own: ConnectionEnd
  readonly other: ConnectionEnd
}

export interface ConnectionOwner {
  /** The user who opened the connection. */
  readonly uid: number
  /** The owning process has a descriptor that links to `socket:[INODE]`. */
  readonly inode: number
}

/** A request for a connection's owner. Fails with ENOENT if there is no such connection. */
export function getConnectionOwner({ own, other }: ConnectionQuery): NetlinkRequest {
  return {
    operation: `find the connection from ${own.address}:${own.port}`,
    type: BY_FAMILY,
    flags: 0,
    body: (writer) => {
      writeRequestHeader(writer, { family: familyOf(own.address), protocol: 'tcp' })
      for (const { port } of [own, other]) writer.rawU16be(port)
      for (const { address } of [own, other]) {
        const bytes = addressBytes(address)
        for (let at = 0; at < ADDRESS_BYTES; at += 1) writer.rawU8(bytes[at] ?? 0)
      }
      // Any interface.
      writer.rawU32(0)
      writer.rawU32(NO_COOKIE)
      writer.rawU32(NO_COOKIE)
    },
  }
}

/**
 * Decodes the reply. Returns undefined if no process has the connection open any more. In that
 * case, the kernel either reports root as the owner or returns a listener on the same port.
 * @throws NetlinkError EBADMSG
 */
export function decodeConnection(message: NetlinkMessage): ConnectionOwner | undefined {
  const { view } = readReply(message)
  const uid = view.getUint32(UID_OFFSET, IS_LITTLE_ENDIAN)
  const inode = view.getUint32(INODE_OFFSET, IS_LITTLE_ENDIAN)
  return view.getUint8(1) === ESTABLISHED && inode !== 0 ? { uid, inode } : undefined
}

/** Writes the first fields of `struct inet_diag_req_v2`. */
function writeRequestHeader(
  writer: MessageWriter,
  { family, protocol }: { readonly family: number; readonly protocol: SocketQuery['protocol'] },
): void {
  writer.rawU8(family)
  writer.rawU8(PROTOCOL_NUMBERS[protocol])
  // No extensions; padding.
  writer.rawU16(0)
  writer.rawU32(STATES[protocol])
}

function readReply(message: NetlinkMessage): { readonly view: DataView; readonly family: number } {
  const view = headerView(message, REPLY_BYTES)
  const family = view.getUint8(0)
  if (message.type === BY_FAMILY && (family === AF_INET || family === AF_INET6)) {
    return { view, family }
  }
  throw malformed(`message ${message.type} of family ${family} is not a socket`)
}
