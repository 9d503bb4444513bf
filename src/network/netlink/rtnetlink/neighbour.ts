/**
 * Requests and replies for neighbours (IP address → MAC) and forwarding entries (MAC → tunnel
 * endpoint or bridge port). This module is pure. The requests are for a `NetlinkSocket` of protocol
 * `route`. All entries that we set are permanent.
 */
import {
  AF_BRIDGE,
  AF_INET,
  AF_UNSPEC,
  addressBytes,
  addressText,
  familyOf,
  macBytes,
  macText,
} from './address.ts'
import { Attributes } from '../attributes.ts'
import { hostOrder } from '../byte-order.ts'
import type { MessageWriter, NetlinkRequest } from '../message-writer.ts'
import { NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE, headerView } from '../message.ts'
import type { NetlinkMessage } from '../message.ts'
import { NDA, NTF_MASTER, NTF_SELF, NTF_STICKY, NTF_USE } from './route-layout.ts'
import { NUD_NOARP, NUD_PERMANENT, NUD_REACHABLE, RTM } from './route-layout.ts'

const HEADER_BYTES = 12

/** Maps an IP address on a link to a MAC address. */
export interface Neighbour {
  /** Index of the device. */
  readonly link: number
  readonly address: string
  readonly macAddress: string
}

/** Maps a MAC address on a VXLAN device to a tunnel endpoint. */
export interface ForwardingEntry {
  /** Index of the VXLAN device. */
  readonly link: number
  readonly macAddress: string
  /** Address of the remote tunnel endpoint. */
  readonly destination: string
}

/** A neighbour read from the kernel. */
interface KernelNeighbour {
  readonly link: number
  readonly address: string
  /** Empty while the address is unresolved. */
  readonly macAddress: string
  readonly isPermanent: boolean
}

/** A forwarding entry read from the kernel. */
interface KernelForwardingEntry {
  readonly link: number
  readonly macAddress: string
  /** Undefined for a bridge port. */
  readonly destination: string | undefined
  readonly isPermanent: boolean
}

/** Adds or replaces a neighbour. */
export function setNeighbour(neighbour: Neighbour): NetlinkRequest {
  return {
    operation: `set neighbour ${neighbour.address} on device ${neighbour.link}`,
    type: RTM.newNeighbour,
    flags: NLM_F_CREATE | NLM_F_REPLACE,
    body: (writer) => {
      neighbourHeader(writer, {
        family: familyOf(neighbour.address),
        link: neighbour.link,
        state: NUD_PERMANENT,
        flags: 0,
      })
      writer.bytesOf(NDA.destination, addressBytes(neighbour.address))
      writer.bytesOf(NDA.macAddress, macBytes(neighbour.macAddress))
    },
  }
}

/** Makes the kernel ask for a neighbour's MAC address, as if a packet were waiting for it. */
export function resolveNeighbour({ link, address }: Omit<Neighbour, 'macAddress'>): NetlinkRequest {
  return {
    operation: `resolve neighbour ${address} on device ${link}`,
    type: RTM.newNeighbour,
    flags: NLM_F_CREATE,
    body: (writer) => {
      neighbourHeader(writer, { family: familyOf(address), link, state: 0, flags: NTF_USE })
      writer.bytesOf(NDA.destination, addressBytes(address))
    },
  }
}

/** Whether a neighbour has answered recently. @throws NetlinkError EBADMSG */
export function isReachableNeighbour(message: NetlinkMessage): boolean {
  return (hostOrder.u16(headerView(message, HEADER_BYTES), 8) & NUD_REACHABLE) !== 0
}

/** Removes a neighbour. Fails with ENOENT if it does not exist. */
export function deleteNeighbour(neighbour: Omit<Neighbour, 'macAddress'>): NetlinkRequest {
  return {
    operation: `delete neighbour ${neighbour.address} on device ${neighbour.link}`,
    type: RTM.deleteNeighbour,
    flags: 0,
    body: (writer) => {
      const family = familyOf(neighbour.address)
      neighbourHeader(writer, { family, link: neighbour.link, state: 0, flags: 0 })
      writer.bytesOf(NDA.destination, addressBytes(neighbour.address))
    },
  }
}

/** A `dump` request for the neighbours of one device or of all devices. */
export function dumpNeighbours(link?: number): NetlinkRequest {
  return dumpRequest('list neighbours', AF_UNSPEC, link)
}

