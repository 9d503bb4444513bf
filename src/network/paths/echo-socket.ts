/**
 * Sends ICMP echo requests to other nodes' tunnel addresses and receives the replies. The remote
 * kernel replies, so the result reflects the tunnel's state regardless of the remote daemon.
 *
 * Source: RFC 792.
 */
import { AF_INET, addressBytes, addressText } from '../netlink/rtnetlink/address.ts'
import type { Native, NativeSocket } from '../../host/addon.ts'
import { fromNative } from '../netlink/netlink-error.ts'

const IP_HEADER_BYTES = 20
const ICMP_HEADER_BYTES = 8
const ADDRESS_BYTES = 4
const ECHO_REQUEST = 8
/**
 * The ICMP identifier. A constant is enough, because sockets are distinguished by their address.
 */
const IDENTIFIER = 0x534b
const REPLY_BYTES = 10

/** Size of the smallest packet that can be sent. */
export const ECHO_BYTES_MIN = IP_HEADER_BYTES + ICMP_HEADER_BYTES

/** The sender and the size of a reply. */
export interface EchoReply {
  readonly from: string
  readonly bytes: number
}

/** A socket that sends echo requests. */
export interface EchoSocket {
  /**
   * Sends a packet with a total size of `bytes`. It is dropped if the kernel does not accept it.
   */
  send(to: string, bytes: number): void
  close(): void
}

/** Opens an {@link EchoSocket} that sends from the given address. @throws NetlinkError */
export async function openEchoSocket(
  native: Native,
  options: { readonly address: string; readonly netns?: string | undefined },
  onReply: (reply: EchoReply) => void,
): Promise<EchoSocket> {
  let socket: NativeSocket
  try {
    socket = await native.openPing(options.netns ?? null, options.address)
  } catch (error) {
    throw fromNative(error, `open a socket for echo requests from ${options.address}`)
  }
  native.receive(socket, (bytes) => {
    for (const reply of parseReplies(Buffer.from(bytes))) onReply(reply)
  })
  return {
    send: (to, bytes) => void native.send(socket, buildRequest(to, bytes)),
    close: () => native.close(socket),
  }
}

/**
 * Builds the destination address followed by an ICMP echo request. The payload is all zeros, so the
 * checksum depends only on the header.
 */
function buildRequest(to: string, bytes: number): Buffer {
  const request = Buffer.alloc(ADDRESS_BYTES + Math.max(bytes, ECHO_BYTES_MIN) - IP_HEADER_BYTES)
  request.set(addressBytes(to))
  request.writeUInt8(ECHO_REQUEST, ADDRESS_BYTES)
  request.writeUInt16BE(0xffff - (ECHO_REQUEST << 8) - IDENTIFIER, ADDRESS_BYTES + 2)
  request.writeUInt16BE(IDENTIFIER, ADDRESS_BYTES + 4)
  return request
}

function* parseReplies(bytes: Buffer): Generator<EchoReply> {
  for (let start = 0; start + REPLY_BYTES <= bytes.length; start += REPLY_BYTES) {
    const length = bytes.readUInt16BE(start + ADDRESS_BYTES)
    if (bytes.readUInt16BE(start + ADDRESS_BYTES + 2) !== IDENTIFIER) continue
    const from = addressText(AF_INET, bytes.subarray(start, start + ADDRESS_BYTES))
    yield { from, bytes: length }
  }
}
