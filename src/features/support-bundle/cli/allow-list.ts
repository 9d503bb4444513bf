/**
 * Building blocks for allow-lists. A field that no list names is dropped, so one that a later
 * release adds to a response stays out of the bundle until someone has decided that it is safe.
 */
import type { Redactor } from './redactor.ts'

/** Returns the part of a JSON value that may be in a bundle, or undefined. */
export type AllowList = (value: unknown, redactor: Redactor) => unknown

/** Applies `list` to a value, or to each item of an array. */
function each(list: AllowList): AllowList {
  const apply: AllowList = (value, redactor) =>
    Array.isArray(value) ? value.map((item) => apply(item, redactor)) : list(value, redactor)
  return apply
}

/** Converts strings, and drops everything else. */
export function strings(convert: (text: string, redactor: Redactor) => unknown): AllowList {
  return each((value, redactor) =>
    typeof value === 'string' ? convert(value, redactor) : undefined,
  )
}

/** Keeps strings, numbers and booleans, but no objects. */
export const scalar: AllowList = each((value, redactor) => {
  if (typeof value === 'string') return redactor.keep(value)
  return typeof value === 'object' ? undefined : value
})

export const hidden: AllowList = strings((text, redactor) => redactor.hide(text))

/** Keeps each key of an object for which `select` returns a list. */
export function entries(select: (key: string, value: unknown) => AllowList | undefined): AllowList {
  return each((object, redactor) => {
    if (typeof object !== 'object' || object === null) return undefined
    const kept = Object.entries(object).map(([key, value]) => [
      key,
      select(key, value)?.(value, redactor),
    ])
    return Object.fromEntries(kept)
  })
}

/**
 * Keeps the named fields of an object.
 * @param scalars field names, separated by white space
 */
export function fields(
  scalars: string,
  nested: Readonly<Record<string, AllowList>> = {},
): AllowList {
  const names = scalars.match(/\S+/g) ?? []
  const lists = new Map([
    ...names.map((name) => [name, scalar] as const),
    ...Object.entries(nested),
  ])
  return entries((key) => lists.get(key))
}
