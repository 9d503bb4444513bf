/** The built-in template functions. Source: Go, package `text/template`, "Functions". */
import type { TemplateFunction } from './evaluator.ts'
import { print, printFormat, printLine } from './printing.ts'
import { TemplateError, isList, isMap, isTrue, fromByteString, type Value } from './value.ts'

const ARITY_MAX = 1_000

/** `and` and `or` are listed only so that they parse; the evaluator implements them. */
export const FUNCTIONS: ReadonlyMap<string, TemplateFunction> = new Map(
  Object.entries({
    and: { arity: [1, ARITY_MAX], call: (...values) => values.at(-1) },
    or: { arity: [1, ARITY_MAX], call: (...values) => values.at(-1) },
    not: { arity: [1, 1], call: (value) => !isTrue(value) },
    len: { arity: [1, 1], call: lengthOf },
    index: { arity: [1, ARITY_MAX], call: (value, ...keys) => keys.reduce(indexInto, value) },
    slice: { arity: [1, 3], call: sliceValue },
    print: { arity: [0, ARITY_MAX], call: print },
    println: { arity: [0, ARITY_MAX], call: printLine },
    printf: { arity: [1, ARITY_MAX], call: printFormat },
    html: {
      arity: [0, ARITY_MAX],
      call: (...values) => escapeWith(print(...values), HTML_ESCAPES),
    },
    js: {
      arity: [0, ARITY_MAX],
      call: (...values) => escapeWith(print(...values), JAVASCRIPT_ESCAPES),
    },
    urlquery: { arity: [0, ARITY_MAX], call: (...values) => escapeUrlQuery(print(...values)) },
    eq: {
      arity: [2, ARITY_MAX],
      call: (left, ...others) => others.some((right) => isEqual(left, right)),
    },
    ne: { arity: [2, 2], call: (left, right) => !isEqual(left, right) },
    lt: { arity: [2, 2], call: isLess },
    le: { arity: [2, 2], call: (left, right) => !isLess(right, left) },
    gt: { arity: [2, 2], call: (left, right) => isLess(right, left) },
    ge: { arity: [2, 2], call: (left, right) => !isLess(left, right) },
  } satisfies Readonly<Record<string, TemplateFunction>>),
)

function lengthOf(value: Value): bigint {
  if (typeof value === 'string' || isList(value)) return BigInt(value.length)
  if (isMap(value)) return BigInt(value.size)
  throw new TemplateError('len requires a string, list or map')
}

/** Implements `index`. As in Go, a missing map key yields the empty value. */
export function indexInto(value: Value, key: Value): Value {
  if (isMap(value)) {
    if (typeof key === 'string') return value.get(key) ?? ''
    throw new TemplateError('a map key must be a string')
  }
  const isString = typeof value === 'string'
  if (!isString && !isList(value)) throw new TemplateError('index requires a string, list or map')
  const at = checkIndex(key, value.length - 1)
  return isString ? BigInt(value.charCodeAt(at)) : value[at]
}

function sliceValue(value: Value, from: Value = 0n, to?: Value): Value {
  if (typeof value !== 'string' && !isList(value)) {
    throw new TemplateError('slice requires a string or list')
  }
  const end = to === undefined ? value.length : checkIndex(to, value.length)
  return value.slice(checkIndex(from, end), end)
}

function checkIndex(value: Value, last: number): number {
  if (typeof value !== 'bigint') throw new TemplateError('an index must be an integer')
  if (value < 0n || value > BigInt(last)) throw new TemplateError('index out of range')
  return Number(value)
}

function isEqual(left: Value, right: Value): boolean {
  if (typeof left === 'object' || typeof right === 'object') {
    throw new TemplateError('only simple values can be compared')
  }
  if (left === undefined || right === undefined) return left === right
  if (typeof left !== typeof right)
    throw new TemplateError('cannot compare values of different types')
  return left === right
}

function isLess(left: Value, right: Value): boolean {
  if (typeof left === 'string' && typeof right === 'string') return left < right
  if (typeof left === 'bigint' && typeof right === 'bigint') return left < right
  if (typeof left === 'number' && typeof right === 'number') return left < right
  throw new TemplateError('these values cannot be ordered')
}

const HTML_ESCAPES: Readonly<Record<string, string>> = {
  '"': '&#34;',
  "'": '&#39;',
  '&': '&amp;',
  '<': '&lt;',
  '>': '&gt;',
  '\0': '\xef\xbf\xbd',
}

const JAVASCRIPT_ESCAPES: Readonly<Record<string, string>> = {
  '\\': String.raw`\\`,
  "'": String.raw`\'`,
  '"': String.raw`\"`,
  '<': String.raw`\u003C`,
  '>': String.raw`\u003E`,
  '&': String.raw`\u0026`,
  '=': String.raw`\u003D`,
  ...Object.fromEntries(
    Array.from({ length: 32 }, (_, code) => {
      const digits = code.toString(16).toUpperCase().padStart(4, '0')
      return [String.fromCodePoint(code), `\\u${digits}`]
    }),
  ),
}

function escapeWith(text: string, escapes: Readonly<Record<string, string>>): string {
  return text.replaceAll(/[^]/g, (character) => escapes[character] ?? character)
}

function escapeUrlQuery(bytes: string): string {
  return new URLSearchParams([['', fromByteString(bytes)]]).toString().slice(1)
}
