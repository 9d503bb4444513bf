/**
 * Numbers with units as docker's flags and Dockerfiles have them. NaN: the text is none.
 * Source: Go `time.ParseDuration`, docker `opts.MemBytes` and `opts.NanoCPUs`, in their behaviour.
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

/** A whole number from 0. */
export function parseUint(text: string): number {
  return /^\d{1,15}$/.test(text) ? Number(text) : NaN
}

/** CPUs as billionths. */
export function parseCpus(text: string): number {
  return /^\d+(\.\d+)?$|^\.\d+$/.test(text) ? Math.round(Number(text) * 1e9) : NaN
}

/** `64m`, `1.5g`, `512k`, `100` as bytes (units of 1024). */
export function parseBytes(text: string): number {
  const match = /^(\d+(?:\.\d+)?)\s*([bkmgt]?)(?:i?b)?$/i.exec(text)
  if (match === null) return NaN
  return Math.round(Number(match[1]) * (SIZE_UNITS[(match[2] ?? '').toLowerCase()] ?? NaN))
}

/** `500k`, `1.5MB/s`, and in bits `800kbit`, as bytes a second (units of 1000). */
export function parseRate(text: string): number {
  const match = /^(\d+(?:\.\d+)?) ?([kmg]?)(B|bit)?(?:\/s)?$/.exec(
    // `M` and `K` as people write them; a `b` could mean both.
    text.replace(/[KMG]/, (unit) => unit.toLowerCase()),
  )
  if (match === null) return NaN
  const [, amount, unit = '', measure] = match
  const bytes = Number(amount) * 1_000 ** ['', 'k', 'm', 'g'].indexOf(unit)
  return Math.round(measure === 'bit' ? bytes / 8 : bytes)
}

/** `1m30s`, `500ms`, `0` as nanoseconds. */
export function parseDuration(text: string): number {
  if (text === '0') return 0
  if (!/^(\d+(\.\d+)?(ns|us|µs|ms|s|m|h))+$/.test(text)) return NaN
  let total = 0
  for (const [, amount, unit] of text.matchAll(/(\d+(?:\.\d+)?)(ns|us|µs|ms|s|m|h)/g)) {
    total += Number(amount) * (DURATION_UNITS_NS[unit ?? ''] ?? NaN)
  }
  return Math.round(total)
}

/**
 * Milliseconds since 1970 of a time, of seconds since then, or of how long ago (`1h30m`). `0` is
 * 1970, as in Docker: all there is.
 */
export function parseMoment(text: string, nowMs: number): number {
  if (/^\d+(\.\d+)?$/.test(text)) return Number(text) * 1000
  const durationNs = parseDuration(text)
  return Number.isNaN(durationNs) ? Date.parse(text) : nowMs - durationNs / 1e6
}

/** Reader of each numeric kind of flag. */
export const QUANTITIES = {
  uint: parseUint,
  decimal: parseCpus,
  bytes: parseBytes,
  duration: parseDuration,
} as const
