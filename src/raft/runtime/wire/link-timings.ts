/**
 * Adapts timeouts to link quality, by converting the transport's timing for each peer into the
 * core's ticks. Every member applies the same rule to its own local measurements.
 */
import type { Clock } from '../../base/clock.ts'
import type { PeerId } from '../../core/log/entry.ts'
import { MISSED_HEARTBEATS_MAX, type PeerTiming } from '../../core/peer-timing.ts'
import type { RaftCore } from '../../core/raft-core.ts'
import type { Members } from '../membership/members.ts'
import type { ResolvedRaftOptions } from '../options.ts'
import type { Line, ServerId, Transport } from '../interfaces.ts'

/** Minimum interval between polls of the transport. */
const POLL_INTERVAL_MS = 100

interface LinkTimingsComponents {
  readonly clock: Clock
  readonly transport: Transport
  readonly members: Pick<Members, 'self' | 'membership' | 'others' | 'nameOf' | 'recordSender'>
  readonly core: Pick<RaftCore, 'lead' | 'setPeerTimings'>
  /** Called when a timing has changed between polls, so that the next tick may be due sooner. */
  readonly onChange: () => void
}

/** Keeps the core's peer timings in sync with the transport's link measurements. */
export class LinkTimings {
  readonly #components: LinkTimingsComponents
  #lastPollMs = Number.NEGATIVE_INFINITY
  /** The timings that were last passed to the core. */
  readonly #timings = new Map<PeerId, PeerTiming>()

  constructor(components: LinkTimingsComponents) {
    this.#components = components
  }

  /** Polls the transport. Call before each tick and before handling a vote request. */
  poll({ tickMs }: Pick<ResolvedRaftOptions, 'tickMs'>): void {
    const { clock, transport, core } = this.#components
    const nowMs = clock.monotonicMs()
    if (transport.line === undefined || nowMs - this.#lastPollMs < POLL_INTERVAL_MS) return
    this.#lastPollMs = nowMs
    this.#timings.clear()
    for (const peer of this.#timedPeers()) this.#update(peer, tickMs)
    core.setPeerTimings(this.#timings)
  }

  #update(peer: ServerId, tickMs: number): void {
    const { members, core, onChange } = this.#components
    const link = this.#link(peer)
    if (link.lateMs === 0 && link.beatMs === 0 && link.watched === undefined) return
    const number = members.recordSender(peer)
    this.#timings.set(number, toPeerTiming(link, tickMs))
    link.watched?.onIdleEnd?.(() => {
      if (!this.#timings.delete(number)) return
      this.#update(peer, tickMs)
      core.setPeerTimings(this.#timings)
      onChange()
    })
  }

  /** Returns the extra time for which `peer` may be silent. */
  allowanceMs(peer: ServerId): number {
    const { lateMs, beatMs, watched } = this.#link(peer)
    return watched === undefined ? lateMs + MISSED_HEARTBEATS_MAX * beatMs : lateMs
  }

  /**
   * Returns the monotonic time of the last traffic from `peer`, or `undefined` if the transport
   * does not monitor the link.
   */
  lastTrafficMs(peer: ServerId): number | undefined {
    const { watched } = this.#link(peer)
    return watched && this.#components.clock.monotonicMs() - watched.silentMs
  }

  /** The largest extra delay (`Line.lateMs`) of any peer's link. */
  get lateMs(): number {
    return Math.max(0, ...this.#components.members.others.map((peer) => this.#link(peer).lateMs))
  }

  /** A learner only ever waits for a leader, so it skips the other learners. */
  #timedPeers(): readonly ServerId[] {
    const { members, core } = this.#components
    const { voters, votersOutgoing } = members.membership.conf
    const mayLead = new Set([...voters, ...votersOutgoing, core.lead])
    if (mayLead.has(members.self)) return members.others
    return [...mayLead].flatMap((peer) => members.nameOf(peer) ?? [])
  }

  #link(peer: ServerId): Line {
    return this.#components.transport.line?.(peer) ?? FAST_LINK
  }
}

const FAST_LINK: Line = { lateMs: 0, beatMs: 0 }

function toPeerTiming({ lateMs, beatMs, watched }: Line, tickMs: number): PeerTiming {
  const timing = {
    extraDelayTicks: Math.ceil(lateMs / tickMs),
    idleHeartbeatTicks: Math.ceil(beatMs / tickMs),
  }
  if (watched === undefined) return timing
  const silentTicks = Math.floor(watched.silentMs / tickMs)
  const idleHeartbeatTicks = Math.ceil(watched.beatMs / tickMs)
  const isIdle = watched.onIdleEnd !== undefined
  return { ...timing, watched: { idleHeartbeatTicks, silentTicks, isIdle } }
}
