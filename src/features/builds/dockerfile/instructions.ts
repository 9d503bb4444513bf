/**
 * Splits a Dockerfile into instructions. It reads only as much as is needed to find stages, images
 * and flags; Buildah interprets the rest. Source: Docker's Dockerfile reference.
 */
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
  /** The lines of the instruction's here-documents, including their terminators. */
  readonly hereDocuments: readonly string[]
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
const HERE_DOCUMENT = /^\d*<<(-?)(["']?)([A-Za-z_][\w.-]*)\2(?:[>|;&].*)?$/

/** At a line of this size, Buildah 1.28 stops reading and builds what it has read so far. */
const LINE_BYTES_MAX = 64 * 1024 - 1
/** Matches the start of a long line, up to a point where it can be continued on the next. */
const LONG_LINE = /.{8000,}?[^\\`](?=[^\s#])/gsuy

/** Returns the error for a problem with one instruction. */
export function dockerfileError(line: number, reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `Dockerfile line ${line}: ${reason}`)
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

/** @throws INVALID_ARGUMENT */
export function formatDockerfile({ escape, instructions }: Dockerfile): string {
  const lines = instructions.flatMap((instruction) => {
    const wrapped = formatInstruction(instruction).replaceAll(LONG_LINE, `$&${escape}\n`)
    const own = [...wrapped.split('\n'), ...instruction.hereDocuments]
    if (own.every((line) => Buffer.byteLength(line) < LINE_BYTES_MAX)) return own
    throw dockerfileError(instruction.line, 'a line is longer than the limit of 64 KiB')
  })
  return [`# escape=${escape}`, ...lines, ''].join('\n')
}

export function formatInstruction({ keyword, flags, rest }: Instruction): string {
  return [keyword, ...flags, rest].join(' ')
}

/** Splits text into words, keeping their quotes. */
export function splitWords(text: string): readonly string[] {
  return text.match(WORD) ?? []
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
  return { line, keyword, flags, rest, hereDocuments: [] }
}

function readHereDocuments({ line, keyword, rest }: Instruction, remaining: Lines): string[] {
  if (!['RUN', 'COPY', 'ADD', 'ONBUILD'].includes(keyword)) return []
  const lines: string[] = []
  // A space may follow the operator, but then it must not be a shift in `$((a << b))`.
  const text = rest.includes('((') ? rest : rest.replaceAll(/(?<=<<-?)\s+/g, '')
  for (const word of splitWords(text)) {
    const [, dash, , name] = HERE_DOCUMENT.exec(word) ?? []
    if (name === undefined) continue
    let isTerminated = false
    for (const [, next] of remaining) {
      lines.push(next)
      isTerminated = (dash === '-' ? next.replace(/^\t+/, '') : next) === name
      if (isTerminated) break
    }
    if (!isTerminated) throw dockerfileError(line, `the here-document ${name} is not terminated`)
  }
  return lines
}
