/**
 * Sockets that take new clients, and whose a connection is, from the kernel's own tables: for a
 * `NetlinkSocket` of protocol `diag`, opened in the namespace that is asked about. Pure.
 *
 * A dump gives those alone that are in the state that is asked for; of TCP the kernel then walks
 * its table of listeners and not that of connections, which `/proc/net/tcp` walks whole.
 * Source: `include/uapi/linux/sock_diag.h`, `inet_diag.h`; `net/ipv4/inet_diag.c`, `udp_diag.c`.
 */
import { AF_INET, AF_INET6, addressBytes, addressText, familyOf } from './rtnetlink/address.ts'
import type { MessageWriter, NetlinkRequest } from './message-writer.ts'
import { IS_LITTLE_ENDIAN } from './byte-order.ts'
import { NLM_F_DUMP, headerView } from './message.ts'
import type { NetlinkMessage } from './message.ts'
import { malformed } from './netlink-error.ts'

/** `SOCK_DIAG_BY_FAMILY` */
const BY_FAMILY = 20
const PROTOCOL_NUMBERS = { tcp: 6, udp: 17 } as const
/** Bits of states: TCP_LISTEN; TCP_CLOSE for UDP, which has no listening: bound, not connected. */
const STATES = { tcp: 1 << 10, udp: 1 << 7 } as const
/** `struct inet_diag_sockid`, all zero: any. */
const SOCKET_ID_WORDS = 12
/** `struct inet_diag_msg` */
const ANSWER_BYTES = 72
const PORT_OFFSET = 4
const ADDRESS_OFFSET = 8
const UID_OFFSET = 64
const INODE_OFFSET = 68

const ESTABLISHED = 1
/** Room of an address in `struct inet_diag_sockid`. */
const ADDRESS_BYTES = 16
/** `INET_DIAG_NOCOOKIE`: whichever socket it is. */
const NO_COOKIE = 0xffff_ffff

/** Which sockets to list. */
interface SocketQuery {
  readonly protocol: keyof typeof PROTOCOL_NUMBERS
  /** `ipv6` includes those that take clients of both families. */
  readonly family: 'ipv4' | 'ipv6'
}

/** Where a socket takes clients. */
export interface OpenSocket {
  /** `0.0.0.0` and `::` are all addresses. */
  readonly address: string
  readonly port: number
  /** `socket:[INODE]` is what its process has. */
  readonly inode: number
}

/** Lists sockets that take new clients: for `dump`. ENOENT where the kernel cannot say. */
export function dumpOpenSockets({ protocol, family }: SocketQuery): NetlinkRequest {
  return {
    operation: `list open ${protocol} sockets of ${family}`,
    type: BY_FAMILY,
    flags: NLM_F_DUMP,
    body: (writer) => {
      writeQuestion(writer, { family: family === 'ipv4' ? AF_INET : AF_INET6, protocol })
      for (let word = 0; word < SOCKET_ID_WORDS; word += 1) writer.rawU32(0)
    },
  }
}

/** Reads one. @throws NetlinkError EBADMSG */
export function decodeOpenSocket(message: NetlinkMessage): OpenSocket {
  const { view, family } = readAnswer(message)
  const bytes = new Uint8Array(view.buffer, view.byteOffset + ADDRESS_OFFSET)
  return {
    address: addressText(family, bytes.subarray(0, 16)),
    port: view.getUint16(PORT_OFFSET),
    inode: view.getUint32(INODE_OFFSET, IS_LITTLE_ENDIAN),
  }
}

/** An end of a connection. */
interface ConnectionEnd {
  readonly address: string
  readonly port: number
}

/** The process's end of a TCP connection, and the other one. */
interface ConnectionQuery {
  readonly own: ConnectionEnd
  readonly other: ConnectionEnd
}

/** Who has a connection open. */
export interface ConnectionOwner {
  /** Of the user that opened it. */
  readonly uid: number
  /** `socket:[INODE]` is what its process has. */
  readonly inode: number
}

/** Asks for the owner of a connection: for `request`. ENOENT when there is no such connection. */
export function askConnection({ own, other }: ConnectionQuery): NetlinkRequest {
  return {
    operation: `find the connection from ${own.address}:${own.port}`,
    type: BY_FAMILY,
    flags: 0,
    body: (writer) => {
      writeQuestion(writer, { family: familyOf(own.address), protocol: 'tcp' })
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
 * Reads the answer; undefined when no process has the connection open any more: the kernel then
 * names root as its owner, or a listener on the same port. @throws NetlinkError EBADMSG
 */
export function decodeConnection(message: NetlinkMessage): ConnectionOwner | undefined {
  const { view } = readAnswer(message)
  const uid = view.getUint32(UID_OFFSET, IS_LITTLE_ENDIAN)
  const inode = view.getUint32(INODE_OFFSET, IS_LITTLE_ENDIAN)
  return view.getUint8(1) === ESTABLISHED && inode !== 0 ? { uid, inode } : undefined
}

/** The first fields of `struct inet_diag_req_v2`. */
function writeQuestion(
  writer: MessageWriter,
  { family, protocol }: { readonly family: number; readonly protocol: SocketQuery['protocol'] },
): void {
  writer.rawU8(family)
  writer.rawU8(PROTOCOL_NUMBERS[protocol])
  // No extensions; padding.
  writer.rawU16(0)
  writer.rawU32(STATES[protocol])
}

function readAnswer(message: NetlinkMessage): { readonly view: DataView; readonly family: number } {
  const view = headerView(message, ANSWER_BYTES)
  const family = view.getUint8(0)
  if (message.type === BY_FAMILY && (family === AF_INET || family === AF_INET6)) {
    return { view, family }
  }
  throw malformed(`message ${message.type} of family ${family} is not a socket`)
}
