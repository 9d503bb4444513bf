/**
 * JSON as Go's `encoding/json` reads it: Docker's clients rely on its rules. A member's name is
 * matched without regard to letter case (Docker's SDK for Python sends `{"Mode":{"global":{}}}`),
 * and `null` is a member that is not given. Which names there are, the zod schema of the request
 * says; others are dropped, as by Docker: kept, they would come back to clients that refuse them.
 * What the schema calls a record is a map of the user's, whose keys stay as written. Source:
 * `encoding/json/decode.go`, `fold.go`.
 */
import type { z } from 'zod'
import { isRecord } from '../../store/plain-value.ts'
import type { PlainRecord } from '../../store/plain-value.ts'

type Schema = z.core.$ZodType
type Definition = z.core.$ZodTypes['_zod']['def']
type Shape = Readonly<Record<string, Schema>>

/** What a `null` among the elements of a list or map is, by the type of the elements. */
const ZERO: Partial<Record<Definition['type'], unknown>> = {
  string: '',
  number: 0,
  boolean: false,
  object: {},
  record: {},
  array: [],
}

/**
 * The value with its members under the names that the schema has for them. Whether their types are
 * right is left to the schema.
 */
export function readAsGo(schema: Schema, value: unknown): unknown {
  return value === null ? ZERO[definitionOf(schema).type] : read(schema, value, undefined)
}

/** `ForceUpdate` with more digits than a number has: some clients take a time for the counter. */
const LONG_COUNTER = /"ForceUpdate"\s*:\s*\d{16}/i

/**
 * The value in a text, with all digits of such a counter, as a text: clients add 1 to what they are
 * shown. @throws SyntaxError
 */
export function parseJson(text: string): unknown {
  if (!LONG_COUNTER.test(text)) return JSON.parse(text) as unknown
  return JSON.parse(text, revive) as unknown
}

/** Its type does not know the third argument of revivers yet. */
function revive(name: string, value: unknown, context?: { readonly source?: string }): unknown {
  const isLong = typeof value === 'number' && !Number.isSafeInteger(value)
  return isLong && /^forceupdate$/i.test(name) ? (context?.source ?? value) : value
}

/** `before` is what the text gave under another spelling of the same name: Go merges the two. */
function read(schema: Schema, value: unknown, before: unknown): unknown {
  const definition = definitionOf(schema)
  if (definition.type === 'array' && Array.isArray(value)) {
    return value.map((element) => readAsGo(definition.element, element))
  }
  if (!isRecord(value)) return value
  const earlier = isRecord(before) ? before : {}
  if (definition.type === 'object') return readMembers(definition.shape, value, earlier)
  if (definition.type !== 'record') return value
  const entries = Object.entries(value).map(
    ([key, element]) => [key, readAsGo(definition.valueType, element)] as const,
  )
  return { ...earlier, ...Object.fromEntries(entries) }
}

function readMembers(shape: Shape, value: PlainRecord, earlier: PlainRecord): PlainRecord {
  const members = new Map(Object.entries(earlier))
  for (const [written, member] of Object.entries(value)) {
    const name = nameIn(shape, written)
    const schema = name === undefined ? undefined : shape[name]
    if (name === undefined || schema === undefined) continue
    if (member === null) {
      // It empties a list, a map or a pointer, and leaves anything else as it is.
      if (typeof members.get(name) === 'object') members.delete(name)
    } else if (member === '' && isChoice(schema)) {
      members.delete(name)
    } else {
      members.set(name, read(schema, member, members.get(name)))
    }
  }
  return Object.fromEntries(members)
}

/** The schema's name for a member; names that are exactly alike come first. */
function nameIn(shape: Shape, written: string): string | undefined {
  if (Object.hasOwn(shape, written)) return written
  const folded = fold(written)
  return Object.keys(shape).find((name) => name.length === written.length && fold(name) === folded)
}

/**
 * The same for texts that Go holds to be equal, where one is in ASCII. Beside the two cases of a
 * letter these are the long s (U+017F) and the sign for Kelvin (U+212A).
 */
function fold(name: string): string {
  return name.toLowerCase().replaceAll('\u017F', 's')
}

/** Go has no optional texts: for one of a few words, the empty one means "not chosen". */
function isChoice(schema: Schema): boolean {
  const definition = definitionOf(schema)
  return definition.type === 'enum' && !Object.values(definition.entries).includes('')
}

/** What a schema is beneath "optional", "default" and the like. */
function definitionOf(schema: Schema): Definition {
  const {
    _zod: { def },
  } = schema as z.core.$ZodTypes
  if ('innerType' in def) return definitionOf(def.innerType)
  return def.type === 'pipe' ? definitionOf(def.out) : def
}
