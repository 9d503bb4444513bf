/** The injectable clock, and time formatting. */
import type { Clock } from '../raft/base/clock.ts'

export * from '../raft/base/clock.ts'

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
