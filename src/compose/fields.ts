/**
 * Schemas for the value types in a stack file. Every scalar arrives as a string (see
 * `document.ts`). A key without a value is null, which is treated as if the key were missing.
 */
import * as z from 'zod'
import type { core } from 'zod'
import { parseBytes, parseDuration } from '../formats/quantity.ts'
import { shellWords } from '../formats/shell-words.ts'
import { RESERVED_KEY_RULE, findReservedKey } from '../base/reserved-key.ts'
import { issueText } from '../base/schema-issues.ts'

/** Maximum edit distance at which an unknown key is treated as a typo of a known one. */
const TYPO_DISTANCE_MAX = 2

/** The error thrown for a string that cannot be parsed. `listOf` adds the entry's position. */
export class ParseError extends Error {
  override readonly name = 'ParseError'
}

/** Builds a string schema from a parser that throws `ParseError`. */
export function parsedString<T>(
  parse: (text: string) => T,
): z.ZodPipe<z.ZodString, z.ZodTransform<T>> {
  return z.string().transform((text, context): T => {
    try {
      return parse(text)
    } catch (error) {
      if (!(error instanceof ParseError)) throw error
      context.addIssue({ code: 'custom', message: error.message })
      return z.NEVER
    }
  })
}

export const text = z.string()

export const integer = parsedString((input) => {
  const value = /^[-+]?\d+$/.test(input.trim()) ? Number(input) : NaN
  if (Number.isSafeInteger(value)) return value
  throw new ParseError(`must be an integer, not "${input}"`)
})

export const count = parsedString((input) => {
  const value = /^\+?\d+$/.test(input.trim()) ? Number(input) : NaN
  if (Number.isSafeInteger(value)) return value
  throw new ParseError(`must be a non-negative integer, not "${input}"`)
})

export const ratio = parsedString((input) => {
  const value = input.trim() === '' ? NaN : Number(input)
  if (value >= 0 && value <= 1) return value
  throw new ParseError(`must be between 0 and 1, not "${input}"`)
})

/** A boolean in any of the YAML 1.1 spellings. */
export const flag = parsedString((input) => {
  if (/^(?:y|yes|true|on)$/i.test(input)) return true
  if (/^(?:n|no|false|off)$/i.test(input)) return false
  throw new ParseError(`must be true or false, not "${input}"`)
})

/** A duration, parsed to nanoseconds. */
export const duration = parsedString((input) => {
  const value = parseDuration(input.trim())
  if (!Number.isNaN(value)) return value
  throw new ParseError(`must be a duration such as 1m30s, not "${input}"`)
})

/** A size, parsed to bytes. */
export const size = parsedString(parseSize)

/** A size, or -1 for no limit. */
export const sizeOrUnlimited = parsedString((input) =>
  input.trim() === '-1' ? -1 : parseSize(input),
)

function parseSize(input: string): number {
  const value = parseBytes(input.trim())
  if (!Number.isNaN(value)) return value
  throw new ParseError(`must be a size such as 512m, not "${input}"`)
}

export const stringList = z.array(z.string())

/** A string or a list of strings. */
export const stringOrList = z.preprocess(
  (value) => (typeof value === 'string' ? [value] : value),
  stringList,
)

/** A command, either as a shell-style string or as a list. */
export const command = z.preprocess((value, context) => {
  if (typeof value !== 'string') return value
  const words = shellWords(value)
  if (words === undefined) {
    context.addIssue({ code: 'custom', message: 'unterminated quote' })
  }
  return words ?? []
}, stringList)

/** `{a: 1}` or `[a=1]`. A name without a value maps to null. */
export const variables = z.preprocess(
  (value, context) => {
    const pairs = Array.isArray(value) ? parsePairs(value, '=') : value
    if (findReservedKey(pairs) !== undefined) {
      context.addIssue({ code: 'custom', message: RESERVED_KEY_RULE })
    }
    return pairs
  },
  z.record(z.string(), z.string().nullable()),
)

/** Like `variables`, except that a name without a value maps to an empty string. */
export const labels = variables.transform((found) =>
  Object.fromEntries(Object.entries(found).map(([name, value]) => [name, value ?? ''])),
)

function parsePairs(items: readonly unknown[], separator: string): unknown {
  const invalid = items.find((item) => typeof item !== 'string')
  if (invalid !== undefined) return invalid
  return Object.fromEntries(
    items.map((item) => {
      const [name = '', ...value] = String(item).split(separator)
      return [name, value.length === 0 ? null : value.join(separator)]
    }),
  )
}

/** A mapping with the given keys, all of them optional. Extension keys (`x-…`) are also allowed. */
export function mapping<S extends z.ZodRawShape>(
  shape: S,
): z.ZodPreprocess<z.ZodObject<{ [K in keyof S]: z.ZodExactOptional<S[K]> }>> {
  const validKeys = Object.keys(shape)
  const schema = z.object(shape).exactPartial()
  return z.preprocess((value, context) => {
    if (typeof value !== 'object' || value === null || Array.isArray(value)) return value
    for (const name of Object.keys(value)) {
      if (validKeys.includes(name) || name.startsWith('x-')) continue
      const message = `unknown option${typoHint(name, validKeys)}`
      context.addIssue({ code: 'custom', path: [name], message })
    }
    return Object.fromEntries(Object.entries(value).filter(([, member]) => member !== null))
  }, schema)
}

function typoHint(name: string, validKeys: readonly string[]): string {
  const similar = validKeys.find(
    (candidate) => editDistance(name.toLowerCase(), candidate) <= TYPO_DISTANCE_MAX,
  )
  return similar === undefined ? '' : `; did you mean "${similar}"?`
}

/** Levenshtein distance between `a` and `b`. */
function editDistance(a: string, b: string): number {
  let row = Array.from({ length: b.length + 1 }, (_, index) => index)
  for (const [i, letter] of Array.from(a).entries()) {
    const next = [i + 1]
    for (const [j, other] of Array.from(b).entries()) {
      const change = (row[j] ?? 0) + (letter === other ? 0 : 1)
      next.push(Math.min(change, (row[j + 1] ?? 0) + 1, (next[j] ?? 0) + 1))
    }
    row = next
  }
  return row[b.length] ?? 0
}

/**
 * A list whose entries use either the short syntax (a string, which may expand to several entries)
 * or the long syntax (a mapping, which may do the same).
 */
export function listOf<T>(
  short: (text: string) => readonly T[],
  long: z.ZodType<T | readonly T[]>,
): z.ZodPipe<z.ZodArray<z.ZodUnknown>, z.ZodTransform<T[], unknown[]>> {
  return z.array(z.unknown()).transform((items, context): T[] =>
    items.flatMap((item, index) => {
      const result = (typeof item === 'string' ? parsedString(short) : long).safeParse(item)
      if (result.success) return result.data
      for (const issue of result.error.issues) {
        context.addIssue({
          code: 'custom',
          path: [index, ...issue.path],
          message: describeIssue(issue),
        })
      }
      return []
    }),
  )
}

const TYPE_DESCRIPTIONS: Readonly<Record<string, string>> = {
  string: 'a single value',
  array: 'a list',
  record: 'a mapping',
  object: 'a mapping',
}

/** Describes a validation issue, without its location. */
export function describeIssue(issue: core.$ZodIssue): string {
  if (issue.code === 'invalid_type')
    return `must be ${TYPE_DESCRIPTIONS[issue.expected] ?? issue.expected}`
  if (issue.code === 'invalid_value') return `must be one of ${issue.values.join(', ')}`
  return issueText(issue)
}
