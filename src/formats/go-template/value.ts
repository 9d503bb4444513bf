/**
 * What templates work with. Texts are bytes, as in Go: each character of a string here is one byte,
 * so a secret that is no UTF-8 comes through a template unharmed.
 */

/** `bigint` is Go's int, `number` its float64, a `Map` a map, any other object a struct. */
export type Value =
  | string
  | bigint
  | number
  | boolean
  | undefined
  | readonly Value[]
  | ReadonlyMap<string, Value>
  | { readonly [field: string]: Value }

/** Why a template cannot be expanded. Quotes neither its text nor any value: both may be secret. */
export class TemplateFault extends Error {}

/** The bytes of a text. */
export function bytesOf(text: string): string {
  return Buffer.from(text, 'utf8').toString('latin1')
}

/** The text of bytes. */
export function textOf(bytes: string): string {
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

/** The entries of a map in the order of Go's templates. */
export function sortedEntries(map: ReadonlyMap<string, Value>): [string, Value][] {
  return [...map].toSorted(([one], [other]) => (one < other ? -1 : 1))
}

/** Whether `if` takes it for true: what is zero or empty is not. */
export function isTrue(value: Value): boolean {
  if (isMap(value)) return value.size > 0
  if (isList(value)) return value.length > 0
  return Boolean(value)
}
