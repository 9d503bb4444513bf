/**
 * Reads this node's links from what the mesh and the kernel already know, without sending anything.
 *
 * The kernel counts retransmissions from the start of a connection, which may be months ago. Each
 * reading can therefore leave a checkpoint, and later readings count from the last checkpoint but
 * one. While someone keeps asking, the loss covers the last few minutes, and no timer is needed.
 */
import type { LinkReading, PacketCounts } from './interfaces.ts'
import type { Clock } from '../../base/clock.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { MeshHost } from '../../mesh/mesh.ts'

/** A period must be this long, and have this many packets, to replace the one before it. */
const PERIOD_MS_MIN = 60_000
const PERIOD_PACKETS_MIN = 200

interface Checkpoint {
  readonly atMs: number
  readonly sentPackets: number
  readonly repeatedPackets: number
  readonly spuriousPackets: number
}

interface LossWindow {
  /** Identifies the connection. */
  readonly upSinceMs: number
  readonly start: Checkpoint
  readonly nextStart: Checkpoint
}

export class LocalLinks {
  readonly #mesh: Pick<MeshHost, 'peers' | 'measure'>
  readonly #clock: Clock
  /** By node ID, for the links that were direct at the last reading. */
  #windows = new Map<string, LossWindow>()

  constructor(mesh: Pick<MeshHost, 'peers' | 'measure'>, clock: Clock) {
    this.#mesh = mesh
    this.#clock = clock
  }

  read(): readonly LinkReading[] {
    const atMs = this.#clock.monotonicMs()
    const before = this.#windows
    this.#windows = new Map()
    return this.#mesh.peers().flatMap((peer): LinkReading[] => {
      const { nodeId, link, reachable, via, rttMs, meteredMs = 0 } = peer
      // A link that is not needed, or that is just being opened on demand, is not missing.
      if (link !== 'up') return link === 'none' || reachable ? [] : [{ nodeId, isUp: false }]
      const tcp = via === undefined ? this.#mesh.measure(nodeId) : undefined
      if (tcp === undefined) {
        return [{ nodeId, isUp: true, ...withoutUndefined({ via, delayMs: rttMs }) }]
      }
      const now = { ...tcp, atMs }
      const window = advance(before.get(nodeId), tcp.upSinceMs, now)
      this.#windows.set(nodeId, window)
      // Delayed acknowledgements inflate the kernel's figure, and a busy daemon inflates the pings.
      // On a metered link, the last ping may be very old.
      const delayMs = meteredMs > 0 ? tcp.rttMs : Math.min(tcp.rttMs, rttMs ?? Infinity)
      return [{ nodeId, isUp: true, delayMs, packets: countsBetween(window.start, now) }]
    })
  }
}

function advance(window: LossWindow | undefined, upSinceMs: number, now: Checkpoint): LossWindow {
  if (window?.upSinceMs !== upSinceMs) {
    const start = { atMs: upSinceMs, sentPackets: 0, repeatedPackets: 0, spuriousPackets: 0 }
    return { upSinceMs, start, nextStart: now }
  }
  const { sent, periodMs } = countsBetween(window.nextStart, now)
  if (periodMs < PERIOD_MS_MIN || sent < PERIOD_PACKETS_MIN) return window
  return { upSinceMs, start: window.nextStart, nextStart: now }
}

function countsBetween(start: Checkpoint, end: Checkpoint): PacketCounts {
  // The kernel's counters have 32 bits and wrap around.
  const increase = (name: keyof Checkpoint): number => (end[name] - start[name]) >>> 0
  return {
    sent: increase('sentPackets'),
    // TCP also resends a packet whose acknowledgement is merely late, which is not a loss.
    retransmitted: Math.max(0, increase('repeatedPackets') - increase('spuriousPackets')),
    periodMs: Math.round(end.atMs - start.atMs),
  }
}
