/**
 * What unquoted values of YAML mean, and what numbers look like as text. Both as in Docker's tools,
 * so that a stack file gives the same containers whichever tool deploys it: `0440` is 288 and
 * `1.10` is 1.1. Source: gopkg.in/yaml.v3 `resolve.go`, Go `strconv`, in their behaviour.
 */

/** A value as it was written: what its type is decides who reads it. */
type ScalarValue = string | number | boolean | null

/** A value, and how it reads where a text is wanted; null: there is none. */
export interface Scalar {
  readonly value: ScalarValue
  readonly text: string | null
}

const WORDS: ReadonlyMap<string, boolean | null> = new Map([
  ...['', '~', 'null', 'Null', 'NULL'].map((word) => [word, null] as const),
  ...['true', 'True', 'TRUE'].map((word) => [word, true] as const),
  ...['false', 'False', 'FALSE'].map((word) => [word, false] as const),
])

const FLOAT = /^[-+]?(?:\.\d+|\d+(?:\.\d*)?)(?:[eE][-+]?\d+)?$/
const DECIMAL = /^[-+]?(?:0|[1-9]\d*)$/
/** Other bases, by what stands before the digits. */
const BASES = [
  { digits: /^([-+]?)0x([\da-f]+)$/i, radix: 16 },
  { digits: /^([-+]?)0b([01]+)$/i, radix: 2 },
  { digits: /^([-+]?)0o?([0-7]+)$/i, radix: 8 },
] as const

/** Go writes an exponent from 1e+06 on, and below 0.0001. */
const EXPONENT_MAX = 5
const EXPONENT_MIN = -4

/** What an unquoted text means. */
export function plainScalar(source: string): Scalar {
  const word = WORDS.get(source)
  if (word !== undefined) return { value: word, text: word === null ? null : String(word) }
  const digits = source.replaceAll('_', '')
  if (!/^[-+.\d]/.test(source)) return { value: source, text: source }
  const whole = wholeNumber(digits)
  if (whole !== undefined) return { value: Number(whole), text: String(whole) }
  if (!FLOAT.test(digits)) return { value: source, text: source }
  return { value: Number(digits), text: floatText(Number(digits)) }
}

function wholeNumber(text: string): bigint | undefined {
  if (DECIMAL.test(text)) {
    const value = BigInt(text.replace('+', ''))
    return value < 2n ** 64n ? value : undefined
  }
  for (const { digits, radix } of BASES) {
    const [, sign, found] = digits.exec(text) ?? []
    if (found !== undefined) return BigInt(parseInt(found, radix)) * (sign === '-' ? -1n : 1n)
  }
  return undefined
}

/** A number with a fraction or an exponent, as Go prints it. */
function floatText(value: number): string {
  const [mantissa = '', power = ''] = value.toExponential().split('e')
  const exponent = Number(power)
  if (exponent >= EXPONENT_MIN && exponent <= EXPONENT_MAX) return String(value)
  const sign = exponent < 0 ? '-' : '+'
  return `${mantissa}e${sign}${String(Math.abs(exponent)).padStart(2, '0')}`
}
