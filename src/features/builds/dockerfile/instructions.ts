/** Splits a Dockerfile into instructions. Source: Docker's Dockerfile reference. */
import { SwarmError } from '../../../base/errors.ts'

export interface Instruction {
  /** The number of the instruction's first line. */
  readonly line: number
  /** In upper case. */
  readonly keyword: string
  /** The leading options, as written: `--from=build`. */
  readonly flags: readonly string[]
  /** The text after the flags, with continuation lines joined. */
  readonly rest: string
  readonly hereDocuments: readonly HereDocument[]
}

interface HereDocument {
  /** The terminator, which is also a valid file name. */
  readonly name: string
  /** As written, without the terminator. */
  readonly text: string
  readonly isQuoted: boolean
  readonly stripsTabs: boolean
}

export interface Dockerfile {
  /** A backslash, unless the `escape` directive selects a backtick. */
  readonly escape: string
  readonly instructions: readonly Instruction[]
}

const KEYWORDS: ReadonlySet<string> = new Set(
  (
    'ADD ARG CMD COPY ENTRYPOINT ENV EXPOSE FROM HEALTHCHECK LABEL MAINTAINER ONBUILD RUN SHELL ' +
    'STOPSIGNAL USER VOLUME WORKDIR'
  ).split(' '),
)

