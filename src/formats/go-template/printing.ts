/** Formats values as text. Source: Go, package `fmt`. */
import { encodeCodePoint, quote } from './quoting.ts'
import {
  TemplateError,
  toByteString,
  isList,
  isMap,
  isStruct,
  sortedEntries,
  fromByteString,
  type Value,
} from './value.ts'

/** Maximum field width and precision. Go's limit is 10⁶. */
const WIDTH_MAX = 10_000
/** JavaScript's limit on decimal places. A float64 has no more significant digits than that. */
const PRECISION_MAX = 100
/** Exponent at which Go switches a float64 to scientific notation, unless a precision is given. */
const SCIENTIFIC_EXPONENT_MIN = 6

/** Formats a value as an action prints it. */
export function formatOutput(value: Value): string {
  return value === undefined ? '<no value>' : formatDefault(value)
}

/** Formats a value like `%v`. */
function formatDefault(value: Value): string {
  if (value === undefined) return '<nil>'
  if (typeof value === 'string') return value
  if (typeof value === 'number') return formatFloat(value, 'g')
  if (typeof value !== 'object') return String(value)
  return formatComposite(value, formatDefault)
}

function formatComposite(value: Value, item: (value: Value) => string): string {
  if (isList(value)) return `[${value.map(item).join(' ')}]`
  if (isMap(value)) {
    return `map[${sortedEntries(value)
      .map(([key, element]) => `${item(key)}:${item(element)}`)
      .join(' ')}]`
  }
  return isStruct(value) ? `{${Object.values(value).map(item).join(' ')}}` : ''
}

/** Go's `Sprint`, which adds a space between two values only if neither is a string. */
export function print(...values: readonly Value[]): string {
  return values
    .map((value, at) => {
      const needsSpace = at > 0 && typeof value !== 'string' && typeof values[at - 1] !== 'string'
      return (needsSpace ? ' ' : '') + formatDefault(value)
    })
    .join('')
}

/** Go's `Sprintln`. */
export function printLine(...values: readonly Value[]): string {
  return `${values.map(formatDefault).join(' ')}\n`
}

/** A parsed formatting directive such as `%-8.2f`. */
interface Directive {
  readonly flags: string
  readonly width: number | undefined
  readonly precision: number | undefined
  readonly verb: string
}

