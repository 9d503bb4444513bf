/**
 * Kinds of values that members of a stack file have, as schemas. All single values come as texts
 * (`document.ts`); null is what stands behind a name without a value, and counts as not written.
 */
import { z } from 'zod'
import type { core } from 'zod'
import { parseBytes, parseDuration } from '../formats/quantity.ts'
import { shellWords } from '../formats/shell-words.ts'

/** How far a name may be from a known one to be taken for a slip. */
const SLIP_EDITS_MAX = 2

/** A text that cannot be read; `listOf` adds where it stands. */
export class FormError extends Error {
  override readonly name = 'FormError'
}

/** A schema of texts whose reader throws `FormError`. */
export function read<T>(reader: (text: string) => T): z.ZodPipe<z.ZodString, z.ZodTransform<T>> {
  return z.string().transform((text, context): T => {
    try {
      return reader(text)
    } catch (error) {
      if (!(error instanceof FormError)) throw error
      context.addIssue({ code: 'custom', message: error.message })
      return z.NEVER
    }
  })
}

export const text = z.string()

export const integer = read((given) => {
  const value = /^[-+]?\d+$/.test(given.trim()) ? Number(given) : NaN
  if (Number.isSafeInteger(value)) return value
  throw new FormError(`must be a whole number, not "${given}"`)
})

export const count = read((given) => {
  const value = /^\+?\d+$/.test(given.trim()) ? Number(given) : NaN
  if (Number.isSafeInteger(value)) return value
  throw new FormError(`must be a whole number from 0, not "${given}"`)
})

export const ratio = read((given) => {
  const value = given.trim() === '' ? NaN : Number(given)
  if (value >= 0 && value <= 1) return value
  throw new FormError(`must be between 0 and 1, not "${given}"`)
})

/** As YAML 1.1 has them. */
export const flag = read((given) => {
  if (/^(?:y|yes|true|on)$/i.test(given)) return true
  if (/^(?:n|no|false|off)$/i.test(given)) return false
  throw new FormError(`must be true or false, not "${given}"`)
})

/** Nanoseconds. */
export const duration = read((given) => {
  const value = parseDuration(given.trim())
  if (!Number.isNaN(value)) return value
  throw new FormError(`must be a duration such as 1m30s, not "${given}"`)
})

/** Bytes. */
export const size = read((given) => {
  const value = parseBytes(given.trim())
  if (!Number.isNaN(value)) return value
  throw new FormError(`must be a size such as 512m, not "${given}"`)
})

export const texts = z.array(z.string())

/** A text, or a list of some. */
export const textOrList = z.preprocess(
  (value) => (typeof value === 'string' ? [value] : value),
  texts,
)

/** A command as a line or as a list. */
export const command = z.preprocess((value, context) => {
  if (typeof value !== 'string') return value
  const words = shellWords(value)
  if (words === undefined) {
    context.addIssue({ code: 'custom', message: 'a quote is not closed' })
  }
  return words ?? []
}, texts)

/** `{a: 1}` or `[a=1]`; a name without a value has null. */
export const variables = z.preprocess(
  (value) => (Array.isArray(value) ? pairs(value, '=') : value),
  z.record(z.string(), z.string().nullable()),
)

/** The same where a name without a value has an empty one. */
export const labels = variables.transform((found) =>
  Object.fromEntries(Object.entries(found).map(([name, value]) => [name, value ?? ''])),
)

function pairs(items: readonly unknown[], separator: string): unknown {
  const wrong = items.find((item) => typeof item !== 'string')
  if (wrong !== undefined) return wrong
  return Object.fromEntries(
    items.map((item) => {
      const [name = '', ...value] = String(item).split(separator)
      return [name, value.length === 0 ? null : value.join(separator)]
    }),
  )
}

/** A mapping with these members, none of them needed, and `x-…`. */
export function members<S extends z.ZodRawShape>(
  shape: S,
): z.ZodPreprocess<z.ZodObject<{ [K in keyof S]: z.ZodExactOptional<S[K]> }>> {
  const known = Object.keys(shape)
  const schema = z.object(shape).exactPartial()
  return z.preprocess((value, context) => {
    if (typeof value !== 'object' || value === null || Array.isArray(value)) return value
    for (const name of Object.keys(value)) {
      if (known.includes(name) || name.startsWith('x-')) continue
      const message = `is no option here${slipText(name, known)}`
      context.addIssue({ code: 'custom', path: [name], message })
    }
    return Object.fromEntries(Object.entries(value).filter(([, member]) => member !== null))
  }, schema)
}

function slipText(name: string, known: readonly string[]): string {
  const near = known.find((one) => edits(name.toLowerCase(), one) <= SLIP_EDITS_MAX)
  return near === undefined ? '' : `; is "${near}" meant?`
}

/** How many letters must be changed, added or removed to make `a` of `b`. */
function edits(a: string, b: string): number {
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

/** A list whose entries are texts in a short form, which may mean several, or mappings. */
export function listOf<T>(
  short: (text: string) => readonly T[],
  long: z.ZodType<T>,
): z.ZodPipe<z.ZodArray<z.ZodUnknown>, z.ZodTransform<T[], unknown[]>> {
  return z.array(z.unknown()).transform((items, context): T[] =>
    items.flatMap((item, index) => {
      const result = (typeof item === 'string' ? read(short) : long).safeParse(item)
      if (result.success) return result.data
      for (const issue of result.error.issues) {
        context.addIssue({
          code: 'custom',
          path: [index, ...issue.path],
          message: issueText(issue),
        })
      }
      return []
    }),
  )
}

const KINDS: Readonly<Record<string, string>> = {
  string: 'one value',
  array: 'a list',
  record: 'a mapping',
  object: 'a mapping',
}

/** What is wrong with a value, without its place. */
export function issueText(issue: core.$ZodIssue): string {
  if (issue.code === 'invalid_type') return `must be ${KINDS[issue.expected] ?? issue.expected}`
  if (issue.code === 'invalid_value') return `must be one of ${issue.values.join(', ')}`
  return issue.message
}
