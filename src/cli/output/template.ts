/**
 * `--format` with Go's templates, as the docker CLI has them: the functions that it adds to Go's,
 * `table` with headings, and objects as their JSON has them.
 * Source: docker/cli `templates`, `cli/command/formatter`, `cli/command/inspect`, in their
 * behaviour.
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
} from '../../formats/go-template/value.ts'
import type { Value } from '../../formats/go-template/value.ts'
import { CommandError } from '../parser/command.ts'
import { meantText } from '../parser/suggestions.ts'

/** What a row of a listing has. */
type Fields = Readonly<Record<string, string | boolean>>

/** Each row filled into the template. @throws CommandError */
export function rowTexts(source: string, rows: readonly Fields[]): readonly string[] {
  const template = plainTemplate(source)
  return rows.map((row) => expand(template, { data: structOf(row), functions: FUNCTIONS }, row))
}

/** The headings of `table …`, whose template is `source`. @throws CommandError */
export function headingText(source: string, headings: Readonly<Record<string, string>>): string {
  const world = {
    data: structOf(headings),
    functions: HEADING_FUNCTIONS,
    methods: HEADING_METHODS,
  }
  return expand(plainTemplate(source), world, headings)
}

/** An object of the API filled into the template. @throws CommandError */
export function objectText(source: string, object: unknown): string {
  const world = { data: valueOf(object), functions: FUNCTIONS, missing: looseMember }
  return expand(plainTemplate(source), world, {})
}

/** Shells pass `\t` and `\n` on as they are typed. */
function plainTemplate(source: string): string {
  return toByteString(
    source
      .trim()
      .replaceAll(String.raw`\t`, '\t')
      .replaceAll(String.raw`\n`, '\n'),
  )
}

function expand(
  template: string,
  world: Parameters<typeof expandGoTemplate>[1],
  fields: Fields,
): string {
  try {
    return fromByteString(expandGoTemplate(template, { methods: METHODS, ...world }))
  } catch (error) {
    if (!isSwarmError(error)) throw error
    throw new CommandError(`--format: ${errorText(error)}${fieldsText(template, fields)}`)
  }
}

/** What could have been meant by a field that is not there. */
function fieldsText(template: string, fields: Fields): string {
  const names = Object.keys(fields)
  const named = [...fromByteString(template).matchAll(/(?<![\w$)])\.(\w+)/g)].map(
    ([, name = '']) => name,
  )
  const unknown = named.find((name) => !names.includes(name) && !METHODS.has(name))
  if (names.length === 0 || unknown === undefined) return ''
  return `${meantText(
    `.${unknown}`,
    names.map((name) => `.${name}`),
  )}\nFields: ${names.join(', ')}`
}

function structOf(row: Fields): Value {
  const fields = Object.entries(row)
  return Object.fromEntries(
    fields.map(([name, value]) => [name, typeof value === 'string' ? toByteString(value) : value]),
  )
}

/** Plain data as templates see it. */
function valueOf(plain: unknown): Value {
  if (typeof plain === 'string') return toByteString(plain)
  if (typeof plain === 'boolean') return plain
  if (typeof plain === 'number') return Number.isSafeInteger(plain) ? BigInt(plain) : plain
  if (Array.isArray(plain)) return plain.map(valueOf)
  if (typeof plain !== 'object' || plain === null) return undefined
  return new Map(Object.entries(plain).map(([name, value]) => [toByteString(name), valueOf(value)]))
}

function plainOf(value: Value): unknown {
  if (typeof value === 'string') return fromByteString(value)
  if (typeof value === 'bigint') return Number(value)
  if (isList(value)) return value.map(plainOf)
  if (typeof value !== 'object') return value ?? null
  const entries = isMap(value) ? [...value] : Object.entries(value)
  return Object.fromEntries(entries.map(([name, item]) => [fromByteString(name), plainOf(item)]))
}

/** Docker's types say `ID` where the JSON says `Id`; what an object lacks is nothing. */
function looseMember(map: ReadonlyMap<string, Value>, name: string): Value {
  const lower = name.toLowerCase()
  return [...map].find(([known]) => known.toLowerCase() === lower)?.[1]
}

function textArgument(value: Value): string {
  if (typeof value === 'string') return value
  throw new TemplateError('the function takes a text')
}

/** A function of a text that leaves its bytes alone where they are no letters. */
function changed(change: (text: string) => string): TemplateFunction {
  return {
    arity: [1, 1],
    call: (value) => toByteString(change(fromByteString(textArgument(value)))),
  }
}

/** Blanks beside a text; there are never many. */
function blanks(count: Value): string {
  return ' '.repeat(Math.min(1_000, Number(count) || 0))
}

/** What docker adds to Go's functions. */
const FUNCTIONS: ReadonlyMap<string, TemplateFunction> = new Map(
  Object.entries({
    json: { arity: [1, 1], call: (value) => toByteString(JSON.stringify(plainOf(value))) },
    split: {
      arity: [2, 2],
      call: (text, separator) => textArgument(text).split(textArgument(separator)),
    },
    join: {
      arity: [2, 2],
      call: (list, separator) => {
        if (!isList(list)) throw new TemplateError('join takes a list and a text')
        return list.map(textArgument).join(textArgument(separator))
      },
    },
    title: changed((text) => text.replaceAll(/(?<!\S)\S/g, (letter) => letter.toUpperCase())),
    lower: changed((text) => text.toLowerCase()),
    upper: changed((text) => text.toUpperCase()),
    pad: {
      arity: [3, 3],
      call: (text, before, after) => {
        return text === '' ? '' : blanks(before) + textArgument(text) + blanks(after)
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

/** Headings stay as they are, whatever is done with what stands below them. */
const HEADING_FUNCTIONS: ReadonlyMap<string, TemplateFunction> = new Map(
  [...FUNCTIONS.keys()].map((name) => [name, { arity: [1, 3], call: (heading) => heading }]),
)

/** `{{.Label "tier"}}` */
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

/** The last part of the label's name. */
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
