/**
 * Prints a stack as a single file, as `docker stack config` does. Short syntax is expanded, names
 * are sorted, and strings are quoted if an older YAML parser would read them as another type.
 */
import { Document, Scalar, visit } from 'yaml'
import type { z } from 'zod'
import { formatGoDuration } from '../formats/quantity.ts'
import type { Stack } from './load.ts'
import { parsePlainScalar } from './scalar.ts'
import { stackFile } from './schema.ts'
import { isRecord } from '../base/json.ts'

type Mapping = Readonly<Record<string, unknown>>
type Schema = z.core.$ZodType
type Definition = z.core.$ZodTypes['_zod']['def']

/** Strings that YAML 1.1 reads as booleans, numbers or dates. */
const YAML_1_1_TYPES = [
  /^(?:y|yes|n|no|on|off)$/i,
  /^[-+]?\d[\d_]*(?::[0-5]?\d)+(?:\.[\d_]*)?$/,
  /^\d{4}-\d{1,2}-\d{1,2}(?:$|[Tt\s])/,
]

/** Characters that must be escaped, which requires double quotes. */
const INVISIBLE = /(?!\n)[\p{Cc}\p{Bidi_Control}\u2028\u2029]/u

/** Keys whose values are in nanoseconds. */
const DURATIONS: ReadonlySet<string> = new Set([
  'delay',
  'interval',
  'monitor',
  'start_interval',
  'start_period',
  'stop_grace_period',
  'timeout',
  'window',
])

/** Keys that are omitted when they are 0 or empty. */
const OMITTED_IF_EMPTY: ReadonlySet<string> = new Set([
  'deploy',
  'max_failure_ratio',
  'max_replicas_per_node',
  'pids',
  'placement',
  'resources',
  'rollback_config.delay',
  'rollback_config.monitor',
  'update_config.delay',
  'update_config.monitor',
])

/** Returns YAML that ends with a newline. */
export function formatStack({ extensions, dialect: _dialect, ...stack }: Stack): string {
  const sections = Object.entries(toPrintable(stackFile, stack) as Mapping).filter(
    ([, section]) => typeof section === 'string' || Object.keys(section as object).length > 0,
  )
  const document = new Document({ ...Object.fromEntries(sections), ...extensions })
  visit(document, { Scalar: (_, node) => setStyle(node) })
  return document.toString({ lineWidth: 0, singleQuote: true })
}

function setStyle(node: Scalar): void {
  const { value } = node
  if (typeof value !== 'string') return
  const looksLikeOtherType = typeof parsePlainScalar(value).value !== 'string'
  if (
    looksLikeOtherType ||
    INVISIBLE.test(value) ||
    YAML_1_1_TYPES.some((type) => type.test(value))
  ) {
    node.type = Scalar.QUOTE_DOUBLE
  } else if (value.includes('\n')) node.type = Scalar.BLOCK_LITERAL
}

/**
 * Prepares a value for printing: known keys follow the schema's order, and user-defined names are
 * sorted.
 */
function toPrintable(schema: Schema, value: unknown, path: readonly string[] = []): unknown {
  const name = path.at(-1) ?? ''
  if (typeof value === 'number') return formatNumber(name, value)
  if (!isRecord(value)) return value
  const definition = definitionOf(schema)
  if (definition.type === 'record') {
    const entries = Object.keys(value)
      .toSorted()
      .map((key) => [
        key,
        toPrintable(definition.valueType, withName(value[key], key), [...path, key]),
      ])
    return toShortForm(name, Object.fromEntries(entries) as Mapping)
  }
  if (definition.type !== 'object') return value
  const entries = Object.entries(definition.shape)
    .filter(([key]) => !isOmitted(name, key, value[key]))
    .map(([key, inner]) => [key, toPrintable(inner, value[key], [...path, key])])
  return Object.fromEntries(entries)
}

/** Prints durations with a unit, and memory sizes as strings. */
function formatNumber(name: string, value: number): string | number {
  if (DURATIONS.has(name)) return formatGoDuration(value)
  return name === 'memory' ? String(value) : value
}

/** Adds the name to an external object, because external objects are printed with their names. */
function withName(value: unknown, name: string): unknown {
  return isRecord(value) && value['external'] === true ? { name, ...value } : value
}

/** Prints `depends_on` and `ulimits` in their short syntax where possible. */
function toShortForm(name: string, mapping: Mapping): unknown {
  const values = Object.values(mapping)
  if (
    name === 'depends_on' &&
    values.every((value) => isRecord(value) && !Object.keys(value).length)
  ) {
    return Object.keys(mapping)
  }
  if (name !== 'ulimits') return mapping
  const limits = Object.entries(mapping).map(([key, limit]) => {
    return [key, isRecord(limit) && 'single' in limit ? limit['single'] : limit]
  })
  return Object.fromEntries(limits)
}

function isOmitted(parent: string, name: string, value: unknown): boolean {
  if (value === undefined || value === '') return true
  if (value === false) return name !== 'init'
  if (Array.isArray(value)) return value.length === 0 && name !== 'entrypoint'
  if (!OMITTED_IF_EMPTY.has(name) && !OMITTED_IF_EMPTY.has(`${parent}.${name}`)) return false
  return value === 0 || (isRecord(value) && Object.keys(value).length === 0)
}

/** Returns the definition of a schema, skipping wrappers and transforms. */
function definitionOf(schema: Schema): Definition {
  const {
    _zod: { def },
  } = schema as z.core.$ZodTypes
  if ('innerType' in def) return definitionOf(def.innerType)
  if (def.type !== 'pipe') return def
  const out = definitionOf(def.out)
  return out.type === 'transform' ? definitionOf(def.in) : out
}
