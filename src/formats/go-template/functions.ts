/** The functions that every template has. Source: Go, package `text/template`, "Functions". */
import type { TemplateFunction } from './evaluator.ts'
import { print, printFormat, printLine } from './printing.ts'
import { TemplateFault, isList, isMap, isTrue, textOf } from './value.ts'
import type { Value } from './value.ts'

const MANY = 1_000

/** By their names. `and` and `or` are here for their names; the evaluator knows them. */
export const FUNCTIONS: ReadonlyMap<string, TemplateFunction> = new Map(
  Object.entries({
    and: { takes: [1, MANY], call: (...values) => values.at(-1) },
    or: { takes: [1, MANY], call: (...values) => values.at(-1) },
    not: { takes: [1, 1], call: (value) => !isTrue(value) },
    len: { takes: [1, 1], call: lengthOf },
    index: { takes: [1, MANY], call: (value, ...keys) => keys.reduce(itemOf, value) },
    slice: { takes: [1, 3], call: sliceOf },
    print: { takes: [0, MANY], call: print },
    println: { takes: [0, MANY], call: printLine },
    printf: { takes: [1, MANY], call: printFormat },
    html: { takes: [0, MANY], call: (...values) => escaped(print(...values), HTML) },
    js: { takes: [0, MANY], call: (...values) => escaped(print(...values), JAVASCRIPT) },
    urlquery: { takes: [0, MANY], call: (...values) => urlQuery(print(...values)) },
    eq: {
      takes: [2, MANY],
      call: (one, ...others) => others.some((other) => isEqual(one, other)),
    },
    ne: { takes: [2, 2], call: (one, other) => !isEqual(one, other) },
    lt: { takes: [2, 2], call: isLess },
    le: { takes: [2, 2], call: (one, other) => !isLess(other, one) },
    gt: { takes: [2, 2], call: (one, other) => isLess(other, one) },
    ge: { takes: [2, 2], call: (one, other) => !isLess(one, other) },
  } satisfies Readonly<Record<string, TemplateFunction>>),
)

function lengthOf(value: Value): bigint {
  if (typeof value === 'string' || isList(value)) return BigInt(value.length)
  if (isMap(value)) return BigInt(value.size)
  throw new TemplateFault('len of a value without a length')
}

/** A map without the key gives what is empty, as Go's do. */
function itemOf(value: Value, key: Value): Value {
  if (isMap(value)) {
    if (typeof key === 'string') return value.get(key) ?? ''
    throw new TemplateFault('the key of a map must be a string')
  }
  const isText = typeof value === 'string'
  if (!isText && !isList(value)) throw new TemplateFault('index of a value without items')
  const at = positionIn(key, value.length - 1)
  return isText ? BigInt(value.charCodeAt(at)) : value[at]
}

function sliceOf(value: Value, from: Value = 0n, to?: Value): Value {
  if (typeof value !== 'string' && !isList(value)) {
    throw new TemplateFault('slice of a value without items')
  }
  const end = to === undefined ? value.length : positionIn(to, value.length)
  return value.slice(positionIn(from, end), end)
}

function positionIn(value: Value, last: number): number {
  if (typeof value !== 'bigint') throw new TemplateFault('an index must be an integer')
  if (value < 0n || value > BigInt(last)) throw new TemplateFault('index out of range')
  return Number(value)
}

function isEqual(one: Value, other: Value): boolean {
  if (typeof one === 'object' || typeof other === 'object') {
    throw new TemplateFault('only simple values can be compared')
  }
  if (one === undefined || other === undefined) return one === other
  if (typeof one !== typeof other) throw new TemplateFault('values of two types are compared')
  return one === other
}

function isLess(one: Value, other: Value): boolean {
  if (typeof one === 'string' && typeof other === 'string') return one < other
  if (typeof one === 'bigint' && typeof other === 'bigint') return one < other
  if (typeof one === 'number' && typeof other === 'number') return one < other
  throw new TemplateFault('these values have no order')
}

const HTML: Readonly<Record<string, string>> = {
  '"': '&#34;',
  "'": '&#39;',
  '&': '&amp;',
  '<': '&lt;',
  '>': '&gt;',
  '\0': '\xef\xbf\xbd',
}

const JAVASCRIPT: Readonly<Record<string, string>> = {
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

function escaped(text: string, escapes: Readonly<Record<string, string>>): string {
  return text.replaceAll(/[^]/g, (character) => escapes[character] ?? character)
}

function urlQuery(bytes: string): string {
  return new URLSearchParams([['', textOf(bytes)]]).toString().slice(1)
}
