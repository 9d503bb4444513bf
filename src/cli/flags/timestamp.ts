/** Parses the timestamps that flags such as `--since` take. */
import { NS_PER_MS } from '../../base/numbers.ts'
import { CommandError } from '../parser/command.ts'
import { parseDuration, parseTimestamp } from '../../formats/quantity.ts'

/** Help text for the formats that {@link toUnixSeconds} accepts. */
export const TIMESTAMP_EXAMPLES = '(e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m")'

const MS_PER_DAY = 86_400_000

/**
 * Converts a relative duration, a Unix timestamp or a date to Unix seconds.
 * @throws CommandError
 */
export function toUnixSeconds(flag: string, text: string, nowMs: number): string {
  // Go's durations have no unit for days.
  const [, days, rest = ''] = /^(\d+(?:\.\d+)?)d(.*)$/.exec(text) ?? []
  const ms =
    days === undefined
      ? parseTimestamp(text, nowMs)
      : nowMs - Math.round(Number(days) * MS_PER_DAY) - parseDuration(rest || '0') / NS_PER_MS
  if (!Number.isNaN(ms)) return String(ms / 1000)
  throw new CommandError(
    `invalid value for "${flag}": failed to parse ${text}; use a duration (42m, 1h30m, 7d), ` +
      'a date (2013-01-02, 2013-01-02T13:23:37Z) or a Unix time in seconds',
  )
}
