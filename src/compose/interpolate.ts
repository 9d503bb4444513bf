/**
 * Interpolates variables in the values of a stack file: `$NAME`, `${NAME}`, and the shell operators
 * `:-`, `-`, `:?`, `?`, `:+` and `+`, whose operands may contain variables too. `$$` is a literal
 * dollar sign. A `$` that does not start one of these forms is also left as it is. Keys are not
 * interpolated. `.env` files use the same rules. Source: compose-spec `12-interpolation.md`.
 */
import type { Tree } from './document.ts'
import { formatPath, sourceError, type Path, type SourceLocation } from './errors.ts'
import type { Dialect } from './schema.ts'

export type Variables = Readonly<Record<string, string | undefined>>

/** Options for substituting variables in one string. */
interface SubstitutionOptions {
  readonly variables: Variables
  /** The default is `swarm`. */
  readonly dialect?: Dialect | undefined
  /** Called for a variable that is unset and has no default. */
  readonly onMissing: (name: string) => void
  /** If given, it is called for an unset `${NAME:?reason}`, which is otherwise an error. */
  readonly onRequired?: (name: string, reason: string) => void
  /** Called for each variable that is evaluated, with the text that replaces it if it is unset. */
  readonly onUse?: (name: string, fallback: string | undefined) => void
  /** Called for a form such as `$NAME-x`, in which `docker stack` sees an operator. */
  readonly onAmbiguous?: (name: string, operator: string) => void
}

/** Options for interpolating a whole tree. */
export interface InterpolationOptions extends Omit<SubstitutionOptions, 'onAmbiguous'> {
  readonly file: string
  readonly onNotice: (message: string) => void
}

/**
 * Returns the tree with all variables substituted.
 * @throws INVALID_ARGUMENT with file and line
 */
export function interpolate(tree: Tree, options: InterpolationOptions, path: Path = []): Tree {
  if (tree.kind === 'list') {
    const items = tree.items.map((item, index) => interpolate(item, options, [...path, index]))
    return { ...tree, items }
  }
  if (tree.kind === 'mapping') {
    const entries = [...tree.entries].map(
      ([name, value]) => [name, interpolate(value, options, [...path, name])] as const,
    )
    return { ...tree, entries: new Map(entries) }
  }
  if (typeof tree.value !== 'string' || !tree.value.includes('$')) return tree
  const at = { file: options.file, line: tree.line, subject: formatPath(path) }
  const onAmbiguous = (name: string, operator: string): void =>
    options.onNotice(
      `${at.file}:${at.line}: ${at.subject}: docker stack reads "$${name}${operator}" differently; ` +
        `write "\${${name}}${operator}" to get the same result from both.`,
    )
  const text = interpolateText(tree.value, at, { ...options, onAmbiguous })
  return { ...tree, value: text, text }
}

/**
 * Substitutes the variables in one value.
 * @throws INVALID_ARGUMENT with file, line and subject
 */
export function interpolateText(
  text: string,
  at: SourceLocation & { readonly subject: string },
  options: SubstitutionOptions,
): string {
  try {
    return substitute(text, options)
  } catch (error) {
    if (!(error instanceof VariableError)) throw error
    throw sourceError(at, `${at.subject}: ${error.message}`)
  }
}

/** The error thrown for a string that cannot be interpolated. */
class VariableError extends Error {
  override readonly name = 'VariableError'
}

const NAME = /^[A-Za-z_]\w*/
const OPERATOR = /^(:?[-?+])/

/** @throws VariableError */
function substitute(text: string, options: SubstitutionOptions): string {
  let result = ''
  for (let at = 0; at < text.length;) {
    const dollar = text.indexOf('$', at)
    if (dollar === -1) return result + text.slice(at)
    result += text.slice(at, dollar)
    const rest = text.slice(dollar + 1)
    if (rest.startsWith('$')) {
      result += '$'
      at = dollar + 2
      continue
    }
    const { value, length } = rest.startsWith('{')
      ? expandBraced(rest, options)
      : expandBare(rest, options)
    result += value
    at = dollar + 1 + length
  }
  return result
}

interface Replacement {
  readonly value: string
  /** Number of characters consumed after the dollar sign. */
  readonly length: number
}

function expandBare(rest: string, options: SubstitutionOptions): Replacement {
  const name = NAME.exec(rest)?.[0]
  if (name === undefined) return { value: '$', length: 0 }
  // `docker stack` treats the rest of the string as a default value here, but Compose does not.
  const symbol = OPERATOR.exec(rest.slice(name.length))?.[0]
  if (symbol !== undefined && !symbol.endsWith('+')) options.onAmbiguous?.(name, symbol)
  return { value: lookUp(name, options), length: name.length }
}

function expandBraced(rest: string, options: SubstitutionOptions): Replacement {
  const end = options.dialect === 'compose' ? findComposeBrace(rest) : findClosingBrace(rest)
  const name = NAME.exec(rest.slice(1))?.[0]
  if (end === -1 || name === undefined) {
    const expression = rest.slice(0, end === -1 ? undefined : end + 1)
    throw new VariableError(
      `"$${expression}" is not a valid variable; write "$$" for a literal "$"`,
    )
  }
  const tail = rest.slice(1 + name.length, end)
  const operator = OPERATOR.exec(tail)?.[0] ?? ''
  if (operator === '' && tail !== '') {
    throw new VariableError(`"$${rest.slice(0, end + 1)}": "${tail}" cannot follow the name`)
  }
  const operand = tail.slice(operator.length)
  return { value: applyOperator(name, operator, operand, options), length: end + 1 }
}

/** Returns the index of the brace that closes the leading one, or -1. */
function findClosingBrace(text: string): number {
  let depth = 0
  for (let index = 0; index < text.length; index++) {
    if (text[index] === '}' && --depth === 0) return index
    if (text[index] === '{' && (index === 0 || text[index - 1] === '$')) depth++
  }
  return -1
}

/**
 * Compose counts every brace, except one that directly follows an opening brace. If they do not
 * balance, as in `${A:-{}}`, it uses the last closing brace of the line.
 */
function findComposeBrace(text: string): number {
  let depth = 0
  let last = -1
  for (const { 0: token, index } of text.matchAll(/\{.?|\}|\n/g)) {
    if (token === '\n') break
    if (token.endsWith('}')) last = index + token.length - 1
    depth += token === '}' ? -1 : 1
    if (depth === 0) break
  }
  return last
}

function applyOperator(
  name: string,
  operator: string,
  operand: string,
  options: SubstitutionOptions,
): string {
  const value = options.variables[name]
  const isSet = operator.startsWith(':') ? (value ?? '') !== '' : value !== undefined
  const symbol = operator.replace(':', '')
  if (symbol !== '') options.onUse?.(name, { '-': operand, '+': '' }[symbol])
  switch (symbol) {
    case '-':
      return isSet ? (value ?? '') : substitute(operand, options)
    case '+':
      return isSet ? substitute(operand, options) : ''
    case '?': {
      if (isSet) return value ?? ''
      if (options.onRequired !== undefined) {
        options.onRequired(name, operand)
        return ''
      }
      const reason = operand === '' ? '' : `: ${substitute(operand, options)}`
      throw new VariableError(`required variable ${name} is missing a value${reason}`)
    }
    default:
      return lookUp(name, options)
  }
}

function lookUp(name: string, { variables, onMissing, onUse }: SubstitutionOptions): string {
  onUse?.(name, undefined)
  const value = variables[name]
  if (value === undefined) onMissing(name)
  return value ?? ''
}
