/**
 * Carries what tasks on encrypted networks send to other nodes. The kernel hands their packets to
 * this process through a device; each goes over a stream of the mesh, which encrypts it and proves
 * who sends it, to the node that its MAC names, and into the device there.
 *
 * The device stays while no daemon runs: what is sent meanwhile is lost, as on a link that is down.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { ipv4Range } from '../../base/ipv4.ts'
import type { Ipv4Range } from '../../base/ipv4.ts'
import type { Logger } from '../../base/log.ts'
import { nodeMac } from '../../host/kernel-names.ts'
import type { Native, NativeSocket } from '../../host/addon.ts'
import { fromNative } from '../netlink/netlink-error.ts'
import type { RemoteConnection } from '../ports.ts'
import { unframed } from '../userspace/datagram-frame.ts'
import {
  FRAME_BYTES_MAX,
  LENGTH_BYTES,
  destinationOf,
  insideRanges,
  macNumber,
  mayCome,
  setMacs,
} from './packet-frame.ts'
import type { InsideRanges } from './packet-frame.ts'
import { PacketLane } from './packet-lane.ts'

/** Method of the streams that carry packets. */
export const PACKETS_METHOD = 'network.packets'

/** What a carrier is built from. */
export interface CarrierComponents {
  readonly native: Native
  readonly clock: Clock
  readonly log: Logger
  /** Opens a stream to `accept` of the node's carrier. @throws UNAVAILABLE, … */
  readonly openStream: (nodeId: string, signal: AbortSignal) => Promise<RemoteConnection>
}

/** The part of the wanted plane that packets depend on. */
interface CarriedPlane {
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
  readonly lane: PacketLane
  readonly subnet: Ipv4Range
  readonly mac: number
}

/** One node's end of the encrypted ways to all others. */
export class PacketCarrier {
  readonly #components: CarrierComponents
  /** Path of the namespace that the device is in; null: this process's. */
  readonly #netns: string | null
  #device: NativeSocket | undefined
  #peers: ReadonlyMap<string, Peer> = new Map()
  #lanes: ReadonlyMap<number, PacketLane> = new Map()
  #inside: InsideRanges = { merged: [], ipv6Prefix: undefined }
  #ownMac = 0

  constructor(components: CarrierComponents, netns?: string) {
    this.#components = components
    this.#netns = netns ?? null
  }

  /** Opens the device of this name unless it is open; makes it if need be. @throws NetlinkError */
  async open(name: string): Promise<void> {
    if (this.#device !== undefined) return
    const { native, log } = this.#components
    try {
      const device = await native.openTap(this.#netns, name)
      native.receive(device, (bytes, errno) => {
        this.#onFrames(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length))
        if (errno === 0 || this.#device !== device) return
        log.warn({ device: name, errno }, 'the device of encrypted networks is gone')
        this.#closeDevice()
      })
      this.#device = device
    } catch (error) {
      throw fromNative(error, `open /dev/net/tun for device ${name}`)
    }
  }

  /** Packets go to these nodes, and come from them, from now on. */
  follow(wanted: CarriedPlane): void {
    const { clock, openStream } = this.#components
    const before = this.#peers
    this.#peers = new Map(
      wanted.peers.map(({ nodeId, subnet, macAddress }) => {
        const known = before.get(nodeId)?.lane
        const lane = known ?? new PacketLane(clock, (signal) => openStream(nodeId, signal))
        return [nodeId, { lane, subnet: ipv4Range(subnet), mac: macNumber(macAddress) }]
      }),
    )
    for (const [nodeId, { lane }] of before) if (!this.#peers.has(nodeId)) lane.close()
    this.#lanes = new Map([...this.#peers.values()].map(({ mac, lane }) => [mac, lane]))
    this.#inside = insideRanges(wanted)
    this.#ownMac = macNumber(nodeMac(wanted.nodeId))
  }

  /** Takes packets of another node until its stream ends. @throws UNAVAILABLE, INVALID_ARGUMENT */
  async accept(nodeId: string, stream: Pick<RemoteConnection, 'source'>): Promise<void> {
    const limits = { lengthBytes: LENGTH_BYTES, bytesMax: FRAME_BYTES_MAX }
    for await (const frame of unframed(stream.source, limits)) {
      const peer = this.#peers.get(nodeId)
      if (this.#device === undefined || peer === undefined) {
        throw new SwarmError('UNAVAILABLE', 'packets: this node has no encrypted networks yet')
      }
      if (!mayCome(frame, peer.subnet, this.#inside)) continue
      setMacs(frame, { from: peer.mac, to: this.#ownMac })
      // What the kernel does not take is lost, as on any link.
      this.#components.native.send(this.#device, frame)
    }
  }

  /** Stops; the device stays. */
  close(): void {
    this.#closeDevice()
    for (const { lane } of this.#peers.values()) lane.close()
    this.#peers = new Map()
    this.#lanes = new Map()
  }

  #closeDevice(): void {
    if (this.#device !== undefined) this.#components.native.close(this.#device)
    this.#device = undefined
  }

  #onFrames(bytes: Buffer): void {
    let start = 0
    while (start + LENGTH_BYTES < bytes.length) {
      const end = start + LENGTH_BYTES + bytes.readUInt32BE(start)
      const mac = destinationOf(bytes.subarray(start + LENGTH_BYTES, end))
      this.#lanes.get(mac)?.send(bytes.subarray(start, end))
      start = end
    }
  }
}
