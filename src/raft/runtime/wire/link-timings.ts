/**
 * Adapts timeouts to link quality, by converting the transport's timing for each peer into the
 * core's ticks. Every member applies the same rule to its own local measurements.
 */
import type { Clock } from '../../base/clock.ts'
import type { PeerId } from '../../core/log/entry.ts'
import { MISSED_HEARTBEATS_MAX, type Pace } from '../../core/pace.ts'
import type { RaftCore } from '../../core/raft-core.ts'
import type { Members } from '../membership/members.ts'
import type { ResolvedRaftOptions } from '../options.ts'
import type { Line, ServerId, Transport } from '../ports.ts'

/** Minimum interval between polls of the transport. */
const POLL_INTERVAL_MS = 100

interface LinkTimingsComponents {
  readonly clock: Clock
  readonly transport: Transport
  readonly members: Pick<Members, 'others' | 'recordSender'>
  readonly core: Pick<RaftCore, 'setPaces'>
}

/** Keeps the core's paces in sync with the transport's link timings. */
export class LinkTimings {
  readonly #components: LinkTimingsComponents
  #polledMs = Number.NEGATIVE_INFINITY
  /** Whether the core currently has a pace for any peer. */
  #isPaced = false

  constructor(components: LinkTimingsComponents) {
    this.#components = components
  }

  /** Polls the transport. Call before each tick and before handling a vote request. */
  poll({ tickMs }: Pick<ResolvedRaftOptions, 'tickMs'>): void {
    const { clock, transport, members, core } = this.#components
    const nowMs = clock.monotonicMs()
    if (transport.line === undefined || nowMs - this.#polledMs < POLL_INTERVAL_MS) return
    this.#polledMs = nowMs
    const paces = new Map<PeerId, Pace>()
    for (const peer of members.others) {
      const line = this.#line(peer)
      if (line.lateMs === 0 && line.beatMs === 0 && line.watched === undefined) continue
      paces.set(members.recordSender(peer), toPace(line, tickMs))
    }
    if (paces.size > 0 || this.#isPaced) core.setPaces(paces)
    this.#isPaced = paces.size > 0
  }

  /** Returns the extra time for which `peer` may be silent. */
  allowanceMs(peer: ServerId): number {
    const { lateMs, beatMs, watched } = this.#line(peer)
    return watched === undefined ? lateMs + MISSED_HEARTBEATS_MAX * beatMs : lateMs
  }

  /** Returns the monotonic time of the last traffic from `peer`; `undefined` if not monitored. */
  heardMs(peer: ServerId): number | undefined {
    const { watched } = this.#line(peer)
    return watched && this.#components.clock.monotonicMs() - watched.silentMs
  }

  /** The largest delay allowance of any peer. */
  get lateMs(): number {
    return Math.max(0, ...this.#components.members.others.map((peer) => this.#line(peer).lateMs))
  }

  #line(peer: ServerId): Line {
    return this.#components.transport.line?.(peer) ?? FAST
  }
}

const FAST: Line = { lateMs: 0, beatMs: 0 }

function toPace({ lateMs, beatMs, watched }: Line, tickMs: number): Pace {
  const pace = { lateTicks: Math.ceil(lateMs / tickMs), beatTicks: Math.ceil(beatMs / tickMs) }
  if (watched === undefined) return pace
  const silentTicks = Math.floor(watched.silentMs / tickMs)
  return { ...pace, watched: { beatTicks: Math.ceil(watched.beatMs / tickMs), silentTicks } }
}
