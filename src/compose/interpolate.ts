/**
 * Variables in the values of a stack file: `$NAME`, `${NAME}`, and with `:-`, `-`, `:?`, `?`, `:+`,
 * `+` as in a shell; `$$` is a dollar. The text behind these signs may have variables itself.
 * A `$` that starts none of these forms is kept. Names of members are not touched. `.env` files use
 * the same rules. Source: compose-spec `12-interpolation.md`.
 */
import type { Tree } from './document.ts'
import { pathText, problem } from './problem.ts'
import type { Path, Place } from './problem.ts'

/** Variables by name. */
export type Variables = Readonly<Record<string, string | undefined>>

/** How variables are replaced. */
interface Substitution {
  readonly variables: Variables
  /** Called for a variable that nobody has set and that has no default. */
  readonly onMissing: (name: string) => void
  /** Refuses `$NAME-x` and the like, which `docker stack` and Compose read differently. */
  readonly refusesAmbiguity: boolean
}

/** What interpolation is given besides the tree. */
interface Interpolation extends Omit<Substitution, 'refusesAmbiguity'> {
  readonly file: string
}

/** The tree with all variables replaced. @throws INVALID_ARGUMENT with file and line */
export function interpolate(tree: Tree, options: Interpolation, path: Path = []): Tree {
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
  const at = { file: options.file, line: tree.line, subject: pathText(path) }
  const text = interpolateText(tree.value, at, { ...options, refusesAmbiguity: true })
  return { ...tree, value: text, text }
}

/** One value with its variables replaced. @throws INVALID_ARGUMENT with file, line and subject */
export function interpolateText(
  text: string,
  at: Place & { readonly subject: string },
  options: Substitution,
): string {
  try {
    return substitute(text, options)
  } catch (error) {
    if (!(error instanceof VariableError)) throw error
    throw problem(at, `${at.subject}: ${error.message}`)
  }
}

/** A text that cannot be interpolated. */
class VariableError extends Error {
  override readonly name = 'VariableError'
}

const NAME = /^[A-Za-z_]\w*/
const OPERATOR = /^(:?[-?+])/

/** One text with its variables replaced. @throws VariableError */
function substitute(text: string, options: Substitution): string {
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
    const { value, length } = rest.startsWith('{') ? braced(rest, options) : bare(rest, options)
    result += value
    at = dollar + 1 + length
  }
  return result
}

interface Replacement {
  readonly value: string
  /** Characters that it stands for, after the dollar. */
  readonly length: number
}

function bare(rest: string, options: Substitution): Replacement {
  const name = NAME.exec(rest)?.[0]
  if (name === undefined) return { value: '$', length: 0 }
  // Docker's tools take the rest of the text for a default here, Compose does not.
  const sign = OPERATOR.exec(rest.slice(name.length))?.[0]
  if (options.refusesAmbiguity && sign !== undefined && !sign.endsWith('+')) {
    throw new VariableError(
      `"$${name}${sign}" is read in two ways: write "\${${name}}${sign}", or "\${${name}${sign}…}" ` +
        'for a default',
    )
  }
  return { value: valueOf(name, options), length: name.length }
}

function braced(rest: string, options: Substitution): Replacement {
  const end = closingBrace(rest)
  const name = NAME.exec(rest.slice(1))?.[0]
  if (end === -1 || name === undefined) {
    const shown = rest.slice(0, end === -1 ? undefined : end + 1)
    throw new VariableError(
      `"$${shown}" is no variable; a "$" that is meant as such is written "$$"`,
    )
  }
  const tail = rest.slice(1 + name.length, end)
  const operator = OPERATOR.exec(tail)?.[0] ?? ''
  if (operator === '' && tail !== '') {
    throw new VariableError(`"$${rest.slice(0, end + 1)}": "${tail}" cannot follow the name`)
  }
  const word = tail.slice(operator.length)
  return { value: applied(name, operator, word, options), length: end + 1 }
}

/** Position of the brace that ends the one at the beginning. */
function closingBrace(text: string): number {
  let depth = 0
  for (let index = 0; index < text.length; index++) {
    if (text[index] === '}' && --depth === 0) return index
    if (text[index] === '{' && (index === 0 || text[index - 1] === '$')) depth++
  }
  return -1
}

function applied(name: string, operator: string, word: string, options: Substitution): string {
  const value = options.variables[name]
  const isThere = operator.startsWith(':') ? (value ?? '') !== '' : value !== undefined
  switch (operator.replace(':', '')) {
    case '-':
      return isThere ? (value ?? '') : substitute(word, options)
    case '+':
      return isThere ? substitute(word, options) : ''
    case '?': {
      if (isThere) return value ?? ''
      const reason = word === '' ? '' : `: ${substitute(word, options)}`
      throw new VariableError(`the variable ${name} is needed${reason}`)
    }
    default:
      return valueOf(name, options)
  }
}

function valueOf(name: string, { variables, onMissing }: Substitution): string {
  const value = variables[name]
  if (value === undefined) onMissing(name)
  return value ?? ''
}
