/**
 * When each member was last heard, and, on the leader, who was not heard for an election timeout.
 * Source: hashicorp/raft `LastContact`, `FailedHeartbeatObservation`.
 */
import type { Clock } from '../../base/clock.ts'
import type { ServerId } from '../ports.ts'

/** What is told of a member's silence. */
interface ContactHooks {
  readonly onLost: (peer: ServerId, lastContactMs: number) => void
  readonly onBack: (peer: ServerId) => void
}

/** How long a member may be silent. */
export interface SilenceLimits {
  readonly limitMs: number
  /** How much longer this one may. */
  readonly allowanceMs: (peer: ServerId) => number
  /** When the transport heard anything of it, where it watches that. */
  readonly heardMs: (peer: ServerId) => number | undefined
}

/** Contacts of one member. */
export class PeerContacts {
  readonly #clock: Clock
  readonly #hooks: ContactHooks
  /** Monotonic milliseconds by member. */
  readonly #heardMs = new Map<ServerId, number>()
  readonly #lost = new Set<ServerId>()
  /** Whose connection broke, and from whom nothing came since. */
  readonly #cutOff = new Set<ServerId>()
  /** Since when this member leads; silence counts from then on. */
  #sinceMs: number | undefined

  constructor(clock: Clock, hooks: ContactHooks) {
    this.#clock = clock
    this.#hooks = hooks
  }

  /** Something came from `peer`. */
  heard(peer: ServerId): void {
    this.#heardMs.set(peer, this.#clock.monotonicMs())
    if (this.#cutOff.size > 0) this.#cutOff.delete(peer)
    if (this.#lost.size > 0 && this.#lost.delete(peer)) this.#hooks.onBack(peer)
  }

  /** The way to `peer` broke. */
  onUnreachable(peer: ServerId): void {
    this.#cutOff.add(peer)
  }

  /** Whether the way to `peer` broke and nothing came from there since. */
  isCutOff(peer: ServerId): boolean {
    return this.#cutOff.has(peer)
  }

  /** When `peer` was last heard, monotonic milliseconds. */
  lastMs(peer: ServerId): number | undefined {
    return this.#heardMs.get(peer)
  }

  /** This member begins to lead, or does so no more. */
  onRole(leads: boolean): void {
    if (leads === (this.#sinceMs !== undefined)) return
    this.#sinceMs = leads ? this.#clock.monotonicMs() : undefined
    this.#lost.clear()
  }

  /** The leader looks who of `others` was silent for `limitMs` and what its line allows. */
  look(others: readonly ServerId[], { limitMs, allowanceMs, heardMs }: SilenceLimits): void {
    const sinceMs = this.#sinceMs
    if (sinceMs === undefined) return
    const nowMs = this.#clock.monotonicMs()
    for (const peer of others) {
      const lastMs = Math.max(sinceMs, this.#heardMs.get(peer) ?? sinceMs, heardMs(peer) ?? sinceMs)
      if (nowMs - lastMs < limitMs || this.#lost.has(peer)) continue
      if (nowMs - lastMs < limitMs + allowanceMs(peer)) continue
      this.#lost.add(peer)
      this.#hooks.onLost(peer, lastMs)
    }
  }

  /** Forgets who is no member any more. */
  keep(members: readonly ServerId[]): void {
    const kept = new Set(members)
    for (const peer of this.#heardMs.keys()) if (!kept.has(peer)) this.#heardMs.delete(peer)
    for (const peer of this.#lost) if (!kept.has(peer)) this.#lost.delete(peer)
    for (const peer of this.#cutOff) if (!kept.has(peer)) this.#cutOff.delete(peer)
  }
}
