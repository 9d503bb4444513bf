/** Decodes network devices from dumps and events. */
import { withoutUndefined } from '../../../base/without-undefined.ts'
import { AF_INET, AF_INET6, addressText, macText } from './address.ts'
import { Attributes, required } from '../attributes.ts'
import { hostOrder } from '../byte-order.ts'
import type { BridgePortChanges, VxlanOptions } from './link.ts'
import { headerView, type NetlinkMessage } from '../message.ts'
import { BRIDGE_PORT, IFF_LOWER_UP, IFF_UP, IFLA, INFO, VXLAN } from './route-layout.ts'

const HEADER_BYTES = 16

/** A network device. */
export interface Link {
  readonly index: number
  readonly name: string
  /** Whether the device is administratively up. */
  readonly isUp: boolean
  /** Whether the device has a carrier. */
  readonly isRunning: boolean
  readonly mtu: number
  /** Empty if the device has no MAC address. */
  readonly macAddress: string
  /** For example `veth` or `bridge`; undefined for hardware and loopback devices. */
  readonly kind: string | undefined
  /** Index of the bridge that the device is a port of. */
  readonly master: number | undefined
  /** Index of the underlying device or of a veth's peer, which may be in another namespace. */
  readonly parent: number | undefined
  readonly vxlan?: VxlanOptions
  readonly bridgePort?: Required<BridgePortChanges>
}

/** @throws NetlinkError EBADMSG */
export function decodeLink(message: NetlinkMessage): Link {
  const header = headerView(message, HEADER_BYTES)
  const attributes = new Attributes(header, HEADER_BYTES)
  const info = attributes.nested(IFLA.linkInfo)
  const flags = hostOrder.u32(header, 8)
  const kind = info?.text(INFO.kind)
  const data = info?.nested(INFO.data)
  const port = info?.text(INFO.portKind) === 'bridge' ? info.nested(INFO.portData) : undefined
  return {
    index: hostOrder.i32(header, 4),
    name: required(attributes.text(IFLA.name), 'device name'),
    isUp: (flags & IFF_UP) !== 0,
    isRunning: (flags & IFF_LOWER_UP) !== 0,
    mtu: attributes.u32(IFLA.mtu) ?? 0,
    macAddress: macText(attributes.bytes(IFLA.macAddress) ?? new Uint8Array()),
    kind,
    master: attributes.u32(IFLA.master),
    parent: attributes.u32(IFLA.link),
    ...(kind === 'vxlan' && data !== undefined ? { vxlan: decodeVxlan(data) } : {}),
    ...(port === undefined ? {} : { bridgePort: decodeBridgePort(port) }),
  }
}

function decodeVxlan(data: Attributes): VxlanOptions {
  const ipv4 = data.bytes(VXLAN.localIpv4)
  const ipv6 = data.bytes(VXLAN.localIpv6)
  const parent = data.u32(VXLAN.link)
  const local =
    ipv4 === undefined ? ipv6 && addressText(AF_INET6, ipv6) : addressText(AF_INET, ipv4)
  return {
    id: required(data.u32(VXLAN.id), 'vxlan id'),
    port: data.u16be(VXLAN.port) ?? 0,
    learning: data.u8(VXLAN.learning) === 1,
    ttl: data.u8(VXLAN.ttl) ?? 0,
    udpChecksum: data.u8(VXLAN.udpChecksum) === 1,
    ...withoutUndefined({ local, parent }),
  }
}

function decodeBridgePort(port: Attributes): Required<BridgePortChanges> {
  return {
    isolated: port.u8(BRIDGE_PORT.isolated) === 1,
    hairpin: port.u8(BRIDGE_PORT.hairpin) === 1,
    learning: port.u8(BRIDGE_PORT.learning) === 1,
    unicastFlood: port.u8(BRIDGE_PORT.unicastFlood) === 1,
    neighbourSuppress: port.u8(BRIDGE_PORT.neighbourSuppress) === 1,
  }
}
