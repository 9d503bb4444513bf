/**
 * Echo requests to other nodes' ends of the overlay's tunnel, and their answers. Kernels answer, so
 * they say how the tunnel is, whatever a daemon does.
 *
 * Source: RFC 792.
 */
import { AF_INET, addressBytes, addressText } from '../netlink/rtnetlink/address.ts'
import type { Native, NativeSocket } from '../../host/addon.ts'
import { fromNative } from '../netlink/netlink-error.ts'

const IP_BYTES = 20
const ICMP_BYTES = 8
const ADDRESS_BYTES = 4
const ECHO_REQUEST = 8
/** Told apart by its address, a socket needs no number of its own. */
const IDENTIFIER = 0x534b
const ANSWER_BYTES = 10

/** Shortest packet that can be asked for. */
export const ECHO_BYTES_MIN = IP_BYTES + ICMP_BYTES

/** Who answered, and how long the packet was. */
export interface EchoAnswer {
  readonly from: string
  readonly bytes: number
}

/** What asks. */
export interface Echo {
  /** Sends a packet of `bytes` in all, which is lost if the kernel does not take it. */
  ask(to: string, bytes: number): void
  close(): void
}

/** Opens an {@link Echo} that asks from this address. @throws NetlinkError */
export async function openEcho(
  native: Native,
  where: { readonly address: string; readonly netns?: string | undefined },
  onAnswer: (answer: EchoAnswer) => void,
): Promise<Echo> {
  let socket: NativeSocket
  try {
    socket = await native.openPing(where.netns ?? null, where.address)
  } catch (error) {
    throw fromNative(error, `open a socket for echo requests from ${where.address}`)
  }
  native.receive(socket, (bytes) => {
    for (const answer of answersIn(Buffer.from(bytes))) onAnswer(answer)
  })
  return {
    ask: (to, bytes) => void native.send(socket, requestTo(to, bytes)),
    close: () => native.close(socket),
  }
}

/** The address, and behind it a message of zeros: its checksum follows from its first words. */
function requestTo(to: string, bytes: number): Buffer {
  const request = Buffer.alloc(ADDRESS_BYTES + Math.max(bytes, ECHO_BYTES_MIN) - IP_BYTES)
  request.set(addressBytes(to))
  request.writeUInt8(ECHO_REQUEST, ADDRESS_BYTES)
  request.writeUInt16BE(0xffff - (ECHO_REQUEST << 8) - IDENTIFIER, ADDRESS_BYTES + 2)
  request.writeUInt16BE(IDENTIFIER, ADDRESS_BYTES + 4)
  return request
}

function* answersIn(bytes: Buffer): Generator<EchoAnswer> {
  for (let start = 0; start + ANSWER_BYTES <= bytes.length; start += ANSWER_BYTES) {
    const length = bytes.readUInt16BE(start + ADDRESS_BYTES)
    if (bytes.readUInt16BE(start + ADDRESS_BYTES + 2) !== IDENTIFIER) continue
    const from = addressText(AF_INET, bytes.subarray(start, start + ADDRESS_BYTES))
    yield { from, bytes: length }
  }
}
