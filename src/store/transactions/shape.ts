/**
 * Rules for the minimum shape that stored objects and actions must have so that every replica can
 * handle them safely. The rules do not validate user input, which is the API's job. They only
 * reject data that a working node would never send, and every replica rejects it in the same way.
 * Unknown fields are accepted, because a newer node may use them. The error messages can be stored
 * in snapshots, so they are part of the format.
 */
import { isRecord } from '../plain-value.ts'

/** Maximum length of an identifier or request ID, in characters. */
const STORED_ID_LENGTH_MAX = 64

/** Returns the problem with a value, or undefined if it is valid. */
export type Rule = (value: unknown) => string | undefined

export const text: Rule = (value) => (typeof value === 'string' ? undefined : 'is not a string')
export const record: Rule = (value) => (isRecord(value) ? undefined : 'is not a record')
export const byteArray: Rule = (value) =>
  value instanceof Uint8Array ? undefined : 'is not a byte array'
export const natural: Rule = (value) =>
  Number.isSafeInteger(value) && Number(value) >= 0 ? undefined : 'is not a non-negative integer'
export const identifier: Rule = (value) =>
  typeof value === 'string' && value.length > 0 && value.length <= STORED_ID_LENGTH_MAX
    ? undefined
    : 'is not an identifier'

/** Accepts a string of at most `length` characters. */
export function textUpTo(length: number): Rule {
  return (value) => text(value) ?? (String(value).length > length ? 'is too long' : undefined)
}

/** Accepts one of the given strings. */
export function oneOf(values: readonly string[]): Rule {
  return (value) =>
    typeof value === 'string' && values.includes(value)
      ? undefined
      : `is not one of ${values.join(', ')}`
}

/** Accepts a list whose items all satisfy `rule`. */
export function listOf(rule: Rule): Rule {
  return (value) => {
    if (!Array.isArray(value)) return 'is not a list'
    for (let position = 0; position < value.length; position += 1) {
      const problem = rule(value[position])
      if (problem !== undefined) return `has an item that ${problem}`
    }
    return undefined
  }
}

/** Accepts a missing value or one that satisfies `rule`. */
export function maybe(rule: Rule): Rule {
  // Go clients send null for a missing value.
  return (value) => (value === undefined || value === null ? undefined : rule(value))
}

/** Accepts a record with at least these fields. */
export function fields(rules: Readonly<Record<string, Rule>>): Rule {
  const entries = Object.entries(rules).map(([name, rule]) => ({ name, rule }))
  return (value) => {
    if (!isRecord(value)) return 'is not a record'
    for (const { name, rule } of entries) {
      const problem = rule(value[name])
      if (problem !== undefined) return `field ${name} ${problem}`
    }
    return undefined
  }
}

/** The latest time that a `Date` can hold. */
const TIME_MS_MAX = 8.64e15

/** Wall-clock milliseconds that can be shown as a date. */
export const time: Rule = (value) =>
  natural(value) ?? (Number(value) > TIME_MS_MAX ? 'is not a time' : undefined)

/** Like {@link maybe}, for a field that may be absent but not null. */
export function optional(rule: Rule): Rule {
  return (value) => (value === undefined ? undefined : rule(value))
}
