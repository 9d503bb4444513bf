/**
 * Keeps the log from being compacted past a snapshot's position until the member receiving that
 * snapshot has caught up. Otherwise a busy leader would compact during the transfer and have to
 * send one snapshot after another (NuRaft 118; the `snapshot-race` bug family). This restriction is
 * called a hold, and a receiver that makes no progress loses its hold.
 */
import type { Clock } from '../../base/clock.ts'
import type { Index, PeerId } from '../../core/log/entry.ts'
import type { CoreStatus } from '../../core/status.ts'

/** After its snapshot arrives, a receiver loses its hold if it makes no progress for this long. */
const CATCH_UP_STALL_MS = 10_000

interface Hold {
  /** The lowest index that the receiver is known to have reached. */
  index: Index
  /** Monotonic time of the last progress; `undefined` during the transfer. */
  sinceMs: number | undefined
}

/** Log positions that compaction must not pass. */
export class LogHolds {
  readonly #clock: Clock
  readonly #holds = new Map<PeerId, Hold>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Records that a snapshot at `index` is being sent to `peer`. */
  begin(peer: PeerId, index: Index): void {
    this.#holds.set(peer, { index, sinceMs: undefined })
  }

  /** Records that the snapshot arrived, and that `peer` now needs the entries after it. */
  transferred(peer: PeerId): void {
    const hold = this.#holds.get(peer)
    if (hold !== undefined) hold.sinceMs = this.#clock.monotonicMs()
  }

  release(peer: PeerId): void {
    this.#holds.delete(peer)
  }

  /**
   * Returns the lowest held index. Releases the holds of peers that are within `trailing` entries
   * of the log's end.
   */
  lowest(
    { progress, lastIndex }: Pick<CoreStatus, 'progress' | 'lastIndex'>,
    trailing: number,
  ): Index | undefined {
    let lowest: Index | undefined
    for (const [peer, hold] of this.#holds) {
      const match = progress.get(peer)?.match
      if (match === undefined || !this.#isHeld(hold, match) || lastIndex - match <= trailing) {
        this.#holds.delete(peer)
      } else lowest = Math.min(lowest ?? hold.index, hold.index)
    }
    return lowest
  }

  #isHeld(hold: Hold, match: Index): boolean {
    if (hold.sinceMs === undefined) return true
    const nowMs = this.#clock.monotonicMs()
    if (match > hold.index) {
      hold.index = match
      hold.sinceMs = nowMs
    }
    return nowMs - hold.sinceMs < CATCH_UP_STALL_MS
  }
}
