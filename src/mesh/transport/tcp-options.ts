/**
 * What the mesh needs of its TCP sockets and Node does not offer, by the addon (`native/tcp.c`).
 *
 * - **Small segments.** A router that drops what is too large for the next line and does not say so
 *   lets the first small packets pass and then nothing. So both ends send segments that fit the
 *   least MTU that IPv6 allows. Either end can ask for that for both directions, when it connects
 *   or listens: one of this release is enough. It changes nothing for other programs, as the
 *   system's `tcp_mtu_probing` would.
 * - **What the kernel measures** of a connection: delay, repeated packets, bytes.
 *
 * Without the addon, and for names that are still to be resolved, connections are as Node makes
 * them.
 */
import { Server, Socket } from 'node:net'
import type { Connection, Transport } from '@libp2p/interface'
import { ADDON_PATH, loadAddon } from '../../host/program-files.ts'
import { descriptorOf } from '../../host/socket-descriptor.ts'

/** 1280 bytes less the headers of IPv6 and TCP. */
const SEGMENT_BYTES = 1220
/** `TCP_MAXSEG` */
const MAX_SEGMENT = 2

/** Places in `struct tcp_info` (`include/uapi/linux/tcp.h`). */
const INFO = {
  packetBytes: 60,
  rttUs: 68,
  repeated: 100,
  unsentBytes: 144,
  leastRttUs: 148,
  sentSegments: 156,
  bytesPerSecond: 160,
} as const

interface TcpAddon {
  tcpSocket(isIPv6: boolean): number
  setTcpOption(fd: number, option: number, value: number): void
  tcpInfo(fd: number): Buffer
}

/** What the kernel knows of a connection. */
export interface LineMeasure {
  /** Smoothed round trip of packets, without the time that programs take; milliseconds. */
  readonly rttMs: number
  /** How long bytes wait now before they are on the line, and in its queues; milliseconds. */
  readonly queueMs: number
  /** Packets with content that were sent, and how many of them for another time. */
  readonly sentPackets: number
  readonly repeatedPackets: number
  readonly sentBytes: number
  readonly receivedBytes: number
  /** Largest packet that the kernel would send: its interface's MTU, or less if it was told. */
  readonly packetBytes: number
}

/** libp2p's TCP transport, with small segments in both directions. */
export function withSmallSegments<C, T extends Transport>(
  make: (components: C) => T,
): (components: C) => T {
  return (components) => {
    const transport = make(components)
    const dial = transport.dial.bind(transport)
    const createListener = transport.createListener.bind(transport)
    transport.dial = (address, options) => {
      const isIPv6 = address.getComponents()[0]?.name === 'ip6'
      const isName = !isIPv6 && address.getComponents()[0]?.name !== 'ip4'
      // libp2p gives Node's `connect` all that it is given.
      const fd = isName || options.signal.aborted ? undefined : smallSocket(isIPv6)
      const withSocket = { ...options, fd }
      return dial(address, fd === undefined ? options : withSocket)
    }
    transport.createListener = (options) => {
      const listener = createListener(options)
      listener.addEventListener('listening', () => {
        const server = 'server' in listener ? listener.server : undefined
        const fd = server instanceof Server ? descriptorOf(server) : undefined
        // Connections have what their listener had.
        if (fd !== undefined) addon()?.setTcpOption(fd, MAX_SEGMENT, SEGMENT_BYTES)
      })
      return listener
    }
    return transport
  }
}

/** The socket under a libp2p connection; undefined when it runs through another member. */
export function socketOf(connection: Connection): Socket | undefined {
  const wire = 'maConn' in connection ? connection.maConn : undefined
  const isWire = typeof wire === 'object' && wire !== null && 'socket' in wire
  return isWire && wire.socket instanceof Socket ? wire.socket : undefined
}

/** Asks the kernel; undefined when it cannot say. */
export function measureLine(socket: Socket): LineMeasure | undefined {
  const fd = descriptorOf(socket)
  const info = fd === undefined ? undefined : addon()?.tcpInfo(fd)
  if (info === undefined) return undefined
  const rttMs = info.readUInt32LE(INFO.rttUs) / 1_000
  const bytesPerMs = Number(info.readBigUInt64LE(INFO.bytesPerSecond)) / 1_000
  const unsentMs = info.readUInt32LE(INFO.unsentBytes) / Math.max(bytesPerMs, 1)
  return {
    rttMs,
    queueMs: unsentMs + rttMs - info.readUInt32LE(INFO.leastRttUs) / 1_000,
    sentPackets: info.readUInt32LE(INFO.sentSegments),
    repeatedPackets: info.readUInt32LE(INFO.repeated),
    sentBytes: socket.bytesWritten,
    receivedBytes: socket.bytesRead,
    packetBytes: info.readUInt32LE(INFO.packetBytes),
  }
}

function smallSocket(isIPv6: boolean): number | undefined {
  const native = addon()
  const fd = native?.tcpSocket(isIPv6)
  if (fd !== undefined) native?.setTcpOption(fd, MAX_SEGMENT, SEGMENT_BYTES)
  return fd
}

/** Undefined where it is not built. */
function addon(): TcpAddon | undefined {
  try {
    return loadAddon(ADDON_PATH) as TcpAddon
  } catch {
    return undefined
  }
}
