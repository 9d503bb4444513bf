/** Converts and compares the timestamps of log lines. conmon writes them in local time. */

const SECONDS_LENGTH = '2026-01-01T00:00:00'.length
const OFFSET_LENGTH = '+00:00'.length

/** Selects lines by their time. Both limits are inclusive. */
export interface TimeRange {
  /** An RFC 3339 time. */
  readonly since?: string | undefined
  /** A wall-clock time. */
  readonly untilMs?: number | undefined
}

/**
 * Returns a function that converts RFC 3339 times to UTC and keeps their precision. Invalid times
 * are returned unchanged. Consecutive times within the same second are parsed only once.
 */
export function utcConverter(): (time: string) => string {
  let last = { time: '', utc: '' }
  let second = { local: '', offset: '', utc: '' }
  return (time) => {
    if (time === last.time) return last.utc
    if (time.endsWith('Z')) return time
    const local = time.slice(0, SECONDS_LENGTH)
    const offset = time.slice(-OFFSET_LENGTH)
    if (local !== second.local || offset !== second.offset) {
      const ms = Date.parse(time)
      if (Number.isNaN(ms)) return time
      second = { local, offset, utc: new Date(ms).toISOString().slice(0, SECONDS_LENGTH) }
    }
    last = { time, utc: `${second.utc}${/\.\d+/.exec(time)?.[0] ?? ''}Z` }
    return last.utc
  }
}

/** Whether a time is after `untilMs`, to the millisecond. */
export function isAfter(time: string, untilMs: number | undefined): boolean {
  return untilMs !== undefined && Date.parse(time) > untilMs
}

/** Returns a function that tells whether a time is before `since`, to the nanosecond. */
export function beforeTest(since: string | undefined): (time: string) => boolean {
  if (since === undefined) return () => false
  const toUtc = utcConverter()
  const sinceKey = sortKey(toUtc(since))
  return (time) => sortKey(toUtc(time)) < sinceKey
}

/** Gives a UTC time nine decimals, so that times compare as strings. */
function sortKey(utc: string): string {
  const match = /^(.{19})(?:\.(\d+))?/.exec(utc)
  return `${match?.[1] ?? ''}.${(match?.[2] ?? '').padEnd(9, '0')}`
}
