/**
 * Frames as the kernel hands them over and as they travel between nodes: a `struct virtio_net_hdr`
 * of ten bytes, then Ethernet. Pure.
 *
 * A node speaks for its own tasks and itself, and for clients outside the cluster that asked it:
 * what it sends in the name of another node's task is dropped. Source: `linux/virtio_net.h`,
 * `drivers/net/tun.c`.
 */
import { isInRange, mergedRanges } from '../../base/ipv4.ts'
import type { AddressSpan, Ipv4Range } from '../../base/ipv4.ts'
import { ipv6Of } from '../../store/ipv6.ts'
import { addressBytes } from '../netlink/rtnetlink/address.ts'

/** Bytes before each frame in a stream, which say how long it is. */
export const LENGTH_BYTES = 4

const HEADER_BYTES = 10
const MAC_BYTES = 6
const DESTINATION = HEADER_BYTES
const SOURCE = DESTINATION + MAC_BYTES
const TYPE = SOURCE + MAC_BYTES
const PACKET = TYPE + 2
const IP_BYTES_MAX = 0xffff
const TYPE_IPV4 = 0x0800
const TYPE_IPV6 = 0x86dd
const IPV4 = { source: 12, bytes: 20 } as const
const IPV6 = { source: 8, bytes: 40, prefixBytes: 12 } as const

/** Largest frame with its header. */
export const FRAME_BYTES_MAX = PACKET + IP_BYTES_MAX

/** Ranges that are the cluster's own. */
export interface InsideRanges {
  readonly merged: readonly AddressSpan[]
  /** First bytes of the cluster's IPv6 addresses; undefined: it has none. */
  readonly ipv6Prefix: Uint8Array | undefined
}

/** The cluster's ranges, to be asked for each frame. */
export function insideRanges(wanted: {
  readonly insideRanges: readonly string[]
  readonly ipv6Prefix?: string
}): InsideRanges {
  const { ipv6Prefix } = wanted
  const zero = ipv6Prefix === undefined ? undefined : addressBytes(ipv6Of(ipv6Prefix, '0.0.0.0'))
  return {
    merged: mergedRanges(wanted.insideRanges),
    ipv6Prefix: zero?.subarray(0, IPV6.prefixBytes),
  }
}

/** A MAC as a number. */
export function macNumber(mac: string): number {
  return Number.parseInt(mac.replaceAll(':', ''), 16)
}

/** Whom a frame is for. */
export function destinationOf(frame: Buffer): number {
  return frame.length < PACKET ? 0 : frame.readUIntBE(DESTINATION, MAC_BYTES)
}

/** Whether a node may send the frame: it is IP, and from an address that the node speaks for. */
export function mayCome(frame: Buffer, subnet: Ipv4Range, inside: InsideRanges): boolean {
  const source = sourceOf(frame, inside)
  if (source === undefined) return false
  return source === 'outside' || isInRange(source, subnet) || !includes(inside.merged, source)
}

/** Writes between which nodes the frame travels: what the sender wrote there does not count. */
export function setMacs(frame: Buffer, macs: { readonly from: number; readonly to: number }): void {
  frame.writeUIntBE(macs.to, DESTINATION, MAC_BYTES)
  frame.writeUIntBE(macs.from, SOURCE, MAC_BYTES)
}

/** The IPv4 address, or that which an IPv6 one stands for; undefined: this is no whole packet. */
function sourceOf(frame: Buffer, inside: InsideRanges): number | 'outside' | undefined {
  if (frame.length < PACKET + IPV4.bytes) return undefined
  const type = frame.readUInt16BE(TYPE)
  if (type === TYPE_IPV4) return frame.readUInt32BE(PACKET + IPV4.source)
  if (type !== TYPE_IPV6 || frame.length < PACKET + IPV6.bytes) return undefined
  const start = PACKET + IPV6.source
  const end = start + IPV6.prefixBytes
  const { ipv6Prefix } = inside
  const isInside = ipv6Prefix !== undefined && frame.subarray(start, end).equals(ipv6Prefix)
  return isInside ? frame.readUInt32BE(end) : 'outside'
}

/** Whether one of the ranges, which are in order and apart, has the address. */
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
