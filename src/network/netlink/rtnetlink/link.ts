/**
 * Builds requests that create (veth, bridge, vxlan, macvlan, ipvlan, vlan, dummy), change and
 * delete network devices and configure bridge ports. This module is pure. The requests are for a
 * `NetlinkSocket` of protocol `route`, and `link-reply.ts` decodes the replies.
 *
 * A device is identified by index or by name. The kernel assigns the index, which is only valid
 * while the device exists.
 */
import { SwarmError } from '../../../base/errors.ts'
import {
  AF_BRIDGE,
  AF_INET,
  AF_INET6,
  AF_UNSPEC,
  addressBytes,
  familyOf,
  macBytes,
} from './address.ts'
import type { MessageWriter, NetlinkRequest } from '../message-writer.ts'
import { NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL } from '../message.ts'
import {
  BRIDGE,
  BRIDGE_PORT,
  IFF_UP,
  IFLA,
  INET6_ADDRESS_GENERATION,
  INFO,
  IPVLAN,
  MACVLAN_MODE,
  RTM,
  VETH_PEER,
  VLAN_ID,
  VXLAN,
} from './route-layout.ts'

/** Maximum length of a device name. */
const LINK_NAME_BYTES_MAX = 15

/** A device's index or name. */
type LinkRef = number | string

const MACVLAN_MODES = { private: 1, vepa: 2, bridge: 4, passthru: 8 } as const
const IPVLAN_MODES = { l2: 0, l3: 1, l3s: 2 } as const
const IPVLAN_FLAGS = { bridge: 0, private: 1, vepa: 2 } as const
const ADDRESS_GENERATION_NONE = 1

/** Options that apply to every kind of device. */
interface LinkOptions {
  readonly name: string
  readonly mtu?: number | undefined
  readonly macAddress?: string
  /** Index of the bridge to attach the device to. */
  readonly master?: number
  /** Whether the device is brought up when it is created. Defaults to true. */
  readonly up?: boolean
  /** A file descriptor for the namespace in which to create the device. */
  readonly netnsFd?: number
}

/**
 * The other end of a veth pair. It is initially down, because the kernel cannot bring it up before
 * the pair exists.
 */
type VethPeer = Pick<LinkOptions, 'name' | 'mtu' | 'macAddress' | 'netnsFd'>

export interface VxlanOptions {
  readonly id: number
  readonly port: number
  /** The underlay address to send from. */
  readonly local?: string
  /** Index of the underlay device. */
  readonly parent?: number
  /** Whether to learn forwarding entries from packets. Defaults to false. */
  readonly learning?: boolean
  readonly ttl?: number
  /** Whether outer IPv4 UDP packets carry a checksum. The kernel's default is true. */
  readonly udpChecksum?: boolean
}

interface BridgeOptions {
  readonly multicastSnooping?: boolean
  /** Whether packets that this bridge forwards pass through the IP filter. */
  readonly callIptables?: boolean
}

/** A device's kind and its kind-specific options. `parent` is a device index. */
export type LinkKind =
  | { readonly kind: 'dummy' | 'wireguard' }
  | ({ readonly kind: 'bridge' } & BridgeOptions)
  | { readonly kind: 'veth'; readonly peer: VethPeer }
  | ({ readonly kind: 'vxlan' } & VxlanOptions)
  | { readonly kind: 'vlan'; readonly parent: number; readonly id: number }
  | {
      readonly kind: 'macvlan'
      readonly parent: number
      readonly mode: keyof typeof MACVLAN_MODES
    }
  | {
      readonly kind: 'ipvlan'
      readonly parent: number
      readonly mode: keyof typeof IPVLAN_MODES
      readonly flag?: keyof typeof IPVLAN_FLAGS
    }

export interface LinkChanges {
  readonly up?: boolean
  readonly mtu?: number | undefined
  readonly macAddress?: string
  /** Index of the bridge to attach to, or 0 to detach. */
  readonly master?: number
  /** Moves the device to another namespace. */
  readonly netnsFd?: number
  /** Whether the kernel adds a link-local IPv6 address when the device comes up. */
  readonly linkLocalAddress?: boolean
}

