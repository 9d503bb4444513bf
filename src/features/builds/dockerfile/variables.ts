/** Expands the variables in a word of a Dockerfile and removes its quotes. */
import { dockerfileError } from './instructions.ts'

export type Variables = ReadonlyMap<string, string>

/** Linux's limit for one environment variable. It also stops a value from doubling without end. */
const VALUE_LENGTH_MAX = 128 * 1024

interface Scope {
  readonly variables: Variables
  readonly escape: string
  /** The line to name in errors. */
  readonly line: number
}

/**
 * Supports `$NAME`, `${NAME}` and the modifiers `-`, `+` and `?`, with or without a colon.
 * @throws INVALID_ARGUMENT
 */
export function expandWord(word: string, scope: Scope): string {
  let result = ''
  let quote = ''
  for (let at = 0; at < word.length;) {
    const character = word.charAt(at)
    at += 1
    if (character === quote) quote = ''
    else if (quote === "'") result += character
    else if (quote === '' && `"'`.includes(character)) quote = character
    else if (character === scope.escape) result += word.charAt(at++)
    else if (character === '$') {
      const { value, length } = expandVariable(word.slice(at), scope)
      result += value
      at += length
      if (result.length > VALUE_LENGTH_MAX) {
        throw dockerfileError(scope.line, 'a value is longer than the limit of 128 KiB')
      }
    } else result += character
  }
  return result
}

export function splitAssignment(word: string): readonly [name: string, value?: string] {
  const at = word.indexOf('=')
  return at < 0 ? [word] : [word.slice(0, at), word.slice(at + 1)]
}

/** Expands the variable at the start of `text`, which follows a dollar sign. */
function expandVariable(text: string, scope: Scope): { value: string; length: number } {
  if (!text.startsWith('{')) {
    const [name = ''] = /^\w*/.exec(text) ?? []
    return { value: name === '' ? '$' : (scope.variables.get(name) ?? ''), length: name.length }
  }
  const end = closingBrace(text)
  const match = end < 0 ? null : /^(\w+)(?:(:?)([-+?])(.*))?$/.exec(text.slice(1, end))
  if (match === null) throw dockerfileError(scope.line, `unsupported substitution in $${text}`)
  return { value: substitute(match, scope), length: end + 1 }
}

function substitute(match: RegExpExecArray, scope: Scope): string {
  const [, name = '', colon, modifier, operand = ''] = match
  const value = scope.variables.get(name)
  const isSet = value !== undefined && (colon === '' || value !== '')
  if (modifier === '?' && !isSet) {
    throw dockerfileError(scope.line, `${name}: ${operand || 'a value is required'}`)
  }
  const usesOperand = modifier === (isSet ? '+' : '-')
  return usesOperand ? expandWord(operand, scope) : (value ?? '')
}

/** Returns the position of the brace that closes the first one, or -1. */
function closingBrace(text: string): number {
  let depth = 0
  for (const { 0: brace, index } of text.matchAll(/[{}]/g)) {
    depth += brace === '{' ? 1 : -1
    if (depth === 0) return index
  }
  return -1
}
