/**
 * Requests and replies of WireGuard's generic netlink family. This module is pure. Keys have 32
 * bytes, and public keys are represented in base64. Source: `include/uapi/linux/wireguard.h`.
 */
import { AF_INET, addressBytes, addressText, familyOf } from '../rtnetlink/address.ts'
import { required, type Attributes } from '../attributes.ts'
import { IS_LITTLE_ENDIAN } from '../byte-order.ts'
import { genericAttributes, genericHeader } from './generic.ts'
import type { MessageWriter, NetlinkRequest } from '../message-writer.ts'
import { NLM_F_DUMP, type NetlinkMessage } from '../message.ts'

export const WIREGUARD_FAMILY = 'wireguard'
export const KEY_BYTES = 32

const VERSION = 1
const COMMAND = { get: 0, set: 1 } as const
const DEVICE = { index: 1, privateKey: 3, publicKey: 4, port: 6, peers: 8 } as const
const PEER = { key: 1, flags: 3, endpoint: 4, allowed: 9 } as const
const PEER_FLAG = { remove: 1, replaceAllowed: 2 } as const
const ALLOWED = { family: 1, address: 2, bits: 3 } as const
const HOST_PREFIX_BITS = 32
/** Layouts of `struct sockaddr_in` and `sockaddr_in6`. */
const SOCKET_ADDRESS = { ipv4: { bytes: 16, start: 4 }, ipv6: { bytes: 28, start: 8 } } as const

/** Identifies a device by the family ID and the device index. */
export interface WireguardRef {
  readonly family: number
  readonly link: number
}

/** A peer with a single allowed IPv4 address. */
interface WireguardPeer {
  readonly key: string
  /** Undefined if the peer has no allowed address. */
  readonly address: string | undefined
}

/** The kernel's view of a device. */
export interface WireguardDevice {
  /** The public key; undefined until a key has been set. */
  readonly key: string | undefined
  readonly port: number
  readonly peers: readonly WireguardPeer[]
}

/** A `dump` request for a device. */
export function dumpWireguard(device: WireguardRef): NetlinkRequest {
  return { ...request(device, 'get', () => {}), flags: NLM_F_DUMP }
}

/** Assembles a device from all messages of a dump. @throws NetlinkError EBADMSG */
export function decodeWireguard(messages: readonly NetlinkMessage[]): WireguardDevice {
  const messageAttributes = messages.map(genericAttributes)
  const key = messageAttributes[0]?.bytes(DEVICE.publicKey)
  const peers = messageAttributes
    .flatMap((attributes) => attributes.list(DEVICE.peers))
    .map(decodePeer)
  return {
    key: key && Buffer.from(key).toString('base64'),
    port: messageAttributes[0]?.u16(DEVICE.port) ?? 0,
    // A peer may continue in the next message, and its address comes last.
    peers: [...new Map(peers.map((peer) => [peer.key, peer])).values()],
  }
}

/** Sets the private key and the port. Fails with EADDRINUSE if the port is taken. */
export function setWireguard(
  device: WireguardRef,
  values: { readonly privateKey: Uint8Array; readonly port: number },
): NetlinkRequest {
  return request(device, 'set', (writer) => {
    writer.bytesOf(DEVICE.privateKey, values.privateKey)
    writer.u16(DEVICE.port, values.port)
  })
}

/** Adds or updates a peer. Without `host`, the peer has to initiate the handshake. */
export function setWireguardPeer(
  device: WireguardRef,
  peer: { readonly key: string; readonly address: string },
  { host, port }: { readonly host: string | undefined; readonly port: number },
): NetlinkRequest {
  return peerRequest(device, peer.key, (writer) => {
    writer.u32(PEER.flags, PEER_FLAG.replaceAllowed)
    if (host !== undefined) writer.bytesOf(PEER.endpoint, socketAddress(host, port))
    writeSingletonList(writer, PEER.allowed, () => {
      writer.u16(ALLOWED.family, AF_INET)
      writer.bytesOf(ALLOWED.address, addressBytes(peer.address))
      writer.u8(ALLOWED.bits, HOST_PREFIX_BITS)
    })
  })
}

/** Removes a peer if it exists. */
export function deleteWireguardPeer(device: WireguardRef, key: string): NetlinkRequest {
  return peerRequest(device, key, (writer) => writer.u32(PEER.flags, PEER_FLAG.remove))
}

type Write = (writer: MessageWriter) => void

function request(device: WireguardRef, verb: keyof typeof COMMAND, write: Write): NetlinkRequest {
  return {
    operation: `${verb} WireGuard device`,
    type: device.family,
    flags: 0,
    body: (writer) => {
      genericHeader(writer, COMMAND[verb], VERSION)
      writer.u32(DEVICE.index, device.link)
      write(writer)
    },
  }
}

function peerRequest(device: WireguardRef, key: string, write: Write): NetlinkRequest {
  return request(device, 'set', (writer) => {
    writeSingletonList(writer, DEVICE.peers, () => {
      writer.bytesOf(PEER.key, Buffer.from(key, 'base64'))
      write(writer)
    })
  })
}

function writeSingletonList(writer: MessageWriter, type: number, write: () => void): void {
  writer.nested(type, () => writer.nested(0, write))
}

function socketAddress(host: string, port: number): Uint8Array {
  const family = familyOf(host)
  const layout = SOCKET_ADDRESS[family === AF_INET ? 'ipv4' : 'ipv6']
  const bytes = new Uint8Array(layout.bytes)
  const view = new DataView(bytes.buffer)
  view.setUint16(0, family, IS_LITTLE_ENDIAN)
  view.setUint16(2, port)
  bytes.set(addressBytes(host), layout.start)
  return bytes
}

function decodePeer(peer: Attributes): WireguardPeer {
  const allowed = peer.list(PEER.allowed).find((entry) => entry.u16(ALLOWED.family) === AF_INET)
  const address = allowed?.bytes(ALLOWED.address)
  return {
    key: Buffer.from(required(peer.bytes(PEER.key), 'peer key')).toString('base64'),
    address: address && addressText(AF_INET, address),
  }
}
