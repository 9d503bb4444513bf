/** The injectable clock, and time formatting. */
import type { Clock as BasicClock } from '../raft/base/clock.ts'

export * from '../raft/base/clock.ts'

/** A clock that shows an earlier time has never been set. */
export const EARLIEST_TIME_MS = Date.UTC(2025, 0)

/** A clock that is behind the floor by less than this still counts as right. */
const FLOOR_TOLERANCE_MS = 60_000

export interface Clock extends BasicClock {
  /** A time that has certainly passed (`host/time-floor.ts`). Only the daemon's clock has one. */
  floorMs?(): number
}

export function isClockBehind(clock: Clock): boolean {
  return (clock.floorMs?.() ?? -Infinity) > clock.wallMs() + FLOOR_TOLERANCE_MS
}

/**
 * Returns the wall time, or the floor if the clock is behind it. This says when work is due. It
 * must never expire data or decide a takeover, because the floor omits the time without power.
 */
export function flooredTimeMs(clock: Clock): number {
  return (isClockBehind(clock) ? clock.floorMs?.() : undefined) ?? clock.wallMs()
}

/** Formats a wall time in milliseconds as RFC 3339, like Docker's API. */
export function wallTimeText(wallMs: number): string {
  return new Date(wallMs).toISOString()
}

/** Go's zero time, which Docker's API uses for a time that is not set. */
export const ZERO_TIME = '0001-01-01T00:00:00Z'

/** Returns a function that gives the wall-clock time, but does not jump when the clock is set. */
export function steadyWallClock(clock: Clock): () => number {
  const offsetMs = clock.wallMs() - clock.monotonicMs()
  return () => offsetMs + clock.monotonicMs()
}
