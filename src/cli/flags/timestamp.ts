/** Times on the command line, as `--since` takes them. */
import { CommandError } from '../parser/command.ts'
import { parseTimestamp } from '../../formats/quantity.ts'

/** How help shows what {@link momentText} reads. */
export const MOMENT_EXAMPLES = '(e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m")'

/** Seconds since 1970 for a duration before now, such seconds, or a time. @throws CommandError */
export function momentText(flag: string, text: string, nowMs: number): string {
  const ms = parseTimestamp(text, nowMs)
  if (!Number.isNaN(ms)) return String(ms / 1000)
  throw new CommandError(`invalid value for "${flag}": failed to parse ${text}`)
}