const DIRECTIVE = /%([-+# 0]*)(\d+|\*)?(?:\.(\d+|\*)?)?([^]|$)/g

/** Go's `Sprintf`. */
export function printFormat(format: Value, ...values: readonly Value[]): string {
  if (typeof format !== 'string') throw new TemplateError('printf requires a format string')
  let used = 0
  const resolveWidth = (text: string | undefined): number | undefined => {
    const number = text === '*' ? Number(values[used++]) : Number(text)
    if (text === undefined || Number.isNaN(number)) return undefined
    if (Math.abs(number) > WIDTH_MAX) throw new TemplateError('printf: a field is too wide')
    return number
  }
  const text = format.replaceAll(DIRECTIVE, (match, ...groups: readonly string[]) => {
    const [flags = '', widthText, precisionText, verb = ''] = groups
    if (verb === '%') return '%'
    if (verb === '') return '%!(NOVERB)'
    const width = resolveWidth(widthText)
    const precision = resolveWidth(precisionText) ?? (match.includes('.') ? 0 : undefined)
    if (used >= values.length) return `%!${verb}(MISSING)`
    const isLeftAligned = width !== undefined && width < 0
    const directive = {
      flags: isLeftAligned ? `${flags}-` : flags,
      width: width === undefined ? undefined : Math.abs(width),
      precision,
      verb,
    }
    return formatValue(values[used++], directive)
  })
  const extra = values.slice(used).map((value) => `${typeName(value)}=${formatDefault(value)}`)
  return extra.length === 0 ? text : `${text}%!(EXTRA ${extra.join(', ')})`
}

function formatValue(value: Value, directive: Directive): string {
  const { verb, width = 0, flags } = directive
  if (verb === 'T') return pad(typeName(value), directive)
  const isComposite = typeof value === 'object'
  if (isComposite && verb !== 'p')
    return formatComposite(value, (item) => formatValue(item, directive))
  const text = formatScalar(value, directive)
  if (text === undefined) return `%!${verb}(${typeName(value)}=${formatDefault(value)})`
  const isNumber = typeof value === 'bigint' || typeof value === 'number'
  const signed = isNumber ? withSign(text, flags) : text
  if (!flags.includes('0') || flags.includes('-') || !isNumber) return pad(signed, directive)
  const [sign = ''] = /^[-+ ]?/.exec(signed) ?? []
  return sign + signed.slice(sign.length).padStart(width - sign.length, '0')
}

function withSign(text: string, flags: string): string {
  if (text.startsWith('-')) return text
  if (flags.includes('+')) return `+${text}`
  return flags.includes(' ') ? ` ${text}` : text
}

/** Pads text to the directive's width, which counts characters rather than bytes. */
function pad(text: string, { width = 0, flags }: Directive): string {
  const fill = ' '.repeat(Math.max(0, width - Array.from(fromByteString(text)).length))
  return flags.includes('-') ? text + fill : fill + text
}

function formatScalar(value: Value, directive: Directive): string | undefined {
  const { verb } = directive
  if (value === undefined) return verb === 'v' ? '<nil>' : undefined
  if (typeof value === 'boolean') return verb === 'v' || verb === 't' ? String(value) : undefined
  if (typeof value === 'string') return formatString(value, directive)
  if (typeof value === 'bigint') return formatInteger(value, directive)
  if (typeof value !== 'number') return undefined
  if (!'vgGeEfF'.includes(verb)) return undefined
  const text = formatFloat(value, verb.toLowerCase(), directive.precision)
  return verb === 'G' || verb === 'E' ? text.toUpperCase() : text
}

function formatString(value: string, { verb, precision, flags }: Directive): string | undefined {
  const truncated =
    precision === undefined
      ? value
      : toByteString(Array.from(fromByteString(value)).slice(0, precision).join(''))
  switch (verb) {
    case 'v':
      return flags.includes('#') ? quote(truncated) : truncated
    case 's':
      return truncated
    case 'q':
      return quote(truncated)
    case 'x':
    case 'X': {
      const bytes = Buffer.from(value.slice(0, precision), 'latin1').toString('hex')
      const text = flags.includes(' ') ? bytes.replaceAll(/..(?=.)/g, '$& ') : bytes
      return verb === 'X' ? text.toUpperCase() : text
    }
    default:
      return undefined
  }
}

const BASES: Readonly<Record<string, readonly [base: number, prefix: string]>> = {
  v: [10, ''],
  d: [10, ''],
  b: [2, '0b'],
  o: [8, '0'],
  O: [8, '0o'],
  x: [16, '0x'],
  X: [16, '0x'],
}

function formatInteger(
  value: bigint,
  { verb, precision = 0, flags }: Directive,
): string | undefined {
  if (verb === 'c') return encodeCodePoint(Number(value))
  if (verb === 'q') return quote(encodeCodePoint(Number(value)), "'")
  if (verb === 'U') return `U+${value.toString(16).toUpperCase().padStart(4, '0')}`
  const radix = Object.hasOwn(BASES, verb) ? BASES[verb] : undefined
  if (radix === undefined) return undefined
  const [base, basePrefix] = radix
  const prefix = flags.includes('#') || verb === 'O' ? basePrefix : ''
  const digits = (value < 0n ? -value : value).toString(base).padStart(precision, '0')
  const text = (value < 0n ? '-' : '') + prefix + digits
  return verb === 'X' ? text.toUpperCase() : text
}

/** Formats a float. Any verb other than `e` or `f` is treated as `g`. */
function formatFloat(value: number, verb: string, precision?: number): string {
  const digits = Math.min(precision ?? 6, PRECISION_MAX)
  if (verb === 'e') return twoDigitExponent(value.toExponential(digits))
  if (verb === 'f') return value.toFixed(digits)
  const short =
    precision === undefined
      ? value.toExponential()
      : value.toExponential(Math.max(0, digits - 1)).replace(/\.?0+(?=e)/, '')
  const [mantissa = '', exponentText = ''] = short.split('e')
  const exponent = Number(exponentText)
  const threshold = precision === undefined ? SCIENTIFIC_EXPONENT_MIN : Math.max(1, digits)
  if (exponent < -4 || exponent >= threshold) return twoDigitExponent(short)
  const decimals = Math.max(0, mantissa.replace(/^-?\d\.?/, '').length - exponent)
  return value.toFixed(Math.min(decimals, PRECISION_MAX))
}

function twoDigitExponent(text: string): string {
  return text.replace(/e([-+])(\d)$/, 'e$10$2')
}

function typeName(value: Value): string {
  if (value === undefined) return '<nil>'
  if (typeof value === 'bigint') return 'int'
  if (typeof value === 'number') return 'float64'
  if (typeof value === 'boolean') return 'bool'
  if (typeof value === 'string') return 'string'
  if (isMap(value)) return 'map[string]string'
  return isList(value) ? '[]string' : 'struct'
}
