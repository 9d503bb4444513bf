/** Splits a template into tokens. Source: Go, package `text/template`, "Text and spaces". */
import { unquote } from './quoting.ts'
import { TemplateError } from './value.ts'

export interface Token {
  readonly kind:
    | 'text'
    | 'begin'
    | 'end'
    | 'name'
    | 'field'
    | 'variable'
    | 'string'
    | 'number'
    | 'character'
    | 'sign'
  /** The token's text. Fields omit the dot, and strings are unquoted. */
  readonly text: string
  /** The offset in the template at which the enclosing action (`{{…}}`) starts. */
  readonly action: number
  /** Whether white space precedes the token. */
  readonly hasSpaceBefore: boolean
}

const BEGIN = '{{'
const END = '}}'

const SPACE = /[ \t\r\n]*/y
/** Matches a closing delimiter with a trim marker, including the space that must precede it. */
const TRIMMING_END = /[ \t\r\n]+-\}\}/y
const LETTER = String.raw`[A-Za-z_\x80-\xff]`

const PATTERNS: readonly (readonly [Token['kind'], RegExp])[] = [
  ['string', /"(?:[^"\\\n]|\\[^\n])*"|`[^`]*`/y],
  ['character', /'(?:[^'\\\n]|\\[^\n])+'/y],
  ['number', /[+-]?(?:0[xXbBoO][\da-fA-F_]+|(?:\d[\d_]*(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?)(?!\w)/y],
  ['variable', new RegExp(String.raw`\$(?:${LETTER}|\d)*`, 'y')],
  ['field', new RegExp(String.raw`\.${LETTER}(?:${LETTER}|\d)*`, 'y')],
  ['name', new RegExp(`${LETTER}(?:${LETTER}|\\d)*`, 'y')],
  ['sign', /:=|[=|(),.]/y],
]

/** Tracks the current position for error messages. */
export interface Position {
  /** The offset at which the current action starts. */
  action: number
}

/** Splits `source` into tokens. @throws TemplateError */
export function tokenize(source: string, position: Position): Token[] {
  const tokens: Token[] = []
  let at = 0
  let shouldTrimStart = false
  for (;;) {
    const begin = source.indexOf(BEGIN, at)
    const raw = source.slice(at, begin === -1 ? undefined : begin)
    const hasTrimMarker = begin !== -1 && /^-[ \t\r\n]/.test(source.slice(begin + 2, begin + 4))
    const left = shouldTrimStart ? raw.replace(/^[ \t\r\n]+/, '') : raw
    const text = hasTrimMarker ? trimEnd(left) : left
    if (text !== '') tokens.push({ kind: 'text', text, action: at, hasSpaceBefore: false })
    if (begin === -1) return tokens
    position.action = begin
    const contentStart = begin + BEGIN.length + (hasTrimMarker ? 1 : 0)
    const end =
      endOfComment(source, contentStart) ?? readAction(source, contentStart, begin, tokens)
    shouldTrimStart = source[end - END.length - 1] === '-'
    at = end
  }
}

/**
 * Removes trailing white space. Uses a loop, because a regular expression would take quadratic time
 * on long text.
 */
function trimEnd(text: string): string {
  let length = text.length
  while (length > 0 && ' \t\r\n'.includes(text.charAt(length - 1))) length -= 1
  return text.slice(0, length)
}

/** Returns the end offset of a comment action, or undefined if the action is not a comment. */
function endOfComment(source: string, contentStart: number): number | undefined {
  const start = contentStart + matchAt(SPACE, source, contentStart).length
  if (!source.startsWith('/*', start)) return undefined
  const last = source.indexOf('*/', start + 2)
  if (last === -1) throw new TemplateError('unclosed comment')
  const end = last + 2 + (closingDelimiterLength(source, last + 2) ?? 0)
  if (end === last + 2) throw new TemplateError('comment ends before closing delimiter')
  return end
}

/** Returns the length of the closing delimiter at `at`, or undefined if there is none. */
function closingDelimiterLength(source: string, at: number): number | undefined {
  const trimming = matchAt(TRIMMING_END, source, at)
  if (trimming !== '') return trimming.length
  return source.startsWith(END, at) ? END.length : undefined
}

/** Appends an action's tokens and returns its end offset. */
function readAction(source: string, contentStart: number, action: number, tokens: Token[]): number {
  tokens.push({ kind: 'begin', text: BEGIN, action, hasSpaceBefore: false })
  for (let at = contentStart; at < source.length;) {
    const end = closingDelimiterLength(source, at)
    if (end !== undefined) {
      tokens.push({ kind: 'end', text: END, action, hasSpaceBefore: false })
      return at + end
    }
    const space = matchAt(SPACE, source, at).length
    if (space > 0) {
      at += space
      if (at === source.length || closingDelimiterLength(source, at) !== undefined) continue
    }
    const [kind, text] = tokenAt(source, at)
    tokens.push({ kind, text: tokenText(kind, text), action, hasSpaceBefore: space > 0 })
    at += text.length
  }
  throw new TemplateError('unclosed action')
}

function tokenAt(source: string, at: number): readonly [Token['kind'], string] {
  for (const [kind, pattern] of PATTERNS) {
    const text = matchAt(pattern, source, at)
    if (text !== '') return [kind, text]
  }
  throw new TemplateError('unexpected character')
}

function tokenText(kind: Token['kind'], text: string): string {
  if (kind === 'field') return text.slice(1)
  return kind === 'string' ? unquote(text) : text
}

function matchAt(pattern: RegExp, source: string, at: number): string {
  pattern.lastIndex = at
  return pattern.exec(source)?.[0] ?? ''
}
