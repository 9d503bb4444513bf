/**
 * Builds the PROXY protocol v2 header, which identifies the client to a backend and precedes the
 * client's data. Source: HAProxy's specification, `doc/proxy-protocol.txt`, §2.2.
 */
import { addressBytes } from '../netlink/rtnetlink/address.ts'

/** The signature is chosen so that no other protocol starts with these bytes. */
const SIGNATURE = [0x0d, 0x0a, 0x0d, 0x0a, 0x00, 0x0d, 0x0a, 0x51, 0x55, 0x49, 0x54, 0x0a]
const VERSION_2_LOCAL = 0x20
const VERSION_2_PROXY = 0x21
const TCP_OVER_IPV4 = 0x11
const TCP_OVER_IPV6 = 0x21
const UNSPECIFIED = 0x00

/** The addresses of a client's connection. They are undefined if the client has disconnected. */
interface ClientConnection {
  readonly remoteAddress?: string | undefined
  readonly remotePort?: number | undefined
  readonly localAddress?: string | undefined
  readonly localPort?: number | undefined
}

export function proxyHeader(connection: ClientConnection): Uint8Array {
  const { remoteAddress, remotePort, localAddress, localPort } = connection
  const isKnown = remoteAddress !== undefined && localAddress !== undefined
  if (!isKnown || remotePort === undefined || localPort === undefined) {
    return Uint8Array.of(...SIGNATURE, VERSION_2_LOCAL, UNSPECIFIED, 0, 0)
  }
  const [from, to] = [addressBytes(stripZone(remoteAddress)), addressBytes(stripZone(localAddress))]
  const ports = [remotePort, localPort].flatMap((port) => [port >> 8, port & 0xff])
  const body = [...from, ...to, ...ports]
  const family = from.length === 4 ? TCP_OVER_IPV4 : TCP_OVER_IPV6
  return Uint8Array.of(...SIGNATURE, VERSION_2_PROXY, family, 0, body.length, ...body)
}

/** Strips the zone from an address such as `fe80::1%eth0`. */
function stripZone(address: string): string {
  return address.split('%')[0] ?? address
}
