/**
 * A stack as one file, as `docker stack config` prints it: short forms made long, names in order,
 * quotes where a reader of an older YAML would see another type.
 */
import { Document, Scalar, visit } from 'yaml'
import type { z } from 'zod'
import type { Stack } from './load.ts'
import { plainScalar } from './scalar.ts'
import { stackFile } from './schema.ts'

type Members = Readonly<Record<string, unknown>>
type Schema = z.core.$ZodType
type Definition = z.core.$ZodTypes['_zod']['def']

/** Texts that YAML 1.1 reads as booleans, numbers or dates. */
const OLD_TYPES = [
  /^(?:y|yes|n|no|on|off)$/i,
  /^[-+]?\d[\d_]*(?::[0-5]?\d)+(?:\.[\d_]*)?$/,
  /^\d{4}-\d{1,2}-\d{1,2}(?:$|[Tt\s])/,
]

/** Characters that only a text in double quotes can show. */
const UNSEEN = /(?!\n)[\p{Cc}\p{Bidi_Control}\u2028\u2029]/u

/** Members that hold nanoseconds. */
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

/** Members that say nothing when they are 0 or have no members. */
const VOID: ReadonlySet<string> = new Set([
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

/** YAML, ended by a new line. */
export function stackText({ extensions, ...stack }: Stack): string {
  const sections = Object.entries(shown(stackFile, stack) as Members).filter(
    ([, section]) => typeof section === 'string' || Object.keys(section as object).length > 0,
  )
  const document = new Document({ ...Object.fromEntries(sections), ...extensions })
  visit(document, { Scalar: (_, node) => setStyle(node) })
  return document.toString({ lineWidth: 0, singleQuote: true })
}

function setStyle(node: Scalar): void {
  const { value } = node
  if (typeof value !== 'string') return
  const isOther = typeof plainScalar(value).value !== 'string'
  if (isOther || UNSEEN.test(value) || OLD_TYPES.some((type) => type.test(value))) {
    node.type = Scalar.QUOTE_DOUBLE
  } else if (value.includes('\n')) node.type = Scalar.BLOCK_LITERAL
}

/** A value with its members in the schema's order, and what users name in the order of names. */
function shown(schema: Schema, value: unknown, path: readonly string[] = []): unknown {
  const name = path.at(-1) ?? ''
  if (typeof value === 'number') return numberText(name, value)
  if (!isMembers(value)) return value
  const definition = definitionOf(schema)
  if (definition.type === 'record') {
    const entries = Object.keys(value)
      .toSorted()
      .map((key) => [key, shown(definition.valueType, withName(value[key], key), [...path, key])])
    return shortForm(name, Object.fromEntries(entries) as Members)
  }
  if (definition.type !== 'object') return value
  const entries = Object.entries(definition.shape)
    .filter(([key]) => !saysNothing(name, key, value[key]))
    .map(([key, inner]) => [key, shown(inner, value[key], [...path, key])])
  return Object.fromEntries(entries)
}

function isMembers(value: unknown): value is Members {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** Numbers that have a unit are printed with it, or as a text. */
function numberText(name: string, value: number): string | number {
  if (DURATIONS.has(name)) return durationText(value)
  return name === 'memory' ? String(value) : value
}

/** What is outside of the stack has its name there. */
function withName(value: unknown, name: string): unknown {
  return isMembers(value) && value['external'] === true ? { name, ...value } : value
}

/** Two mappings that are printed as people write them. */
function shortForm(name: string, members: Members): unknown {
  const values = Object.values(members)
  if (name === 'depends_on' && values.every((one) => isMembers(one) && !Object.keys(one).length)) {
    return Object.keys(members)
  }
  if (name !== 'ulimits') return members
  const limits = Object.entries(members).map(([key, limit]) => {
    return [key, isMembers(limit) && 'single' in limit ? limit['single'] : limit]
  })
  return Object.fromEntries(limits)
}

function saysNothing(parent: string, name: string, value: unknown): boolean {
  if (value === undefined || value === '') return true
  if (value === false) return name !== 'init'
  if (Array.isArray(value)) return value.length === 0
  if (!VOID.has(name) && !VOID.has(`${parent}.${name}`)) return false
  return value === 0 || (isMembers(value) && Object.keys(value).length === 0)
}

/** What a schema checks beneath its conversions. */
function definitionOf(schema: Schema): Definition {
  const {
    _zod: { def },
  } = schema as z.core.$ZodTypes
  if ('innerType' in def) return definitionOf(def.innerType)
  if (def.type !== 'pipe') return def
  const out = definitionOf(def.out)
  return out.type === 'transform' ? definitionOf(def.in) : out
}

/** Nanoseconds as Go prints them: `1m30s`, `500ms`. */
function durationText(ns: number): string {
  if (ns === 0) return '0s'
  if (ns < 1e3) return `${ns}ns`
  if (ns < 1e6) return `${ns / 1e3}µs`
  if (ns < 1e9) return `${ns / 1e6}ms`
  const hours = Math.floor(ns / 3600e9)
  const minutes = Math.floor((ns % 3600e9) / 60e9)
  const seconds = (ns % 60e9) / 1e9
  return `${hours > 0 ? `${hours}h` : ''}${hours + minutes > 0 ? `${minutes}m` : ''}${seconds}s`
}
