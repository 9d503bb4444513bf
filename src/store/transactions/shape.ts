/**
 * Rules for the least shape that stored objects and actions must have for every replica's code to
 * be safe on them. Not validation of users' input, which is the API's: they refuse what no working
 * node sends, the same way everywhere. Unknown fields pass (a newer node may know them).
 */
import { isRecord } from '../plain-value.ts'

/** Longest identifier or request id, in characters. */
const STORED_ID_LENGTH_MAX = 64

/** Says what is wrong with a value, or nothing. */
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

/** One of these strings. */
export function oneOf(values: readonly string[]): Rule {
  return (value) =>
    typeof value === 'string' && values.includes(value)
      ? undefined
      : `is not one of ${values.join(', ')}`
}

/** A list of such items. */
export function listOf(rule: Rule): Rule {
  return (value) => {
    if (!Array.isArray(value)) return 'is not a list'
    for (const item of value as readonly unknown[]) {
      const wrong = rule(item)
      if (wrong !== undefined) return `has an item that ${wrong}`
    }
    return undefined
  }
}

/** Such a value, or none. */
export function maybe(rule: Rule): Rule {
  // Go's clients write null where they mean nothing.
  return (value) => (value === undefined || value === null ? undefined : rule(value))
}

/** A record with at least these fields. */
export function fields(rules: Readonly<Record<string, Rule>>): Rule {
  const entries = Object.entries(rules)
  return (value) => {
    if (!isRecord(value)) return 'is not a record'
    for (const [name, rule] of entries) {
      const wrong = rule(value[name])
      if (wrong !== undefined) return `field ${name} ${wrong}`
    }
    return undefined
  }
}
