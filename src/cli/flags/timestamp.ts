/** Parses the timestamps that flags such as `--since` take. */
import { CommandError } from '../parser/command.ts'
import { TIMESTAMP_FORMS, parseTimestamp } from '../../formats/timestamp.ts'

/** Help text for the formats that {@link toUnixSeconds} accepts. */
export const TIMESTAMP_EXAMPLES = '(e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m")'

/**
 * Converts a relative duration, a Unix timestamp or a date to Unix seconds.
 * @throws CommandError
 */
export function toUnixSeconds(flag: string, text: string, nowMs: number): string {
  const ms = parseTimestamp(text, nowMs)
  if (!Number.isNaN(ms)) return String(ms / 1000)
  throw new CommandError(
    `invalid value for "${flag}": failed to parse ${text}; use ${TIMESTAMP_FORMS}`,
  )
}
