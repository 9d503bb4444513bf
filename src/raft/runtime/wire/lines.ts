/**
 * Timeouts that follow the lines: what the transport knows of the way to each member, in the core's
 * ticks. Every member reckons for itself, by the same rule, from what it measures at its own end.
 */
import type { Clock } from '../../base/clock.ts'
import type { PeerId } from '../../core/log/entry.ts'
import { MISSED_HEARTBEATS_MAX, type Pace } from '../../core/pace.ts'
import type { RaftCore } from '../../core/raft-core.ts'
import type { Members } from '../membership/members.ts'
import type { ResolvedRaftOptions } from '../options.ts'
import type { Line, ServerId, Transport } from '../ports.ts'

/** How often lines are looked at, at most. */
const LOOK_MS = 100

/** What lines are followed with. */
interface LinesComponents {
  readonly clock: Clock
  readonly transport: Transport
  readonly members: Pick<Members, 'others' | 'recordSender'>
  readonly core: Pick<RaftCore, 'setPaces'>
}

/** Keeps the core's paces equal to what the transport says. */
export class Lines {
  readonly #components: LinesComponents
  #lookedMs = Number.NEGATIVE_INFINITY
  /** Whether the core knows of any pace. */
  #isPaced = false

  constructor(components: LinesComponents) {
    this.#components = components
  }

  /** To be called before each tick, and before a vote. */
  look({ tickMs }: Pick<ResolvedRaftOptions, 'tickMs'>): void {
    const { clock, transport, members, core } = this.#components
    const nowMs = clock.monotonicMs()
    if (transport.line === undefined || nowMs - this.#lookedMs < LOOK_MS) return
    this.#lookedMs = nowMs
    const paces = new Map<PeerId, Pace>()
    for (const peer of members.others) {
      const line = this.#line(peer)
      if (line.lateMs === 0 && line.beatMs === 0 && line.watched === undefined) continue
      paces.set(members.recordSender(peer), paceOf(line, tickMs))
    }
    if (paces.size > 0 || this.#isPaced) core.setPaces(paces)
    this.#isPaced = paces.size > 0
  }

  /** How much longer than others `peer` may be silent, milliseconds. */
  allowanceMs(peer: ServerId): number {
    const { lateMs, beatMs, watched } = this.#line(peer)
    return watched === undefined ? lateMs + MISSED_HEARTBEATS_MAX * beatMs : lateMs
  }

  /** When anything came from `peer`, monotonic milliseconds; undefined where nobody watches. */
  heardMs(peer: ServerId): number | undefined {
    const { watched } = this.#line(peer)
    return watched && this.#components.clock.monotonicMs() - watched.silentMs
  }

  /** The latest that any member may be, milliseconds. */
  get lateMs(): number {
    return Math.max(0, ...this.#components.members.others.map((peer) => this.#line(peer).lateMs))
  }

  #line(peer: ServerId): Line {
    return this.#components.transport.line?.(peer) ?? FAST
  }
}

const FAST: Line = { lateMs: 0, beatMs: 0 }

function paceOf({ lateMs, beatMs, watched }: Line, tickMs: number): Pace {
  const pace = { lateTicks: Math.ceil(lateMs / tickMs), beatTicks: Math.ceil(beatMs / tickMs) }
  if (watched === undefined) return pace
  const silentTicks = Math.floor(watched.silentMs / tickMs)
  return { ...pace, watched: { beatTicks: Math.ceil(watched.beatMs / tickMs), silentTicks } }
}
