/**
 * TCP socket features that the mesh needs and Node does not offer, provided by the addon
 * (`native/tcp.c`).
 *
 * - **Small segments.** A router that silently drops oversized packets lets the first small packets
 *   through and then stalls the connection. To avoid this, both ends send segments that fit IPv6's
 *   minimum MTU. Either end can request this for both directions when it connects or listens, so
 *   only one end needs to support it. Unlike the system's `tcp_mtu_probing`, this does not affect
 *   other programs.
 * - **Kernel statistics** of a connection: delay, retransmissions and byte counts.
 *
 * Without the addon, or when dialling a DNS name, connections use Node's defaults.
 */
import { Server, Socket } from 'node:net'
import type { Connection, Transport } from '@libp2p/interface'
import { descriptorOf } from '../../host/socket-descriptor.ts'
import { optionalAddon } from '../../host/addon.ts'

/** 1280 bytes less the IPv6 and TCP headers. */
const SEGMENT_BYTES = 1220
/** The option number from `netinet/tcp.h`. */
const TCP_MAXSEG = 2

/** Offsets in `struct tcp_info` (`include/uapi/linux/tcp.h`). */
const TCP_INFO_OFFSETS = {
  timeouts: 2,
  backoff: 4,
  packetBytes: 60,
  rttUs: 68,
  retransmissions: 100,
  unsentBytes: 144,
  minRttUs: 148,
  sentSegments: 156,
  bytesPerSecond: 160,
  duplicates: 216,
} as const

interface TcpAddon {
  tcpSocket(isIPv6: boolean): number
  setTcpOption(fd: number, option: number, value: number): void
  tcpInfo(fd: number): Buffer
}

/** The kernel's statistics for a connection. */
export interface TcpStats {
  /** Smoothed packet round-trip time, which excludes application delays. */
  readonly rttMs: number
  /** Current queueing delay, in the send buffer and on the network. */
  readonly queueMs: number
  /** Data packets sent, and how many of them were retransmissions. */
  readonly sentPackets: number
  readonly repeatedPackets: number
  /** Retransmissions that the peer reported as duplicates. Always 0 before Linux 4.19. */
  readonly spuriousPackets: number
  readonly sentBytes: number
  readonly receivedBytes: number
  /** The largest packet that the kernel would send: the interface's MTU, or a smaller path MTU. */
  readonly packetBytes: number
}

/** Wraps libp2p's TCP transport to use small segments in both directions. */
export function withSmallSegments<C, T extends Transport>(
  factory: (components: C) => T,
): (components: C) => T {
  return (components) => {
    const transport = factory(components)
    const dial = transport.dial.bind(transport)
    const createListener = transport.createListener.bind(transport)
    transport.dial = (address, options) => {
      const isIPv6 = address.getComponents()[0]?.name === 'ip6'
      const isName = !isIPv6 && address.getComponents()[0]?.name !== 'ip4'
      // libp2p passes all its options on to Node's `connect`.
      const fd = isName || options.signal.aborted ? undefined : smallSegmentSocket(isIPv6)
      const withSocket = { ...options, fd }
      return dial(address, fd === undefined ? options : withSocket)
    }
    transport.createListener = (options) => {
      const listener = createListener(options)
      listener.addEventListener('listening', () => {
        const server = 'server' in listener ? listener.server : undefined
        const fd = server instanceof Server ? descriptorOf(server) : undefined
        // Accepted connections inherit the option from their listener.
        if (fd !== undefined) optionalAddon<TcpAddon>()?.setTcpOption(fd, TCP_MAXSEG, SEGMENT_BYTES)
      })
      return listener
    }
    return transport
  }
}

/** Returns the socket under a libp2p connection, or undefined if the connection is relayed. */
export function socketOf(connection: Connection): Socket | undefined {
  const raw = 'maConn' in connection ? connection.maConn : undefined
  const hasSocket = typeof raw === 'object' && raw !== null && 'socket' in raw
  return hasSocket && raw.socket instanceof Socket ? raw.socket : undefined
}

/** Reads the kernel's statistics for a socket. Returns undefined if they are unavailable. */
export function readTcpStats(socket: Socket): TcpStats | undefined {
  const fd = descriptorOf(socket)
  const info = fd === undefined ? undefined : optionalAddon<TcpAddon>()?.tcpInfo(fd)
  if (info === undefined) return undefined
  const rttMs = info.readUInt32LE(TCP_INFO_OFFSETS.rttUs) / 1_000
  const bytesPerMs = Number(info.readBigUInt64LE(TCP_INFO_OFFSETS.bytesPerSecond)) / 1_000
  const unsentMs = info.readUInt32LE(TCP_INFO_OFFSETS.unsentBytes) / Math.max(bytesPerMs, 1)
  return {
    rttMs,
    queueMs: unsentMs + rttMs - info.readUInt32LE(TCP_INFO_OFFSETS.minRttUs) / 1_000,
    sentPackets: info.readUInt32LE(TCP_INFO_OFFSETS.sentSegments),
    repeatedPackets: info.readUInt32LE(TCP_INFO_OFFSETS.retransmissions),
    spuriousPackets:
      info.length > TCP_INFO_OFFSETS.duplicates
        ? info.readUInt32LE(TCP_INFO_OFFSETS.duplicates)
        : 0,
    sentBytes: socket.bytesWritten,
    receivedBytes: socket.bytesRead,
    packetBytes: info.readUInt32LE(TCP_INFO_OFFSETS.packetBytes),
  }
}

/**
 * Whether the other machine's kernel acknowledges what is sent to it, which it does however busy
 * the process there is. False if that is unknown.
 */
export function isAcknowledged(socket: Socket): boolean {
  const fd = descriptorOf(socket)
  const info = fd === undefined ? undefined : optionalAddon<TcpAddon>()?.tcpInfo(fd)
  return info?.[TCP_INFO_OFFSETS.timeouts] === 0 && info[TCP_INFO_OFFSETS.backoff] === 0
}

function smallSegmentSocket(isIPv6: boolean): number | undefined {
  const native = optionalAddon<TcpAddon>()
  const fd = native?.tcpSocket(isIPv6)
  if (fd !== undefined) native?.setTcpOption(fd, TCP_MAXSEG, SEGMENT_BYTES)
  return fd
}
