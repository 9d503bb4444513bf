/** Expands the variables in the text of a Dockerfile, by the rules of BuildKit. */
import { dockerfileError } from './instructions.ts'
import {
  literalPart,
  matchEnds,
  wildcardPart,
  type PatternPart,
} from '../../../formats/wildcards.ts'

export type Variables = ReadonlyMap<string, string>

/** Linux's limit for one environment variable. It also stops a value from doubling without end. */
const VALUE_LENGTH_MAX = 128 * 1024
/** Bounds the memory that many references to a long value can take. */
const EXPANDED_LENGTH_MAX = 16 * 1024 ** 2

/** The shell's parameters, such as `$1` and `$@`, count as variables that are not set. */
const NAME = /\d+|[@*#?$!-]|[\p{L}\d_]*/uy
const MODIFIER = /\}|:?[-+?]|##?|%%?|\/\/?/y

export interface Scope {
  readonly variables: Variables
  readonly escape: string
  /** The line to name in errors. */
  readonly line: number
  /** Counts the characters that variables have produced in the whole Dockerfile. */
  readonly expanded?: { length: number }
}

/** Also removes the word's quotes. @throws INVALID_ARGUMENT */
export function expandWord(word: string, scope: Scope): string {
  return new Expander(word, scope, `"'`).readUntil('')
}

/** Quotes are ordinary characters in a here-document. @throws INVALID_ARGUMENT */
export function expandDocument(text: string, scope: Scope): string {
  return new Expander(text, { ...scope, escape: '\\' }, '').readUntil('')
}

/** Returns a word that expands to `text`. */
export function quoteWord(text: string): string {
  return /^[\w/.:*@+,][\w/.:*@+,-]*$/.test(text) ? text : `"${text.replaceAll(/["$\\]/g, '\\$&')}"`
}

export function splitAssignment(word: string): readonly [name: string, value?: string] {
  const at = word.indexOf('=')
  return at < 0 ? [word] : [word.slice(0, at), word.slice(at + 1)]
}

class Expander {
  readonly #text: string
  readonly #scope: Scope
  readonly #quotes: string
  #at = 0

  constructor(text: string, scope: Scope, quotes: string) {
    this.#text = text
    this.#scope = scope
    this.#quotes = quotes
  }

  /** Consumes the character `end`, which is empty for the end of the text. */
  readUntil(end: string, isPattern = false): string {
    const { escape, line } = this.#scope
    let result = ''
    for (let character = this.#next(); character !== end; character = this.#next()) {
      if (character === '') throw dockerfileError(line, `a closing ${end} is missing`)
      if (end === "'") result += character
      else if (character === '$') result += this.#countExpansion(this.#readVariable())
      else if (character === escape) result += (isPattern ? '\\' : '') + this.#readEscaped(end)
      else if (end !== '"' && this.#quotes.includes(character)) result += this.readUntil(character)
      else result += character
      this.#checkLength(result.length)
    }
    return result
  }

  #readEscaped(end: string): string {
    const { escape } = this.#scope
    const isLiteral = end === '"' && !`"$${escape}`.includes(this.#text.charAt(this.#at))
    return isLiteral ? escape : this.#next()
  }

  #readVariable(): string {
    const { variables, line } = this.#scope
    const hasBraces = this.#take(/\{/y) !== ''
    const name = this.#take(NAME)
    const value = variables.get(name)
    if (!hasBraces) return name === '' ? '$' : (value ?? '')
    const modifier = this.#take(MODIFIER)
    if (name === '' || modifier === '') {
      throw dockerfileError(line, `unsupported substitution in \${${name}${this.#take(/\S*/y)}`)
    }
    if (modifier === '}') return value ?? ''
    if (/[#%/]/.test(modifier)) return this.#applyPattern(modifier, value ?? '')
    return this.#applyCondition(modifier, name)
  }

  #applyCondition(modifier: string, name: string): string {
    const { variables, line } = this.#scope
    const value = variables.get(name)
    const operand = this.readUntil('}')
    const isSet = value !== undefined && (value !== '' || !modifier.startsWith(':'))
    if (modifier.endsWith('?') && !isSet) {
      throw dockerfileError(line, `${name}: ${operand || 'a value is required'}`)
    }
    return modifier.endsWith(isSet ? '+' : '-') ? operand : (value ?? '')
  }

  #applyPattern(modifier: string, value: string): string {
    const pattern = this.readUntil(modifier.startsWith('/') ? '/' : '}', true)
    const parts = (pattern.match(/\\?./gsu) ?? []).map((token) =>
      /^\\./su.test(token) ? literalPart(token.slice(1)) : wildcardPart(token),
    )
    const characters = Array.from(value)
    if (modifier.startsWith('/')) return this.#replace(parts, characters, modifier === '//')
    const isSuffix = modifier.startsWith('%')
    const lengths = isSuffix
      ? matchEnds(parts.toReversed(), characters.toReversed())
      : matchEnds(parts, characters)
    const length = lengths.at(modifier.length === 1 ? 0 : -1) ?? 0
    return characters.toSpliced(isSuffix ? characters.length - length : 0, length).join('')
  }

  /** Replaces the longest match at the first possible start, and optionally the later ones. */
  #replace(parts: readonly PatternPart[], characters: string[], replacesAll: boolean): string {
    const replacement = this.readUntil('}')
    // One pass backwards finds every offset at which a match starts.
    const everywhere = [...characters.keys(), characters.length]
    const distances = matchEnds(parts.toReversed(), characters.toReversed(), everywhere)
    let [result, end] = ['', 0]
    for (const start of distances.map((length) => characters.length - length).toReversed()) {
      if (start < end) continue
      result += characters.slice(end, start).join('') + replacement
      this.#checkLength(result.length)
      end = matchEnds(parts, characters, [start]).at(-1) ?? start
      if (!replacesAll) break
    }
    return result + characters.slice(end).join('')
  }

  #countExpansion(text: string): string {
    const { expanded = { length: 0 }, line } = this.#scope
    expanded.length += text.length
    if (expanded.length <= EXPANDED_LENGTH_MAX) return text
    throw dockerfileError(line, 'the variables expand to more than the limit of 16 MiB in total')
  }

  #checkLength(length: number): void {
    if (length <= VALUE_LENGTH_MAX) return
    throw dockerfileError(this.#scope.line, 'a value is longer than the limit of 128 KiB')
  }

  #next(): string {
    return this.#text.charAt(this.#at++)
  }

  #take(sticky: RegExp): string {
    sticky.lastIndex = this.#at
    const [text = ''] = sticky.exec(this.#text) ?? []
    this.#at += text.length
    return text
  }
}
