/**
 * Implements `--format` with Go templates as the Docker CLI does, including its extra functions,
 * `table` with headings, and access to objects by their JSON field names. The behaviour follows
 * docker/cli `templates`, `cli/command/formatter` and `cli/command/inspect`.
 */
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { TemplateFunction } from '../../formats/go-template/evaluator.ts'
import { expandGoTemplate } from '../../formats/go-template/template.ts'
import {
  TemplateError,
  toByteString,
  isList,
  isMap,
  isStruct,
  fromByteString,
  type Value,
} from '../../formats/go-template/value.ts'
import { CommandError } from '../parser/command.ts'
import { suggestionText } from '../../base/suggestions.ts'

/** The fields of one row in a listing. */
type Fields = Readonly<Record<string, string | boolean>>

/**
 * Renders the template once for each row.
 * @throws CommandError
 */
export function renderRows(source: string, rows: readonly Fields[]): readonly string[] {
  const template = unescapeTemplate(source)
  return rows.map((row) => expand(template, { data: toStruct(row), functions: FUNCTIONS }, row))
}

/**
 * Renders the heading line of a `table …` format whose template is `source`.
 * @throws CommandError
 */
export function renderHeading(source: string, headings: Readonly<Record<string, string>>): string {
  const scope = {
    data: toStruct(headings),
    functions: HEADING_FUNCTIONS,
    methods: HEADING_METHODS,
  }
  return expand(unescapeTemplate(source), scope, headings)
}

/**
 * Renders the template for an API object.
 * @throws CommandError
 */
export function objectText(source: string, object: unknown): string {
  const scope = { data: toValue(object), functions: FUNCTIONS, missing: findIgnoringCase }
  return expand(unescapeTemplate(source), scope, {})
}

/** Reports a syntax error before a stream starts, since its first object may be hours away. */
export function checkTemplate(format: string): void {
  try {
    // Parses the template without running it.
    objectText(`{{if false}}${format}{{end}}`, {})
  } catch {
    // Fails again, with an error that quotes only the user's text.
    objectText(format, {})
  }
}

/** Expands `\t` and `\n`, which shells pass through literally. */
function unescapeTemplate(source: string): string {
  return toByteString(
    source
      .trim()
      .replaceAll(String.raw`\t`, '\t')
      .replaceAll(String.raw`\n`, '\n'),
  )
}

function expand(
  template: string,
  scope: Parameters<typeof expandGoTemplate>[1],
  fields: Fields,
): string {
  try {
    return fromByteString(expandGoTemplate(template, { methods: METHODS, ...scope }))
  } catch (error) {
    if (!isSwarmError(error)) throw error
    throw new CommandError(`--format: ${errorText(error)}${fieldHint(template, fields)}`, {
      cause: error,
    })
  }
}

/** If the template uses an unknown field, returns a suggestion and the list of valid fields. */
function fieldHint(template: string, fields: Fields): string {
  const names = Object.keys(fields)
  const used = [...fromByteString(template).matchAll(/(?<![\w$)])\.(\w+)/g)].map(
    ([, name = '']) => name,
  )
  const unknown = used.find((name) => !names.includes(name) && !METHODS.has(name))
  if (names.length === 0 || unknown === undefined) return ''
  return `${suggestionText(
    `.${unknown}`,
    names.map((name) => `.${name}`),
  )}\nFields: ${names.join(', ')}`
}

function toStruct(row: Fields): Value {
  const fields = Object.entries(row)
  return Object.fromEntries(
    fields.map(([name, value]) => [name, typeof value === 'string' ? toByteString(value) : value]),
  )
}

/** Converts plain data to template values. */
function toValue(plain: unknown): Value {
  if (typeof plain === 'string') return toByteString(plain)
  if (typeof plain === 'boolean') return plain
  if (typeof plain === 'number') return toNumberValue(plain)
  if (Array.isArray(plain)) return plain.map(toValue)
  if (typeof plain !== 'object' || plain === null) return undefined
  return new Map(Object.entries(plain).map(([name, value]) => [toByteString(name), toValue(value)]))
}

