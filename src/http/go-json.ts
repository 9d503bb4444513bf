/**
 * Reads JSON by the rules of Go's `encoding/json`, on which Docker's clients rely. Field names are
 * matched case-insensitively (Docker's SDK for Python sends `{"Mode":{"global":{}}}`), and `null`
 * means that a field is not set. The request's zod schema defines the known fields. Like Docker,
 * Skein drops unknown fields, which would otherwise be returned to clients that reject them. A
 * record in the schema is a user-defined map, whose keys are preserved exactly.
 *
 * Source: `encoding/json/decode.go`, `fold.go`.
 */
import type { z } from 'zod'
import { isRecord, type PlainRecord } from '../store/plain-value.ts'

type Schema = z.core.$ZodType
type Definition = z.core.$ZodTypes['_zod']['def']
type Shape = Readonly<Record<string, Schema>>

/** The zero value that replaces a `null` element of a list or map, by element type. */
const ZERO_VALUES: Partial<Record<Definition['type'], unknown>> = {
  string: '',
  number: 0,
  boolean: false,
  object: {},
  record: {},
  array: [],
}

/**
 * Returns the value with its field names spelled as in the schema. Type checking is left to the
 * schema.
 */
export function readAsGo(schema: Schema, value: unknown): unknown {
  return value === null ? ZERO_VALUES[definitionOf(schema).type] : read(schema, value, undefined)
}

/** Matches a `ForceUpdate` too long for a JavaScript number. Some clients use a timestamp there. */
const LONG_COUNTER = /"ForceUpdate"\s*:\s*\d{16}/i

/**
 * Parses JSON, but keeps a very long `ForceUpdate` as a string. No digits may be lost, because
 * clients add 1 to the value that they read.
 * @throws SyntaxError
 */
export function parseJson(text: string): unknown {
  if (!LONG_COUNTER.test(text)) return JSON.parse(text) as unknown
  return JSON.parse(text, reviveLongCounter) as unknown
}

/**
 * A `JSON.parse` reviver that returns the source text of a very long `ForceUpdate`. `context` is
 * optional because TypeScript's type for `JSON.parse` does not include that argument yet.
 */
function reviveLongCounter(
  name: string,
  value: unknown,
  context?: { readonly source?: string },
): unknown {
  const isLong = typeof value === 'number' && !Number.isSafeInteger(value)
  return isLong && /^forceupdate$/i.test(name) ? (context?.source ?? value) : value
}

/**
 * Normalises one value. `before` is the value that was already read under another spelling of the
 * same field name. As in Go, the two are merged.
 */
function read(schema: Schema, value: unknown, before: unknown): unknown {
  const definition = definitionOf(schema)
  if (definition.type === 'array' && Array.isArray(value)) {
    return value.map((element) => readAsGo(definition.element, element))
  }
  if (!isRecord(value)) return value
  const earlier = isRecord(before) ? before : {}
  if (definition.type === 'object') return readFields(definition.shape, value, earlier)
  if (definition.type !== 'record') return value
  const entries = Object.entries(value).map(
    ([key, element]) => [key, readAsGo(definition.valueType, element)] as const,
  )
  return { ...earlier, ...Object.fromEntries(entries) }
}

function readFields(shape: Shape, value: PlainRecord, earlier: PlainRecord): PlainRecord {
  const fields = new Map(Object.entries(earlier))
  for (const [written, fieldValue] of Object.entries(value)) {
    const name = findFieldName(shape, written)
    const schema = name === undefined ? undefined : shape[name]
    if (name === undefined || schema === undefined) continue
    if (fieldValue === null) {
      // `null` clears a list, a map or a pointer, and leaves any other value unchanged.
      if (typeof fields.get(name) === 'object') fields.delete(name)
    } else if (fieldValue === '' && isEnumWithoutEmpty(schema)) {
      fields.delete(name)
    } else {
      fields.set(name, read(schema, fieldValue, fields.get(name)))
    }
  }
  return Object.fromEntries(fields)
}

/** Returns the schema's spelling of a field name. An exact match takes precedence. */
function findFieldName(shape: Shape, written: string): string | undefined {
  if (Object.hasOwn(shape, written)) return written
  const folded = fold(written)
  return Object.keys(shape).find((name) => name.length === written.length && fold(name) === folded)
}

/**
 * Folds case as Go does when one of the two strings is ASCII. Besides upper and lower case, this
 * covers the long s (U+017F) and the Kelvin sign (U+212A).
 */
function fold(name: string): string {
  return name.toLowerCase().replaceAll('\u017F', 's')
}

/** Go has no optional strings, so for an enum field the empty string means "not set". */
function isEnumWithoutEmpty(schema: Schema): boolean {
  const definition = definitionOf(schema)
  return definition.type === 'enum' && !Object.values(definition.entries).includes('')
}

/** Unwraps "optional", "default" and similar wrappers to get a schema's underlying definition. */
function definitionOf(schema: Schema): Definition {
  const {
    _zod: { def },
  } = schema as z.core.$ZodTypes
  if ('innerType' in def) return definitionOf(def.innerType)
  return def.type === 'pipe' ? definitionOf(def.out) : def
}
