/**
 * Parses files of variables. A `.env` file next to a stack file defines variables for
 * interpolation, in Compose's syntax with quotes, comments and `export`. The variables in the files
 * listed in `env_file` are passed to containers verbatim, so quotes are part of the value. `docker
 * stack deploy` and `docker run` treat such files in the same way. Compose reads them like `.env`.
 */
import { toStringData } from './document.ts'
import { interpolate, interpolateText, type Variables } from './interpolate.ts'
import { sourceError, type SourceLocation } from './errors.ts'
import type { Dialect } from './schema.ts'

/**
 * `NAME=value`, `NAME: value` or `NAME`. A name may contain any character that shells or Java
 * programs use.
 */
const LINE = /^\s*(?:export\s+)?([^\s=#]+?)\s*(?:(?:=|:\s)\s*(.*))?$/s
/** Compose does not require a space after the colon. */
const COMPOSE_LINE = /^\s*(?:export\s+)?([^\s=:#]+)\s*(?:[=:]\s*(.*))?$/s
/** The text that may follow a closing quote on the same line. */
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

const COMPOSE_ESCAPES = { ...ESCAPES, a: '\u0007', b: '\b', f: '\f', v: '\v' }

interface VariableFile {
  readonly file: string
  readonly text: string
  /** The default is `swarm`, whose syntax is closer to a shell's. */
  readonly dialect?: Dialect | undefined
}

/** One variable of a `.env` file. */
interface Assignment {
  readonly name: string
  readonly line: number
  /** The value before interpolation, with a literal dollar as `$$`. Absent for a bare name. */
  readonly template?: string
}

/**
 * Adds the variables of a `.env` file to `outer`, without overriding any that are already set.
 * @param earlier the variables of earlier files, which this one can use and override
 * @throws INVALID_ARGUMENT
 */
export function withDotEnv(
  { file, text, dialect }: VariableFile,
  outer: Variables,
  onNotice: (message: string) => void,
  earlier: Variables = {},
): Variables {
  const variables = copyVariables({ ...earlier, ...outer })
  for (const { name, line, template } of parseAssignments({ file, text, dialect })) {
    if (template === undefined || (Object.hasOwn(outer, name) && outer[name] !== undefined))
      continue
    const onMissing = (missing: string): void =>
      onNotice(unsetNotice({ file, line }, name, missing))
    const options = { variables, dialect, onMissing }
    variables[name] = interpolateText(template, { file, line, subject: name }, options)
  }
  return variables
}

/**
 * Reads a service's `env_file` as Compose does. Unlike in `.env`, an assignment overrides `outer`,
 * although references still prefer `outer`, also to the variables of `earlier` files.
 * @throws INVALID_ARGUMENT
 */
export function parseComposeEnvFile(
  { file, text }: VariableFile,
  { outer, earlier }: { readonly outer: Variables; readonly earlier: Variables },
  onNotice: (message: string) => void,
  expand = interpolate,
): EnvFileEntry[] {
  const variables = copyVariables({ ...earlier, ...outer })
  const dialect = 'compose'
  return Array.from(parseAssignments({ file, text, dialect }), ({ name, line, template }) => {
    if (template === undefined) return { name, line, value: variables[name] ?? null }
    const onMissing = (missing: string): void =>
      onNotice(unsetNotice({ file, line }, name, missing))
    const leaf = { kind: 'leaf', line, value: template, text: template } as const
    const value = String(
      toStringData(
        expand(leaf, { file, variables, dialect, onMissing, onNotice }, ['env_file', name]),
      ),
    )
    if (!Object.hasOwn(outer, name)) variables[name] = value
    return { name, line, value }
  })
}

/** Returns the names without a value in a file that has Compose's syntax. */
export function bareNames(text: string, file: string): string[] {
  return [...parseAssignments({ file, text, dialect: 'compose' })].flatMap(({ name, template }) =>
    template === undefined ? name : [],
  )
}

function unsetNotice({ file, line }: SourceLocation, name: string, missing: string): string {
  return (
    `${file}:${line}: ${name}: the variable ${missing} is not set and is replaced by an ` +
    'empty string. For a literal "$", write "$$" or put the value in single quotes.'
  )
}

/** Returns a copy without a prototype, so that names such as `constructor` are unset. */
export function copyVariables(variables: Variables): Record<string, string | undefined> {
  return Object.assign(Object.create(null) as Record<string, string | undefined>, variables)
}

function* parseAssignments({ file, text, dialect }: VariableFile): Generator<Assignment> {
  const isCompose = dialect === 'compose'
  const lines = text.split('\n')
  let end = -1
  let valueEnd = 0
  for (const [index, content] of lines.entries()) {
    const start = end + 1
    end = start + content.length
    if (start < valueEnd || /^\s*(#|$)/.test(content)) continue
    const line = index + 1
    const [, name, value] = (isCompose ? COMPOSE_LINE : LINE).exec(content) ?? []
    if (name === undefined)
      throw sourceError({ file, line }, 'a line must have the form NAME=value')
    if (value === undefined) yield { name, line }
    else if (/^["']/.test(value)) {
      const valueStart = end - value.length
      const quoted = parseQuotedValue(text.slice(valueStart), { file, line }, name, isCompose)
      valueEnd = valueStart + quoted.length
      yield { name, line, template: quoted.template }
    } else if (isCompose) yield { name, line, template: value.replace(/ #.*$/s, '').trimEnd() }
    else {
      const plain = value.replace(/\s#.*$/s, '').trimEnd()
      yield { name, line, template: plain.replaceAll('\\$', () => '$$') }
    }
  }
}

/**
 * Parses the quoted value at the start of `text`, which may span lines, and returns it with its
 * length in `text`.
 */
function parseQuotedValue(
  text: string,
  location: SourceLocation,
  name: string,
  isCompose: boolean,
): { readonly template: string; readonly length: number } {
  const quote = text.charAt(0)
  // A shell ends `'C:\dir\'` at the second quote, but Compose skips the escaped quote in `'it\'s'`.
  const patterns = quote === '"' ? [/^"(?:[^"\\]|\\.)*"/s] : [/^'[^']*'/, /^'(?:[^'\\]|\\.)*'/s]
  const closed = patterns.flatMap((pattern) => pattern.exec(text)?.[0] ?? [])
  const literal = closed.find(({ length }) => LINE_END.test(text.slice(length)))
  if (literal === undefined) {
    const reason =
      closed.length === 0
        ? `the closing ${quote} is missing`
        : `there is text after the closing ${quote}; write a quote inside the value as \\${quote}`
    throw sourceError(location, `${name}: ${reason}`)
  }
  const inner = literal.slice(1, -1)
  const template =
    quote === '"'
      ? unescaped(inner, isCompose)
      : inner.replaceAll("\\'", "'").replaceAll('$', () => '$$')
  return { template, length: literal.length }
}

/** Compose also reads `\0101` as an octal code, and drops the zero if no such code follows it. */
function unescaped(text: string, isCompose: boolean): string {
  const escapes: typeof ESCAPES = isCompose ? COMPOSE_ESCAPES : ESCAPES
  return text.replaceAll(/\\(0\d{0,3}|.)/gs, (escape, code: string) => {
    if (!isCompose || !code.startsWith('0')) return escapes[code] ?? escape
    const isOctal = /^0[0-3][0-7]{2}$/.test(code)
    return isOctal ? String.fromCodePoint(parseInt(code, 8)) : `\\${code.slice(1)}`
  })
}

/** One variable of an `env_file`. */
export interface EnvFileEntry {
  readonly name: string
  readonly line: number
  /** Null for a name without a value, which takes its value from the CLI's environment. */
  readonly value: string | null
}

/** Parses the `NAME=value` lines of an `env_file`. @throws INVALID_ARGUMENT */
export function parseEnvFile(text: string, path: string): EnvFileEntry[] {
  const entries: EnvFileEntry[] = []
  for (const [index, raw] of text.split('\n').entries()) {
    const line = raw.trimStart()
    if (line === '' || line.startsWith('#')) continue
    const equals = line.indexOf('=')
    const name = (equals === -1 ? line : line.slice(0, equals)).trimEnd()
    if (name === '' || /\s/.test(name)) {
      // The line is not quoted, because it may be part of a password that spans several lines.
      const message =
        name === ''
          ? 'missing variable name before "="'
          : 'the variable name contains whitespace: write NAME=value on one line, without "export"'
      throw sourceError({ file: path, line: index + 1 }, message)
    }
    // `NAME = value` is accepted and trimmed, although Docker rejects it. In `NAME= value` the
    // space is part of the value.
    const value = line[name.length] === '=' ? line.slice(equals + 1) : line.slice(equals + 1).trim()
    entries.push({ name, line: index + 1, value: equals === -1 ? null : value })
  }
  return entries
}