/** A number that JSON writes as an integer, such as a time in nanoseconds, keeps those digits. */
function toNumberValue(plain: number): Value {
  const text = String(plain)
  return /^-?\d+$/.test(text) ? BigInt(text) : plain
}

function toPlain(value: Value): unknown {
  if (typeof value === 'string') return fromByteString(value)
  if (typeof value === 'bigint') return Number(value)
  if (isList(value)) return value.map(toPlain)
  if (typeof value !== 'object') return value ?? null
  const entries = isMap(value) ? [...value] : Object.entries(value)
  return Object.fromEntries(entries.map(([name, item]) => [fromByteString(name), toPlain(item)]))
}

/**
 * Looks up a field ignoring case, because Docker's Go types use `ID` where the JSON has `Id`. A
 * missing field is nil.
 */
function findIgnoringCase(map: ReadonlyMap<string, Value>, name: string): Value {
  const lower = name.toLowerCase()
  return [...map].find(([key]) => key.toLowerCase() === lower)?.[1]
}

function textArgument(value: Value): string {
  if (typeof value === 'string') return value
  throw new TemplateError('expected a string argument')
}

/** Wraps a string transformation so that it operates on characters instead of UTF-8 bytes. */
function stringFunction(transform: (text: string) => string): TemplateFunction {
  return {
    arity: [1, 1],
    call: (value) => toByteString(transform(fromByteString(textArgument(value)))),
  }
}

/** Returns spaces for `pad`, up to a fixed limit. */
function spaces(count: Value): string {
  return ' '.repeat(Math.min(1_000, Number(count) || 0))
}

/** The functions that Docker adds to Go's built-in ones. */
const FUNCTIONS: ReadonlyMap<string, TemplateFunction> = new Map(
  Object.entries({
    json: { arity: [1, 1], call: (value) => toByteString(JSON.stringify(toPlain(value))) },
    split: {
      arity: [2, 2],
      call: (text, separator) => textArgument(text).split(textArgument(separator)),
    },
    join: {
      arity: [2, 2],
      call: (list, separator) => {
        if (!isList(list)) throw new TemplateError('join expects a list and a string')
        return list.map(textArgument).join(textArgument(separator))
      },
    },
    title: stringFunction((text) =>
      text.replaceAll(/(?<!\S)\S/g, (letter) => letter.toUpperCase()),
    ),
    lower: stringFunction((text) => text.toLowerCase()),
    upper: stringFunction((text) => text.toUpperCase()),
    pad: {
      arity: [3, 3],
      call: (text, before, after) => {
        return text === '' ? '' : spaces(before) + textArgument(text) + spaces(after)
      },
    },
    truncate: {
      arity: [2, 2],
      call: (text, length) =>
        toByteString(
          Array.from(fromByteString(textArgument(text)))
            .slice(0, Number(length))
            .join(''),
        ),
    },
  } satisfies Readonly<Record<string, TemplateFunction>>),
)

/**
 * In the heading line every function returns its argument, so that headings are not transformed.
 */
const HEADING_FUNCTIONS: ReadonlyMap<string, TemplateFunction> = new Map(
  [...FUNCTIONS.keys()].map((name) => [name, { arity: [1, 3], call: (heading) => heading }]),
)

/** Methods of a row, such as `{{.Label "tier"}}`. */
const METHODS: ReadonlyMap<string, TemplateFunction> = new Map([
  [
    'Label',
    {
      arity: [2, 2],
      call: (row, name) => {
        const labels = isStruct(row) ? row['Labels'] : undefined
        const found = textArgument(labels ?? '')
          .split(',')
          .find((label) => label.startsWith(`${textArgument(name)}=`))
        return found?.slice(found.indexOf('=') + 1) ?? ''
      },
    },
  ],
])

/** The heading of a label column is the last component of the label's name. */
const HEADING_METHODS: ReadonlyMap<string, TemplateFunction> = new Map([
  [
    'Label',
    {
      arity: [2, 2],
      call: (_, name) =>
        /[^.]*$/.exec(textArgument(name).toUpperCase())?.[0].replaceAll(/[-_]/g, ' '),
    },
  ],
])