export interface BridgePortChanges {
  /** Isolated ports cannot reach each other. */
  readonly isolated?: boolean
  readonly hairpin?: boolean
  readonly learning?: boolean
  readonly unicastFlood?: boolean
  readonly neighbourSuppress?: boolean
}

/** Creates a device. Fails with EEXIST if the name is taken. @throws INVALID_ARGUMENT */
export function newLink(options: LinkOptions, kind: LinkKind): NetlinkRequest {
  checkName(options.name)
  if (kind.kind === 'veth') checkName(kind.peer.name)
  return {
    operation: `create ${kind.kind} device "${options.name}"`,
    type: RTM.newLink,
    flags: NLM_F_CREATE | NLM_F_EXCL,
    body: (writer) => {
      writeLink(writer, options)
      if ('parent' in kind && kind.kind !== 'vxlan') writer.u32(IFLA.link, kind.parent)
      writer.nested(IFLA.linkInfo, () => {
        writer.text(INFO.kind, kind.kind)
        writer.nested(INFO.data, () => writeKind(writer, kind))
      })
    },
  }
}

/** Changes a device. Fails with ENODEV if it does not exist. */
export function setLink(link: LinkRef, changes: LinkChanges): NetlinkRequest {
  return {
    operation: `change device ${formatLinkRef(link)}`,
    type: RTM.newLink,
    flags: 0,
    body: (writer) => {
      linkHeader(writer, link, { up: changes.up })
      if (typeof link === 'string') writer.text(IFLA.name, link)
      writeCommon(writer, changes)
      if (changes.linkLocalAddress !== undefined) {
        writeAddressGeneration(writer, changes.linkLocalAddress)
      }
    },
  }
}

/** Deletes a device and, for a veth, its peer. Fails with ENODEV if it does not exist. */
export function deleteLink(link: LinkRef): NetlinkRequest {
  return {
    operation: `delete device ${formatLinkRef(link)}`,
    type: RTM.deleteLink,
    flags: 0,
    body: (writer) => writeRef(writer, link),
  }
}

/** Reads one device. `request` returns a single message, or fails with ENODEV. */
export function getLink(link: LinkRef): NetlinkRequest {
  return {
    operation: `read device ${formatLinkRef(link)}`,
    type: RTM.getLink,
    flags: 0,
    body: (writer) => writeRef(writer, link),
  }
}

/** A `dump` request for all devices, or for the ports of a bridge. */
export function dumpLinks(filter: { readonly master?: number } = {}): NetlinkRequest {
  return {
    operation: 'list devices',
    type: RTM.getLink,
    flags: NLM_F_DUMP,
    body: (writer) => {
      linkHeader(writer, 0)
      if (filter.master !== undefined) writer.u32(IFLA.master, filter.master)
    },
  }
}

/** Changes a bridge port. */
export function setBridgePort(index: number, changes: BridgePortChanges): NetlinkRequest {
  return {
    operation: `change bridge port ${index}`,
    type: RTM.setLink,
    flags: 0,
    body: (writer) => {
      linkHeader(writer, index, { family: AF_BRIDGE })
      writer.nested(IFLA.protocolInfo, () => {
        writeBoolean(writer, BRIDGE_PORT.hairpin, changes.hairpin)
        writeBoolean(writer, BRIDGE_PORT.learning, changes.learning)
        writeBoolean(writer, BRIDGE_PORT.unicastFlood, changes.unicastFlood)
        writeBoolean(writer, BRIDGE_PORT.neighbourSuppress, changes.neighbourSuppress)
        writeBoolean(writer, BRIDGE_PORT.isolated, changes.isolated)
      })
    },
  }
}

/** Writes `struct ifinfomsg`. If `up` is undefined, the device's state is left unchanged. */
function linkHeader(
  writer: MessageWriter,
  link: LinkRef,
  { up, family = AF_UNSPEC }: { readonly up?: boolean | undefined; readonly family?: number } = {},
): void {
  writer.rawU8(family)
  writer.rawU8(0)
  writer.rawU16(0)
  writer.rawU32(typeof link === 'number' ? link : 0)
  writer.rawU32(up === true ? IFF_UP : 0)
  writer.rawU32(up === undefined ? 0 : IFF_UP)
}