/** Returns undefined for entries of other families. @throws NetlinkError EBADMSG */
export function decodeNeighbour(message: NetlinkMessage): KernelNeighbour | undefined {
  const header = headerView(message, HEADER_BYTES)
  const attributes = new Attributes(header, HEADER_BYTES)
  const address = attributes.bytes(NDA.destination)
  const family = header.getUint8(0)
  if (address === undefined || family === AF_BRIDGE) return undefined
  return {
    link: hostOrder.i32(header, 4),
    address: addressText(family, address),
    macAddress: macText(attributes.bytes(NDA.macAddress) ?? new Uint8Array()),
    isPermanent: (hostOrder.u16(header, 8) & NUD_PERMANENT) !== 0,
  }
}

/** Adds or replaces the forwarding entry for a MAC address on a VXLAN device. */
export function setForwardingEntry(entry: ForwardingEntry): NetlinkRequest {
  return {
    operation: `set forwarding entry ${entry.macAddress} on device ${entry.link}`,
    type: RTM.newNeighbour,
    flags: NLM_F_CREATE | NLM_F_REPLACE,
    body: (writer) => writeForwardingEntry(writer, entry, NUD_PERMANENT | NUD_NOARP),
  }
}

/**
 * Pins a MAC address to a bridge port, moving any existing entry. The entry is unaffected by the
 * traffic that the bridge sees, and is removed with the port.
 */
export function setBridgeEntry(port: number, macAddress: string): NetlinkRequest {
  return {
    operation: `set bridge port ${port} for ${macAddress}`,
    type: RTM.newNeighbour,
    flags: NLM_F_CREATE | NLM_F_REPLACE,
    body: (writer) => {
      const flags = NTF_MASTER | NTF_STICKY
      neighbourHeader(writer, { family: AF_BRIDGE, link: port, state: NUD_NOARP, flags })
      writer.bytesOf(NDA.macAddress, macBytes(macAddress))
    },
  }
}

/** Removes a forwarding entry. Fails with ENOENT if it does not exist. */
export function deleteForwardingEntry(entry: ForwardingEntry): NetlinkRequest {
  return {
    operation: `delete forwarding entry ${entry.macAddress} on device ${entry.link}`,
    type: RTM.deleteNeighbour,
    flags: 0,
    body: (writer) => writeForwardingEntry(writer, entry, 0),
  }
}

/** A `dump` request for the forwarding entries of one device or of all devices. */
export function dumpForwardingEntries(link?: number): NetlinkRequest {
  return dumpRequest('list forwarding entries', AF_BRIDGE, link)
}

/** @throws NetlinkError EBADMSG */
export function decodeForwardingEntry(message: NetlinkMessage): KernelForwardingEntry {
  const header = headerView(message, HEADER_BYTES)
  const attributes = new Attributes(header, HEADER_BYTES)
  const bytes = attributes.bytes(NDA.destination)
  return {
    link: hostOrder.i32(header, 4),
    macAddress: macText(attributes.bytes(NDA.macAddress) ?? new Uint8Array()),
    destination:
      bytes === undefined ? undefined : addressText(bytes.length > 4 ? 10 : AF_INET, bytes),
    isPermanent: (hostOrder.u16(header, 8) & NUD_PERMANENT) !== 0,
  }
}

function writeForwardingEntry(writer: MessageWriter, entry: ForwardingEntry, state: number): void {
  neighbourHeader(writer, { family: AF_BRIDGE, link: entry.link, state, flags: NTF_SELF })
  writer.bytesOf(NDA.macAddress, macBytes(entry.macAddress))
  writer.bytesOf(NDA.destination, addressBytes(entry.destination))
}

function dumpRequest(operation: string, family: number, link: number | undefined): NetlinkRequest {
  return {
    operation,
    type: RTM.getNeighbour,
    flags: NLM_F_DUMP,
    body: (writer) => {
      neighbourHeader(writer, { family, link: 0, state: 0, flags: 0 })
      if (link !== undefined) writer.u32(NDA.device, link)
    },
  }
}

interface NeighbourHeader {
  readonly family: number
  readonly link: number
  readonly state: number
  readonly flags: number
}

/** Writes `struct ndmsg`. */
function neighbourHeader(writer: MessageWriter, header: NeighbourHeader): void {
  writer.rawU8(header.family)
  writer.rawU8(0)
  writer.rawU16(0)
  writer.rawU32(header.link)
  writer.rawU16(header.state)
  writer.rawU8(header.flags)
  writer.rawU8(0)
}
