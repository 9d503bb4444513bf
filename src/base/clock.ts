/** The injectable clock, and time formatting. */
export * from '../raft/base/clock.ts'

/** Formats a wall time in milliseconds as RFC 3339, like Docker's API. */
export function wallTimeText(wallMs: number): string {
  return new Date(wallMs).toISOString()
}
