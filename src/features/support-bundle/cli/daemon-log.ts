/** Parses the daemon's log into entries, so that an allow-list can filter their fields. */
import { tryParseJson } from '../../../base/json.ts'

type LogEntry = Readonly<Record<string, unknown>>

/** What `journalctl --output=short-iso` puts before a message: `TIME HOST PROGRAM[PID]: `. */
const JOURNAL_PREFIX = /^(\d{4}-\S+) \S+ ([\w.-]+)\[\d+\]: /

/** A line of `--log-format text`: `TIME LEVEL MESSAGE KEY=VALUE...`. */
const TEXT_LINE = /^(\d{4}-\S+Z) (debug|info|WARN|ERROR) +(.*?)( \w+=.*)?$/

/** Stops at a list or an object, whose text could be mistaken for further fields. */
const TEXT_FIELD = / (\w+)=("(?:[^"\\]|\\.)*"(?= |$)|[^\s"[{]\S*|(?= |$))/gy

/** Why the daemon could not start or has crashed. Node prints values too, which are left out. */
const FAILURE_LINE = /^(?:skein[\w -]*: |\w*Error\b|FATAL ERROR|\s+at \S)/

/** Lines that are not recognised are replaced by a note. */
export function parseLog(text: string): LogEntry[] {
  return text.split(/\r?\n/).flatMap((line) => {
    if (line.trim() === '' || line.startsWith('-- ')) return []
    const [prefix = '', time, program] = JOURNAL_PREFIX.exec(line) ?? []
    const message = line.slice(prefix.length)
    const isPlain = program === 'systemd' || FAILURE_LINE.test(message)
    const entry = parseJsonLine(message) ?? parseTextLine(message)
    return [entry ?? { time, msg: isPlain ? message : '(a line of other output is left out)' }]
  })
}

function parseJsonLine(line: string): LogEntry | undefined {
  // A power cut may have torn the line.
  const entry = Object(tryParseJson(line)) as LogEntry
  return typeof entry['level'] === 'number' && typeof entry['msg'] === 'string' ? entry : undefined
}

function parseTextLine(line: string): LogEntry | undefined {
  const [, time, level, msg, rest = ''] = TEXT_LINE.exec(line) ?? []
  if (time === undefined) return undefined
  const details = [...rest.matchAll(TEXT_FIELD)].map(([, key = '', value = '']) => {
    return [key, value.startsWith('"') ? tryParseJson(value) : value] as const
  })
  return { time, level, msg, ...Object.fromEntries(details) }
}