/** Matches a word. Whitespace inside quotes, or after a backslash, does not end it. */
const WORD = /(?:"(?:[^"\\]|\\.)*"|'[^']*'|\\.|\S)+/g
const BACKTICK_WORD = /(?:"(?:[^"`]|`.)*"|'[^']*'|`.|\S)+/g
const HERE_DOCUMENT = /^\d*<<(-?)(\\?)(["']?)(\.?[A-Za-z_][\w.-]*)\3(?:[>|;&].*)?$/

/** At a line of this size, Buildah 1.28 stops reading and builds what it has read so far. */
const LINE_BYTES_MAX = 64 * 1024 - 1
/** Matches the start of a long line, up to a point where it can be continued on the next. */
const LONG_LINE = /.{8000,}?[^\\`](?=[^\s#])/gsuy

/** Returns the error for a problem with one instruction. */
export function dockerfileError(line: number, reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `Dockerfile line ${line}: ${reason}`)
}

export const USE_DOCKER = 'or build on your computer with --builder docker'

/** Returns the error for a valid instruction that a node cannot build correctly. */
export function unsupported(line: number, reason: string, workaround: string): SwarmError {
  return dockerfileError(line, `${reason}; ${workaround}, ${USE_DOCKER}`)
}

/** @throws INVALID_ARGUMENT */
export function parseDockerfile(text: string): Dockerfile {
  const lines = text.split(/\r\n|\r|\n/)
  const escape = readEscapeDirective(lines)
  const remaining = lines.entries()
  const instructions: Instruction[] = []
  for (const [index, first] of remaining) {
    if (isBlankOrComment(first)) continue
    const instruction = parseInstruction(index + 1, joinLines(first, remaining, escape))
    instructions.push({ ...instruction, hereDocuments: readHereDocuments(instruction, remaining) })
  }
  return { escape, instructions }
}

/** Parses the text after ONBUILD, as if it were at `line`. @throws INVALID_ARGUMENT */
export function parseTrigger(text: string, line: number): Instruction {
  const [first = '', ...others] = text.split('\n')
  const instruction = parseInstruction(line, first)
  if (['FROM', 'MAINTAINER', 'ONBUILD'].includes(instruction.keyword)) {
    throw dockerfileError(line, `${instruction.keyword} is not allowed after ONBUILD`)
  }
  return { ...instruction, hereDocuments: readHereDocuments(instruction, others.entries()) }
}

/** Splits an instruction into lines that Buildah can read. @throws INVALID_ARGUMENT */
export function wrapLine(text: string, line: number): string {
  if (text.includes('\n')) throw dockerfileError(line, 'a value contains a line break')
  const wrapped = text.replaceAll(LONG_LINE, '$&\\\n')
  if (wrapped.split('\n').every((part) => Buffer.byteLength(part) < LINE_BYTES_MAX)) return wrapped
  throw dockerfileError(line, 'a line is longer than the limit of 64 KiB')
}

/** Returns the text after the flags, followed by the here-documents, as a shell expects them. */
export function withHereDocuments({ rest, hereDocuments }: Instruction): string {
  return [rest, ...hereDocuments.map(({ text, name }) => text + name)].join('\n')
}

export function contentOf({ text, stripsTabs }: HereDocument): string {
  return stripsTabs ? text.replaceAll(/^\t+/gm, '') : text
}

export function isHereDocument(word: string): boolean {
  return HERE_DOCUMENT.test(word)
}

export function formatInstruction({ keyword, flags, rest }: Instruction): string {
  return [keyword, ...flags, rest].join(' ')
}

/** Splits text into words, keeping their quotes. */
export function splitWords(text: string, escape = '\\'): readonly string[] {
  return text.match(escape === '`' ? BACKTICK_WORD : WORD) ?? []
}

/** Returns the value of `flag` if it is `--name=value`. */
export function flagValue(flag: string, name: string): string | undefined {
  const prefix = `--${name}=`
  return flag.startsWith(prefix) ? flag.slice(prefix.length) : undefined
}

function readEscapeDirective(lines: readonly string[]): string {
  for (const [index, line] of lines.entries()) {
    const [, name, value] = /^\s*#\s*(syntax|escape|check)\s*=\s*(\S.*)$/i.exec(line) ?? []
    if (name === undefined) break
    if (name.toLowerCase() !== 'escape') continue
    const escape = value?.trim()
    if (escape === '\\' || escape === '`') return escape
    throw dockerfileError(index + 1, 'the escape character must be a backslash or a backtick')
  }
  return '\\'
}

function isBlankOrComment(line: string): boolean {
  return /^\s*(?:#|$)/.test(line)
}

type Lines = Iterable<readonly [index: number, text: string]>

/** Joins `first` with its continuation lines, which it consumes from `remaining`. */
function joinLines(first: string, remaining: Lines, escape: string): string {
  const continues = (line: string): boolean => line.trimEnd().endsWith(escape)
  if (!continues(first)) return first
  let joined = first.trimEnd().slice(0, -1)
  for (const [, line] of remaining) {
    if (isBlankOrComment(line)) continue
    if (!continues(line)) return joined + line
    joined += line.trimEnd().slice(0, -1)
  }
  return joined
}

function parseInstruction(line: number, text: string): Instruction {
  const [word = ''] = text.trim().split(/\s/, 1)
  const keyword = word.toUpperCase()
  if (!KEYWORDS.has(keyword)) {
    throw dockerfileError(line, `unknown instruction ${JSON.stringify(word.slice(0, 40))}`)
  }
  const flags: string[] = []
  let rest = text.trim().slice(word.length).trimStart()
  for (const flag of splitWords(rest)) {
    if (!flag.startsWith('--')) break
    flags.push(flag)
    rest = rest.slice(flag.length).trimStart()
  }
  if (rest === '' && !['CMD', 'ENTRYPOINT', 'FROM', 'RUN'].includes(keyword)) {
    throw dockerfileError(line, `${keyword} requires at least one argument`)
  }
  return { line, keyword, flags, rest, hereDocuments: [] }
}

function readHereDocuments({ line, keyword, rest }: Instruction, remaining: Lines): HereDocument[] {
  if (!['RUN', 'COPY', 'ADD', 'ONBUILD'].includes(keyword)) return []
  // A space may follow the operator, but then it must not be a shift in `$((a << b))`.
  const text = rest.includes('((') ? rest : rest.replaceAll(/(?<=<<-?)\s+/g, '')
  return splitWords(text).flatMap((word) => {
    const [, dash, backslash, quote, name] = HERE_DOCUMENT.exec(word) ?? []
    if (name === undefined) return []
    const document = {
      name,
      text: '',
      isQuoted: Boolean(backslash || quote),
      stripsTabs: dash === '-',
    }
    for (const [, next] of remaining) {
      if (contentOf({ ...document, text: next }) === name) return [document]
      document.text += `${next}\n`
    }
    throw dockerfileError(line, `the here-document ${name} is not terminated`)
  })
}
