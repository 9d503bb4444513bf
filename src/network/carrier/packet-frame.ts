/**
 * Pure functions for the frames that are read from the TAP device and sent between nodes. A frame
 * is a ten-byte `struct virtio_net_hdr` followed by an Ethernet frame.
 *
 * A node may send from its own address, its tasks' addresses, and those of external clients that
 * connected to it. Frames that impersonate another node's task are dropped. Source:
 * `linux/virtio_net.h`, `drivers/net/tun.c`.
 */
import { isInRange, mergedRanges, type AddressSpan, type Ipv4Range } from '../../base/ipv4.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { addressBytes } from '../netlink/rtnetlink/address.ts'

/** Size of the length prefix before each frame in a stream. */
export const LENGTH_BYTES = 4

const HEADER_BYTES = 10
const MAC_BYTES = 6
const DESTINATION_OFFSET = HEADER_BYTES
const SOURCE_OFFSET = DESTINATION_OFFSET + MAC_BYTES
const TYPE_OFFSET = SOURCE_OFFSET + MAC_BYTES
const PACKET_OFFSET = TYPE_OFFSET + 2
const IP_BYTES_MAX = 0xffff
const TYPE_IPV4 = 0x0800
const TYPE_IPV6 = 0x86dd
const IPV4 = { source: 12, bytes: 20 } as const
const IPV6 = { source: 8, bytes: 40, prefixBytes: 12 } as const

/** Maximum frame size, including the header. */
export const FRAME_BYTES_MAX = PACKET_OFFSET + IP_BYTES_MAX

/** The address ranges that belong to the cluster. */
export interface ClusterRanges {
  readonly merged: readonly AddressSpan[]
  /** Prefix of the cluster's IPv6 addresses, if it has any. */
  readonly ipv6Prefix: Uint8Array | undefined
}

/** Prepares the cluster's ranges for fast per-frame lookups. */
export function buildClusterRanges(desired: {
  readonly insideRanges: readonly string[]
  readonly ipv6Prefix?: string
}): ClusterRanges {
  const { ipv6Prefix } = desired
  const zero =
    ipv6Prefix === undefined ? undefined : addressBytes(toIpv6Address(ipv6Prefix, '0.0.0.0'))
  return {
    merged: mergedRanges(desired.insideRanges),
    ipv6Prefix: zero?.subarray(0, IPV6.prefixBytes),
  }
}

export function parseMac(mac: string): number {
  return Number.parseInt(mac.replaceAll(':', ''), 16)
}

/** Returns the frame's destination MAC as a number, or 0 if the frame is too short. */
export function readDestinationMac(frame: Buffer): number {
  return frame.length < PACKET_OFFSET ? 0 : frame.readUIntBE(DESTINATION_OFFSET, MAC_BYTES)
}

/** Whether the frame is an IP packet with a source address that the sending node may use. */
export function isAllowedFrame(
  frame: Buffer,
  subnet: Ipv4Range,
  clusterRanges: ClusterRanges,
): boolean {
  const source = readSourceAddress(frame, clusterRanges)
  if (source === undefined) return false
  return (
    source === 'outside' || isInRange(source, subnet) || !includes(clusterRanges.merged, source)
  )
}

/** Overwrites the MAC addresses, because the ones that the sender wrote cannot be trusted. */
export function setMacs(frame: Buffer, macs: { readonly from: number; readonly to: number }): void {
  frame.writeUIntBE(macs.to, DESTINATION_OFFSET, MAC_BYTES)
  frame.writeUIntBE(macs.from, SOURCE_OFFSET, MAC_BYTES)
}

/**
 * Returns the IPv4 source, or the IPv4 address embedded in one of the cluster's IPv6 addresses.
 * Returns undefined if the frame does not hold a complete IP header.
 */
function readSourceAddress(
  frame: Buffer,
  clusterRanges: ClusterRanges,
): number | 'outside' | undefined {
  if (frame.length < PACKET_OFFSET + IPV4.bytes) return undefined
  const type = frame.readUInt16BE(TYPE_OFFSET)
  if (type === TYPE_IPV4) return frame.readUInt32BE(PACKET_OFFSET + IPV4.source)
  if (type !== TYPE_IPV6 || frame.length < PACKET_OFFSET + IPV6.bytes) return undefined
  const start = PACKET_OFFSET + IPV6.source
  const end = start + IPV6.prefixBytes
  const { ipv6Prefix } = clusterRanges
  const isInside = ipv6Prefix !== undefined && frame.subarray(start, end).equals(ipv6Prefix)
  return isInside ? frame.readUInt32BE(end) : 'outside'
}

/** Whether any of the sorted, disjoint ranges contains the address. */
function includes(ranges: readonly AddressSpan[], address: number): boolean {
  let [low, high] = [0, ranges.length]
  while (low < high) {
    const middle = Math.floor((low + high) / 2)
    const range = ranges[middle]
    if (range === undefined) return false
    if (address < range.first) high = middle
    else if (address > range.last) low = middle + 1
    else return true
  }
  return false
}
