/**
 * Files of variables. `.env` beside a stack file sets what `$NAME` means in it, in the syntax of
 * Compose: quotes, comments, `export`. What `env_file` names goes into containers as it is written,
 * as `docker stack deploy` and `docker run --env-file` take it: quotes belong to the value.
 */
import { interpolateText } from './interpolate.ts'
import type { Variables } from './interpolate.ts'
import { problem } from './problem.ts'
import type { SourceLocation } from './problem.ts'
import { readSource } from './source-text.ts'

/** `NAME=value`, `NAME: value` or `NAME`; a name may have all that shells and Java programs use. */
const LINE = /^\s*(?:export\s+)?([^\s=#]+?)\s*(?:(?:=|:\s)\s*(.*))?$/s
/** What may follow a closing quote on its line. */
const LINE_END = /^[^\S\n]*(?:#|\n|$)/

/** Escapes between double quotes. `\$` becomes `$$`, because interpolation comes afterwards. */
const ESCAPES: Readonly<Record<string, string>> = {
  n: '\n',
  r: '\r',
  t: '\t',
  '"': '"',
  '\\': '\\',
  $: '$$',
}

/** One variable of a `.env` file. */
interface Assignment {
  readonly name: string
  readonly line: number
  /** The value before interpolation, with a literal dollar as `$$`. */
  readonly template: string
}

/**
 * `outer` together with the variables of a `.env` file that it does not set itself.
 * @throws INVALID_ARGUMENT
 */
export function withDotEnv(
  file: string,
  outer: Variables,
  notice: (message: string) => void,
): Variables {
  const variables = copyVariables(outer)
  for (const { name, line, template } of assignments(file)) {
    if (Object.hasOwn(outer, name) && outer[name] !== undefined) continue
    const onMissing = (missing: string): void =>
      notice(
        `${file}:${line}: ${name}: the variable ${missing} is not set and is replaced by an ` +
          'empty string. For a literal "$", write "$$" or put the value in single quotes.',
      )
    const options = { variables, onMissing, rejectsAmbiguity: false }
    variables[name] = interpolateText(template, { file, line, subject: name }, options)
  }
  return variables
}

/** A copy without a prototype, so that names such as `constructor` are unset. */
export function copyVariables(variables: Variables): Record<string, string | undefined> {
  return Object.assign(Object.create(null) as Record<string, string | undefined>, variables)
}

function* assignments(file: string): Generator<Assignment> {
  const text = readSource(file)
  const lines = text.split('\n')
  let end = -1
  let valueEnd = 0
  for (const [index, content] of lines.entries()) {
    const start = end + 1
    end = start + content.length
    if (start < valueEnd || /^\s*(#|$)/.test(content)) continue
    const line = index + 1
    const [, name, value] = LINE.exec(content) ?? []
    if (name === undefined) throw problem({ file, line }, 'a line must have the form NAME=value')
    if (value === undefined) continue
    if (/^["']/.test(value)) {
      const valueStart = end - value.length
      const quoted = quotedValue(text.slice(valueStart), { file, line }, name)
      valueEnd = valueStart + quoted.length
      yield { name, line, template: quoted.template }
    } else {
      const plain = value.replace(/\s#.*$/s, '').trimEnd()
      yield { name, line, template: plain.replaceAll('\\$', () => '$$') }
    }
  }
}

/** The quoted value that `text` starts with, which may span lines, and its length in `text`. */
function quotedValue(
  text: string,
  place: SourceLocation,
  name: string,
): { readonly template: string; readonly length: number } {
  const quote = text.charAt(0)
  // A shell ends `'C:\dir\'` at the second quote; Compose continues past the one in `'it\'s'`.
  const forms = quote === '"' ? [/^"(?:[^"\\]|\\.)*"/s] : [/^'[^']*'/, /^'(?:[^'\\]|\\.)*'/s]
  const closed = forms.flatMap((form) => form.exec(text)?.[0] ?? [])
  const whole = closed.find(({ length }) => LINE_END.test(text.slice(length)))
  if (whole === undefined) {
    const reason =
      closed.length === 0
        ? `the closing ${quote} is missing`
        : `there is text after the closing ${quote}; write a quote inside the value as \\${quote}`
    throw problem(place, `${name}: ${reason}`)
  }
  const inner = whole.slice(1, -1)
  const template =
    quote === '"'
      ? inner.replaceAll(/\\(.)/gs, (escape, sign: string) => ESCAPES[sign] ?? escape)
      : inner.replaceAll("\\'", "'").replaceAll('$', () => '$$')
  return { template, length: whole.length }
}

/** `NAME=value` lines of an `env_file`; null: the value is to come from the client. */
export function readEnvFile(path: string): Readonly<Record<string, string | null>> {
  const variables: Record<string, string | null> = {}
  for (const [index, raw] of readSource(path).split('\n').entries()) {
    const line = raw.trimStart()
    if (line === '' || line.startsWith('#')) continue
    const equals = line.indexOf('=')
    const name = (equals === -1 ? line : line.slice(0, equals)).trimEnd()
    if (name === '' || /\s/.test(name)) {
      const what = name === '' ? 'there is no name before "="' : `the name "${name}" has a space`
      throw problem({ file: path, line: index + 1 }, what)
    }
    // `NAME = value`, which Docker refuses; in `NAME= value` the blank belongs to the value.
    const value = line[name.length] === '=' ? line.slice(equals + 1) : line.slice(equals + 1).trim()
    variables[name] = equals === -1 ? null : value
  }
  return variables
}
