/**
 * Carries the traffic of encrypted networks between nodes. The kernel passes task packets to this
 * process through a TAP device. Each packet is sent to the node identified by its destination MAC,
 * over a mesh stream that encrypts it and authenticates the sender. The receiving node writes the
 * packet to its own TAP device.
 *
 * The device persists while the daemon is down. Packets sent during that time are lost, as on a
 * failed link.
 */
import { SwarmError } from '../../base/errors.ts'
import { ipv4Range, type Ipv4Range } from '../../base/ipv4.ts'
import { nodeMac } from '../../host/kernel-names.ts'
import type { Native, NativeSocket } from '../../host/addon.ts'
import { fromNative } from '../netlink/netlink-error.ts'
import type { RemoteConnection } from '../interfaces.ts'
import { readFrames } from '../userspace/datagram-frame.ts'
import {
  FRAME_BYTES_MAX,
  LENGTH_BYTES,
  readDestinationMac,
  buildClusterRanges,
  parseMac,
  isAllowedFrame,
  setMacs,
  type ClusterRanges,
} from './packet-frame.ts'
import { PacketQueue } from './packet-queue.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { ignored, meshStream } from '../../base/mesh-method.ts'

export const PACKETS_METHOD = meshStream({
  name: 'network.packets',
  callers: 'members',
  header: ignored,
})

export interface CarrierComponents extends ClockAndLog {
  readonly native: Native
  /**
   * Opens a stream that is served by `accept` on another node's carrier.
   * @throws UNAVAILABLE, among others
   */
  readonly openStream: (nodeId: string, signal: AbortSignal) => Promise<RemoteConnection>
}

/** The part of the desired data plane that the carrier needs. */
interface CarrierState {
  readonly nodeId: string
  readonly peers: readonly {
    readonly nodeId: string
    readonly subnet: string
    readonly macAddress: string
  }[]
  readonly insideRanges: readonly string[]
  readonly ipv6Prefix?: string
}

interface Peer {
  readonly queue: PacketQueue
  readonly subnet: Ipv4Range
  readonly mac: number
}

/** This node's end of the encrypted paths to all other nodes. */
export class PacketCarrier {
  readonly #components: CarrierComponents
  /** Path of the device's network namespace, or null for this process's namespace. */
  readonly #netns: string | null
  #device: NativeSocket | undefined
  #peers: ReadonlyMap<string, Peer> = new Map()
  #queuesByMac: ReadonlyMap<number, PacketQueue> = new Map()
  #clusterRanges: ClusterRanges = { merged: [], ipv6Prefix: undefined }
  #ownMac = 0

  constructor(components: CarrierComponents, netns?: string) {
    this.#components = components
    this.#netns = netns ?? null
  }

  /**
   * Opens the device, creating it if necessary. Does nothing if already open. @throws NetlinkError
   */
  async open(name: string): Promise<void> {
    if (this.#device !== undefined) return
    const { native, log } = this.#components
    try {
      const device = await native.openTap(this.#netns, name)
      native.receive(device, (bytes, errno) => {
        this.#onFrames(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length))
        if (errno === 0 || this.#device !== device) return
        log.warn({ device: name, errno }, 'the device for encrypted networks has disappeared')
        this.#closeDevice()
      })
      this.#device = device
    } catch (error) {
      throw fromNative(error, `open /dev/net/tun for device ${name}`)
    }
  }

  /** Updates the set of nodes to exchange packets with. */
  follow(desired: CarrierState): void {
    const { clock, openStream } = this.#components
    const before = this.#peers
    this.#peers = new Map(
      desired.peers.map(({ nodeId, subnet, macAddress }) => {
        const existing = before.get(nodeId)?.queue
        const queue = existing ?? new PacketQueue(clock, (signal) => openStream(nodeId, signal))
        return [nodeId, { queue, subnet: ipv4Range(subnet), mac: parseMac(macAddress) }]
      }),
    )
    for (const [nodeId, { queue }] of before) if (!this.#peers.has(nodeId)) queue.close()
    this.#queuesByMac = new Map([...this.#peers.values()].map(({ mac, queue }) => [mac, queue]))
    this.#clusterRanges = buildClusterRanges(desired)
    this.#ownMac = parseMac(nodeMac(desired.nodeId))
  }

  /**
   * Receives another node's packets until the stream ends. @throws UNAVAILABLE, INVALID_ARGUMENT
   */
  async accept(nodeId: string, stream: Pick<RemoteConnection, 'source'>): Promise<void> {
    const limits = { lengthBytes: LENGTH_BYTES, bytesMax: FRAME_BYTES_MAX }
    for await (const frame of readFrames(stream.source, limits)) {
      const peer = this.#peers.get(nodeId)
      if (this.#device === undefined || peer === undefined) {
        throw new SwarmError('UNAVAILABLE', 'packets: this node has no encrypted networks yet')
      }
      if (!isAllowedFrame(frame, peer.subnet, this.#clusterRanges)) continue
      setMacs(frame, { from: peer.mac, to: this.#ownMac })
      // A frame that the kernel does not accept is lost, as on any link.
      this.#components.native.send(this.#device, frame)
    }
  }

  /** Stops carrying packets but leaves the device in place. */
  close(): void {
    this.#closeDevice()
    for (const { queue } of this.#peers.values()) queue.close()
    this.#peers = new Map()
    this.#queuesByMac = new Map()
  }

  #closeDevice(): void {
    if (this.#device !== undefined) this.#components.native.close(this.#device)
    this.#device = undefined
  }

  #onFrames(bytes: Buffer): void {
    let start = 0
    while (start + LENGTH_BYTES < bytes.length) {
      const end = start + LENGTH_BYTES + bytes.readUInt32BE(start)
      const mac = readDestinationMac(bytes.subarray(start + LENGTH_BYTES, end))
      this.#queuesByMac.get(mac)?.send(bytes.subarray(start, end))
      start = end
    }
  }
}
