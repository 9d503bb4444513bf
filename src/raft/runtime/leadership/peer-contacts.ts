/**
 * Tracks the last contact with each member and, on the leader, detects members that have been
 * silent for an election timeout. Source: hashicorp/raft `LastContact`,
 * `FailedHeartbeatObservation`.
 */
import type { Clock } from '../../base/clock.ts'
import type { ServerId } from '../interfaces.ts'

/** Callbacks for when contact with a member is lost and regained. */
interface ContactHooks {
  readonly onLost: (peer: ServerId, lastContactMs: number) => void
  readonly onRegained: (peer: ServerId) => void
}

/** How long a member may be silent. */
export interface SilenceLimits {
  readonly limitMs: number
  /** Returns the extra time allowed for a peer. */
  readonly allowanceMs: (peer: ServerId) => number
  /** Returns when the transport last received traffic from a peer, if it monitors that. */
  readonly lastTrafficMs: (peer: ServerId) => number | undefined
}

/** One member's record of contact with its peers. */
export class PeerContacts {
  readonly #clock: Clock
  readonly #hooks: ContactHooks
  /** Monotonic time of the last contact with each peer. */
  readonly #lastContactMs = new Map<ServerId, number>()
  readonly #lost = new Set<ServerId>()
  /** Peers whose connection broke and that have not been heard from since. */
  readonly #disconnected = new Set<ServerId>()
  /** When this member became leader. Silence is only counted from then on. */
  #leaderSinceMs: number | undefined

  constructor(clock: Clock, hooks: ContactHooks) {
    this.#clock = clock
    this.#hooks = hooks
  }

  /** Records that a message arrived from `peer`. */
  recordContact(peer: ServerId): void {
    this.#lastContactMs.set(peer, this.#clock.monotonicMs())
    if (this.#disconnected.size > 0) this.#disconnected.delete(peer)
    if (this.#lost.size > 0 && this.#lost.delete(peer)) this.#hooks.onRegained(peer)
  }

  /** Records that the connection to `peer` broke. */
  onUnreachable(peer: ServerId): void {
    this.#disconnected.add(peer)
  }

  /** Reports whether the connection to `peer` broke and nothing has arrived since. */
  isDisconnected(peer: ServerId): boolean {
    return this.#disconnected.has(peer)
  }

  /** Returns the monotonic time of the last contact with `peer`. */
  lastMs(peer: ServerId): number | undefined {
    return this.#lastContactMs.get(peer)
  }

  /** Records whether this member is the leader. */
  onRole(isLeader: boolean): void {
    if (isLeader === (this.#leaderSinceMs !== undefined)) return
    this.#leaderSinceMs = isLeader ? this.#clock.monotonicMs() : undefined
    this.#lost.clear()
  }

  /** On the leader, reports peers that have been silent for `limitMs` plus their allowance. */
  check(others: readonly ServerId[], { limitMs, allowanceMs, lastTrafficMs }: SilenceLimits): void {
    const sinceMs = this.#leaderSinceMs
    if (sinceMs === undefined) return
    const nowMs = this.#clock.monotonicMs()
    for (const peer of others) {
      const lastMs = Math.max(
        sinceMs,
        this.#lastContactMs.get(peer) ?? sinceMs,
        lastTrafficMs(peer) ?? sinceMs,
      )
      if (nowMs - lastMs < limitMs || this.#lost.has(peer)) continue
      if (nowMs - lastMs < limitMs + allowanceMs(peer)) continue
      this.#lost.add(peer)
      this.#hooks.onLost(peer, lastMs)
    }
  }

  /** Forgets all peers that are not in `members`. */
  retain(members: readonly ServerId[]): void {
    const memberIds = new Set(members)
    for (const peer of this.#lastContactMs.keys())
      if (!memberIds.has(peer)) this.#lastContactMs.delete(peer)
    for (const peer of this.#lost) if (!memberIds.has(peer)) this.#lost.delete(peer)
    for (const peer of this.#disconnected) if (!memberIds.has(peer)) this.#disconnected.delete(peer)
  }
}
