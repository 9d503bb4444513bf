/**
 * Bounds the share of time for which a pair's copies pause its task. Each pause is followed by an
 * interval that is a hundred times as long, as far as the service's labels allow.
 *
 * Copies on request, such as those after a reconnection, can exceed that share.
 */
import type { DataPolicy } from '../../../store/specs/data-policy.ts'
import { PAUSED_SHARE_MAX } from '../../../store/specs/volume-failover.ts'

const INTERVAL_PER_PAUSE = 100
/** A longer pause counts in full only if a recent one was as long, because it may be an outlier. */
const TRUSTED_PAUSE_MS = 3_000
/** Enough to span the checkpoints of a database, after which more files have changed. */
const COPIES_KEPT = 6
/** Fewer copies than this say little about the share. */
const COPIES_MIN = 3

type Limits = Pick<DataPolicy, 'standbyIntervalMs' | 'standbyIntervalMaxMs'>

export class CopyPace {
  /** The pauses of the recent copies, newest first. A copy that found no change has none. */
  #pausesMs: readonly number[] = []

  add(pausedMs: number): void {
    this.#pausesMs = [pausedMs, ...this.#pausesMs].slice(0, COPIES_KEPT)
  }

  /** Returns the time from the start of the last copy to the next one. */
  intervalMs(limits: Limits): number {
    const [lastMs = 0, ...earlier] = this.#pausesMs
    return intervalAfter(Math.min(lastMs, Math.max(TRUSTED_PAUSE_MS, ...earlier)), limits)
  }

  /** Returns the share of time paused, if the limits make it too large. */
  excessiveShare(limits: Limits): number | undefined {
    if (this.#pausesMs.length < COPIES_MIN) return undefined
    let [pausedMs, totalMs] = [0, 0]
    for (const each of this.#pausesMs) {
      pausedMs += each
      totalMs += Math.max(each, intervalAfter(each, limits))
    }
    return pausedMs > totalMs * PAUSED_SHARE_MAX ? pausedMs / totalMs : undefined
  }
}

function intervalAfter(pausedMs: number, limits: Limits): number {
  const wantedMs = Math.ceil((pausedMs * INTERVAL_PER_PAUSE) / 1_000) * 1_000
  return Math.max(limits.standbyIntervalMs, Math.min(wantedMs, limits.standbyIntervalMaxMs))
}
