/**
 * The values that templates operate on. As in Go, strings are bytes: each character here is one
 * byte, so a secret that is not valid UTF-8 passes through a template unchanged.
 */

/**
 * `bigint` is Go's int, `number` is its float64, a `Map` is a map, and any other object is a
 * struct.
 */
export type Value =
  | string
  | bigint
  | number
  | boolean
  | undefined
  | readonly Value[]
  | ReadonlyMap<string, Value>
  | { readonly [field: string]: Value }

/** A template error. Its message never quotes the template or a value, since both may be secret. */
export class TemplateError extends Error {}

/** Converts a string to a byte string. */
export function toByteString(text: string): string {
  return Buffer.from(text, 'utf8').toString('latin1')
}

/** Converts a byte string to an ordinary string. */
export function fromByteString(bytes: string): string {
  return Buffer.from(bytes, 'latin1').toString('utf8')
}

export function isMap(value: Value): value is ReadonlyMap<string, Value> {
  return value instanceof Map
}

export function isList(value: Value): value is readonly Value[] {
  return Array.isArray(value)
}

export function isStruct(value: Value): value is { readonly [field: string]: Value } {
  return typeof value === 'object' && !isMap(value) && !isList(value)
}

/** Returns a map's entries sorted by key, the order that Go templates use. */
export function sortedEntries(map: ReadonlyMap<string, Value>): [string, Value][] {
  return [...map].toSorted(([left], [right]) => (left < right ? -1 : 1))
}

/** Whether `if` treats the value as true. Zero and empty values are false. */
export function isTrue(value: Value): boolean {
  if (isMap(value)) return value.size > 0
  if (isList(value)) return value.length > 0
  return Boolean(value)
}