function writeRef(writer: MessageWriter, link: LinkRef): void {
  linkHeader(writer, link)
  if (typeof link === 'string') writer.text(IFLA.name, link)
}

function writeLink(writer: MessageWriter, options: LinkOptions): void {
  linkHeader(writer, 0, { up: options.up ?? true })
  writer.text(IFLA.name, options.name)
  writeCommon(writer, options)
}

function writePeer(writer: MessageWriter, peer: VethPeer): void {
  linkHeader(writer, 0)
  writer.text(IFLA.name, peer.name)
  writeCommon(writer, peer)
}

function writeCommon(
  writer: MessageWriter,
  values: Pick<LinkChanges, 'mtu' | 'macAddress' | 'master' | 'netnsFd'>,
): void {
  if (values.mtu !== undefined) writer.u32(IFLA.mtu, values.mtu)
  if (values.macAddress !== undefined) writer.bytesOf(IFLA.macAddress, macBytes(values.macAddress))
  if (values.master !== undefined) writer.u32(IFLA.master, values.master)
  if (values.netnsFd !== undefined) writer.u32(IFLA.netnsFd, values.netnsFd)
}

function writeAddressGeneration(writer: MessageWriter, isOn: boolean): void {
  writer.nested(IFLA.familySpecific, () => {
    writer.nested(AF_INET6, () => {
      writer.u8(INET6_ADDRESS_GENERATION, isOn ? 0 : ADDRESS_GENERATION_NONE)
    })
  })
}

function writeKind(writer: MessageWriter, kind: LinkKind): void {
  switch (kind.kind) {
    case 'dummy':
    case 'wireguard':
      return
    case 'bridge':
      writeBoolean(writer, BRIDGE.multicastSnooping, kind.multicastSnooping)
      writeBoolean(writer, BRIDGE.callIptables, kind.callIptables)
      writeBoolean(writer, BRIDGE.callIp6tables, kind.callIptables)
      return
    case 'veth':
      writer.nested(VETH_PEER, () => writePeer(writer, kind.peer))
      return
    case 'vxlan':
      writeVxlan(writer, kind)
      return
    case 'vlan':
      writer.u16(VLAN_ID, kind.id)
      return
    case 'macvlan':
      writer.u32(MACVLAN_MODE, MACVLAN_MODES[kind.mode])
      return
    case 'ipvlan':
      writer.u16(IPVLAN.mode, IPVLAN_MODES[kind.mode])
      writer.u16(IPVLAN.flags, IPVLAN_FLAGS[kind.flag ?? 'bridge'])
      return
    default:
      kind satisfies never
  }
}

function writeVxlan(writer: MessageWriter, options: VxlanOptions): void {
  writer.u32(VXLAN.id, options.id)
  writer.u16be(VXLAN.port, options.port)
  writer.u8(VXLAN.learning, options.learning === true ? 1 : 0)
  if (options.parent !== undefined) writer.u32(VXLAN.link, options.parent)
  if (options.ttl !== undefined) writer.u8(VXLAN.ttl, options.ttl)
  writeBoolean(writer, VXLAN.udpChecksum, options.udpChecksum)
  if (options.local === undefined) return
  const isIpv4 = familyOf(options.local) === AF_INET
  writer.bytesOf(isIpv4 ? VXLAN.localIpv4 : VXLAN.localIpv6, addressBytes(options.local))
}

function writeBoolean(writer: MessageWriter, type: number, value: boolean | undefined): void {
  if (value !== undefined) writer.u8(type, value ? 1 : 0)
}

function formatLinkRef(link: LinkRef): string {
  return typeof link === 'number' ? String(link) : `"${link}"`
}

function checkName(name: string): void {
  const hasValidLength = name.length > 0 && Buffer.byteLength(name) <= LINK_NAME_BYTES_MAX
  if (hasValidLength && !/[\s/:\0]/.test(name) && name !== '.' && name !== '..') return
  throw new SwarmError('INVALID_ARGUMENT', `device name "${name}" is empty, too long or malformed`)
}
