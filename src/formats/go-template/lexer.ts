/** From a template's text to tokens. Source: Go, package `text/template`, "Text and spaces". */
import { unquote } from './quoting.ts'
import { TemplateFault } from './value.ts'

/** A piece of a template. */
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
  /** Of fields without their dot; of strings what they mean. */
  readonly text: string
  /** Where its action begins in the template. */
  readonly action: number
  /** Whether there is a space before it. */
  readonly isApart: boolean
}

const BEGIN = '{{'
const END = '}}'

const SPACE = /[ \t\r\n]*/y
/** With the space that must stand inside the braces of a trimming action. */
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

/** Tells where a fault is. */
export interface Place {
  /** Where the action begins that is at work. */
  action: number
}

/** All tokens of `source`. @throws TemplateFault */
export function tokensOf(source: string, place: Place): Token[] {
  const tokens: Token[] = []
  let at = 0
  let isTrimmed = false
  for (;;) {
    const begin = source.indexOf(BEGIN, at)
    const raw = source.slice(at, begin === -1 ? undefined : begin)
    const trims = begin !== -1 && /^-[ \t\r\n]/.test(source.slice(begin + 2, begin + 4))
    const left = isTrimmed ? raw.replace(/^[ \t\r\n]+/, '') : raw
    const text = trims ? trimmedEnd(left) : left
    if (text !== '') tokens.push({ kind: 'text', text, action: at, isApart: false })
    if (begin === -1) return tokens
    place.action = begin
    const inside = begin + BEGIN.length + (trims ? 1 : 0)
    const end = endOfComment(source, inside) ?? readAction(source, inside, begin, tokens)
    isTrimmed = source[end - END.length - 1] === '-'
    at = end
  }
}

/** A search from the end: a pattern would look at each space of a long text anew. */
function trimmedEnd(text: string): string {
  let length = text.length
  while (length > 0 && ' \t\r\n'.includes(text.charAt(length - 1))) length -= 1
  return text.slice(0, length)
}

/** Where an action ends that is a comment; undefined: it is none. */
function endOfComment(source: string, inside: number): number | undefined {
  const start = inside + matchAt(SPACE, source, inside).length
  if (!source.startsWith('/*', start)) return undefined
  const last = source.indexOf('*/', start + 2)
  if (last === -1) throw new TemplateFault('unclosed comment')
  const end = last + 2 + (endAt(source, last + 2) ?? 0)
  if (end === last + 2) throw new TemplateFault('comment ends before closing delimiter')
  return end
}

/** Length of the end of an action at `at`; undefined: there is none. */
function endAt(source: string, at: number): number | undefined {
  const trimming = matchAt(TRIMMING_END, source, at)
  if (trimming !== '') return trimming.length
  return source.startsWith(END, at) ? END.length : undefined
}

/** Adds the tokens of an action; gives where it ends. */
function readAction(source: string, inside: number, action: number, tokens: Token[]): number {
  tokens.push({ kind: 'begin', text: BEGIN, action, isApart: false })
  for (let at = inside; at < source.length;) {
    const end = endAt(source, at)
    if (end !== undefined) {
      tokens.push({ kind: 'end', text: END, action, isApart: false })
      return at + end
    }
    const space = matchAt(SPACE, source, at).length
    if (space > 0) {
      at += space
      if (at === source.length || endAt(source, at) !== undefined) continue
    }
    const [kind, text] = wordAt(source, at)
    tokens.push({ kind, text: meaningOf(kind, text), action, isApart: space > 0 })
    at += text.length
  }
  throw new TemplateFault('unclosed action')
}

function wordAt(source: string, at: number): readonly [Token['kind'], string] {
  for (const [kind, pattern] of PATTERNS) {
    const text = matchAt(pattern, source, at)
    if (text !== '') return [kind, text]
  }
  throw new TemplateFault('unexpected character')
}

function meaningOf(kind: Token['kind'], text: string): string {
  if (kind === 'field') return text.slice(1)
  return kind === 'string' ? unquote(text) : text
}

function matchAt(pattern: RegExp, source: string, at: number): string {
  pattern.lastIndex = at
  return pattern.exec(source)?.[0] ?? ''
}
