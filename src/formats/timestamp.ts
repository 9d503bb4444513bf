/**
 * Parses the times that users type. `Date.parse` alone guesses: it reads 02.01.2099 month first,
 * and turns 30 February into a day in March.
 */
import { NS_PER_MS } from '../base/numbers.ts'
import { parseDuration } from './quantity.ts'

/** The forms of {@link parseTime}, for error messages. */
export const TIME_FORMS =
  'a date with the year first (2013-01-02, 2013-01-02T13:23, 2013-01-02T13:23:37Z) ' +
  'or a Unix time in seconds'

/** The forms of {@link parseTimestamp}, for error messages. */
export const TIMESTAMP_FORMS = `a duration (42m, 1h30m, 7d), ${TIME_FORMS}`

const MS_PER_DAY = 86_400_000

const DAY = /(\d{4})[-/.](\d\d?)[-/.](\d\d?)/
const CLOCK = /[T ](\d\d?)(?::(\d\d)(?::(\d\d(?:\.\d+)?))?)?/
/** Go prints the zone's name after its offset. */
const ZONE = /(Z|UTC|GMT)|([+-]\d\d):?(\d\d)?(?: [a-z]+)?/
const YEAR_FIRST = new RegExp(`^${DAY.source}(?:${CLOCK.source})?(?: ?(?:${ZONE.source}))?$`, 'i')

const DAY_AND_HOUR = /^(\d{4})[-/.](\d\d?)[-/.](\d\d?) +\d\d?:/
const MONTHS = 'jan feb mar apr may jun jul aug sep oct nov dec'.split(' ')
/** 20130102 and 02.01 are valid Unix times, but nobody means a moment in 1970 by them. */
const DATE_LIKE_NUMBER = /^(?:20\d\d[01]\d[0-3]\d|[0-3]\d\.[0-3]\d)$/

/**
 * Parses a date or a Unix time in seconds into milliseconds since the epoch, or returns NaN. As in
 * Docker, a date without a zone is in local time.
 */
export function parseTime(text: string): number {
  if (/^\d+(\.\d+)?$/.test(text)) return DATE_LIKE_NUMBER.test(text) ? NaN : Number(text) * 1000
  const match = YEAR_FIRST.exec(text.trim())
  if (match === null) return parseLoosely(text)
  const [, year = '', month = '', day = '', hour = '0', minute = '00', second = '00'] = match
  const [utc, zoneHours, zoneMinutes = '00'] = match.slice(7)
  if (!isDay(Number(year), Number(month), Number(day))) return NaN
  const offset = zoneHours === undefined ? '' : `${zoneHours}:${zoneMinutes}`
  const date = `${year}-${month.padStart(2, '0')}-${day.padStart(2, '0')}`
  return Date.parse(`${date}T${hour.padStart(2, '0')}:${minute}:${second}${utc ? 'Z' : offset}`)
}

/** Like {@link parseTime}, but also accepts a duration before now. `0` means 1970, as in Docker. */
export function parseTimestamp(text: string, nowMs: number): number {
  // Go's durations have no unit for days.
  const [, days = '0', rest = text] = /^(\d+(?:\.\d+)?)d(.*)$/.exec(text) ?? []
  const agoMs = Math.round(Number(days) * MS_PER_DAY) + parseDuration(rest || '0') / NS_PER_MS
  return text === '' || text === '0' || Number.isNaN(agoMs) ? parseTime(text) : nowMs - agoMs
}

/**
 * Leaves a text to `Date.parse` if its day is clear, as in `2013-01-02 1:23 PM` or the output of
 * `date`. CST is a zone in both America and China.
 */
function parseLoosely(text: string): number {
  const words = text.toLowerCase().split(/[^a-z]+/)
  if (words.includes('cst')) return NaN
  const [, ...numbers] = DAY_AND_HOUR.exec(text) ?? []
  if (isDay(Number(numbers[0]), Number(numbers[1]), Number(numbers[2]))) return Date.parse(text)
  const month = MONTHS.findIndex((name) => words.some((word) => word.startsWith(name))) + 1
  const year = /(?<![+\d]|[ T]-)\d{4}\b/.exec(text)?.[0]
  const day = /(?<![\d:+])\d\d?(?![\d:])/.exec(text)?.[0]
  return isDay(Number(year), month, Number(day)) ? Date.parse(text) : NaN
}

function isDay(year: number, month: number, day: number): boolean {
  const date = new Date(Date.UTC(year, month - 1, day))
  return date.getUTCMonth() === month - 1 && date.getUTCDate() === day
}
