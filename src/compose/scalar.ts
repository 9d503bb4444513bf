/**
 * Resolves unquoted YAML scalars and converts numbers back to text. Both follow Docker's tools, so
 * that a stack file produces the same containers whichever tool deploys it: `0440` is 288 and
 * `1.10` is 1.1. The behaviour follows gopkg.in/yaml.v3 `resolve.go` and Go's `strconv`.
 */

/** A scalar with the type that YAML infers. The schema that reads it decides the final type. */
type ScalarValue = string | number | boolean | null

/** A scalar and its string form, which is null if there is no value. */
export interface Scalar {
  readonly value: ScalarValue
  readonly text: string | null
}

const KEYWORDS: ReadonlyMap<string, boolean | null> = new Map([
  ...['', '~', 'null', 'Null', 'NULL'].map((word) => [word, null] as const),
  ...['true', 'True', 'TRUE'].map((word) => [word, true] as const),
  ...['false', 'False', 'FALSE'].map((word) => [word, false] as const),
])

const FLOAT = /^[-+]?(?:\.\d+|\d+(?:\.\d*)?)(?:[eE][-+]?\d+)?$/
const DECIMAL = /^[-+]?(?:0|[1-9]\d*)$/
/** Non-decimal integers, by prefix. */
const BASES = [
  { digits: /^([-+]?)0x([\da-f]+)$/i, prefix: '0x' },
  { digits: /^([-+]?)0b([01]+)$/i, prefix: '0b' },
  { digits: /^([-+]?)0o?([0-7]+)$/i, prefix: '0o' },
] as const

/** Go uses exponent notation from 1e+06 upwards and below 0.0001. */
const EXPONENT_MAX = 5
const EXPONENT_MIN = -4

/** Resolves an unquoted scalar to its value. */
export function parsePlainScalar(source: string): Scalar {
  const word = KEYWORDS.get(source)
  if (word !== undefined) return { value: word, text: word === null ? null : String(word) }
  const digits = source.replaceAll('_', '')
  if (!/^[-+.\d]/.test(source)) return { value: source, text: source }
  const integer = parseInteger(digits)
  if (integer !== undefined) return { value: Number(integer), text: String(integer) }
  if (!FLOAT.test(digits)) return { value: source, text: source }
  return { value: Number(digits), text: formatFloat(Number(digits)) }
}

function parseInteger(text: string): bigint | undefined {
  if (DECIMAL.test(text)) {
    const value = BigInt(text.replace('+', ''))
    return value < 2n ** 64n ? value : undefined
  }
  for (const { digits, prefix } of BASES) {
    const [, sign, found] = digits.exec(text) ?? []
    if (found !== undefined) return BigInt(prefix + found) * (sign === '-' ? -1n : 1n)
  }
  return undefined
}

/** Formats a floating-point number as Go does. */
function formatFloat(value: number): string {
  if (Object.is(value, -0)) return '-0'
  const [mantissa = '', power = ''] = value.toExponential().split('e')
  const exponent = Number(power)
  if (exponent >= EXPONENT_MIN && exponent <= EXPONENT_MAX) return String(value)
  const sign = exponent < 0 ? '-' : '+'
  return `${mantissa}e${sign}${String(Math.abs(exponent)).padStart(2, '0')}`
}
