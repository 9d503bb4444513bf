/**
 * Parses numbers with units, as used in Docker's flags and in Dockerfiles. A number is NaN if
 * its text is invalid. Behaviour follows Go's `time.ParseDuration` and Docker's `opts.MemBytes` and
 * `opts.NanoCPUs`.
 */

const DURATION_UNITS_NS: Readonly<Record<string, number>> = {
  ns: 1,
  us: 1e3,
  µs: 1e3,
  ms: 1e6,
  s: 1e9,
  m: 60e9,
  h: 3600e9,
}

const SIZE_UNITS: Readonly<Record<string, number>> = {
  '': 1,
  b: 1,
  k: 1024,
  m: 1024 ** 2,
  g: 1024 ** 3,
  t: 1024 ** 4,
}

/** Parses a non-negative integer. */
export function parseUint(text: string): number {
  return /^\d{1,15}$/.test(text) ? Number(text) : NaN
}

/** Parses `on`, `yes`, `true`, `1` and their opposites in any case, or else returns undefined. */
export function parseSwitch(text: string): boolean | undefined {
  if (/^(?:1|t|true|y|yes|on|enabled?)$/i.test(text.trim())) return true
  return /^(?:0|f|false|n|no|off|disabled?)$/i.test(text.trim()) ? false : undefined
}

/** Parses a number of CPUs into billionths of a CPU. */
export function parseCpus(text: string): number {
  return /^\d+(\.\d+)?$|^\.\d+$/.test(text) ? Math.round(Number(text) * 1e9) : NaN
}

/** Parses `64m`, `1.5g`, `512k` or `100` into bytes, using powers of 1024. */
export function parseBytes(text: string): number {
  const match = /^(\d+(?:\.\d+)?)\s*([bkmgt]?)(?:i?b)?$/i.exec(text)
  if (match === null) return NaN
  return Math.round(Number(match[1]) * (SIZE_UNITS[(match[2] ?? '').toLowerCase()] ?? NaN))
}

/** Parses `500k`, `1.5MB/s` or `800kbit` into bytes per second, using powers of 1000. */
export function parseRate(text: string): number {
  const match = /^(\d+(?:\.\d+)?) ?([kmg]?)(B|bit)?(?:\/s)?$/.exec(
    // Case is ignored, except that `b` is refused: it could mean bits or bytes.
    text.replace(/[KMGS]|bit/gi, (unit) => unit.toLowerCase()),
  )
  if (match === null) return NaN
  const [, amount, unit = '', measure] = match
  const bytes = Number(amount) * 1_000 ** ['', 'k', 'm', 'g'].indexOf(unit)
  return Math.round(measure === 'bit' ? bytes / 8 : bytes)
}

/** Parses `1m30s`, `500ms` or `0` into nanoseconds. */
export function parseDuration(text: string): number {
  if (text === '0') return 0
  if (!/^(\d+(\.\d+)?(ns|us|\u00b5s|ms|s|m|h))+$/.test(text)) return NaN
  let total = 0
  for (const [, amount, unit] of text.matchAll(/(\d+(?:\.\d+)?)(ns|us|\u00b5s|ms|s|m|h)/g)) {
    total += Number(amount) * (DURATION_UNITS_NS[unit ?? ''] ?? NaN)
  }
  return Math.round(total)
}

/** The parser for each numeric flag type. */
export const QUANTITIES = {
  uint: parseUint,
  decimal: parseCpus,
  bytes: parseBytes,
  duration: parseDuration,
} as const

/** Formats nanoseconds as Go does: `1m30s`, `500ms`. */
export function formatGoDuration(ns: number): string {
  if (ns === 0) return '0s'
  if (ns < 1e3) return `${ns}ns`
  if (ns < 1e6) return `${ns / 1e3}µs`
  if (ns < 1e9) return `${ns / 1e6}ms`
  const hours = Math.floor(ns / 3600e9)
  const minutes = Math.floor((ns % 3600e9) / 60e9)
  const seconds = (ns % 60e9) / 1e9
  return `${hours > 0 ? `${hours}h` : ''}${hours + minutes > 0 ? `${minutes}m` : ''}${seconds}s`
}

/** Formats a duration as Docker's go-units does: `About a minute`, `3 hours`, `2 weeks`. */
export function durationText(durationMs: number): string {
  const seconds = Math.floor(durationMs / 1000)
  if (seconds < 1) return 'Less than a second'
  if (seconds === 1) return '1 second'
  if (seconds < 60) return `${seconds} seconds`
  const minutes = Math.floor(seconds / 60)
  if (minutes === 1) return 'About a minute'
  if (minutes < 60) return `${minutes} minutes`
  const hours = Math.round(seconds / 3600)
  if (hours === 1) return 'About an hour'
  if (hours < 48) return `${hours} hours`
  const days = Math.floor(hours / 24)
  if (hours < 24 * 14) return `${days} days`
  if (hours < 24 * 60) return `${Math.floor(days / 7)} weeks`
  if (hours < 24 * 365 * 2) return `${Math.floor(days / 30)} months`
  return `${Math.floor(days / 365)} years`
}
