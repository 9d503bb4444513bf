/**
 * Reads the `mode` of secrets, configs and tmpfs mounts. A string is octal, whether it is quoted or
 * comes from a variable. A YAML number has its own value, so `0440` and `288` are the same mode.
 */
import type { Leaf, Tree } from './document.ts'
import { formatPath, type Path } from './errors.ts'
import { ParseError, parsedString } from './fields.ts'

const MODE_MAX = 0o7777

/** The paths of modes below a service. */
const MODE_PATH = /^(?:(?:secrets|configs)\[\d+\]|volumes\[\d+\]\.tmpfs)\.mode$/

/** Decimal numbers that were probably meant as octal. 504 is excluded, because it is 0770. */
const LOOKS_OCTAL = /^(?!504)1?[4-7][04-7][04-7]$/

/** A mode in octal. */
export const fileMode = parsedString((input) => {
  const digits = /^(?:0o)?([0-7]+)$/.exec(input.trim())?.[1]
  const value = digits === undefined ? NaN : parseInt(digits, 8)
  if (value <= MODE_MAX) return value
  throw new ParseError(`must be an octal mode such as "0440", not "${input}"`)
})

/**
 * Rewrites the modes that are YAML numbers in octal, because the schema sees only strings.
 * `onNotice` is called for a number that seems to lack its leading zero.
 */
export function withOctalModes(
  tree: Tree,
  onNotice: (line: number, message: string) => void,
  path: Path = [],
): Tree {
  if (tree.kind === 'list') {
    const items = tree.items.map((item, index) => withOctalModes(item, onNotice, [...path, index]))
    return { ...tree, items }
  }
  if (tree.kind === 'mapping') {
    const entries = [...tree.entries].map(
      ([name, value]) => [name, withOctalModes(value, onNotice, [...path, name])] as const,
    )
    return { ...tree, entries: new Map(entries) }
  }
  if (typeof tree.value !== 'number' || !isMode(path)) return tree
  const text = `0${tree.value.toString(8)}`
  if (isMissingZero(tree)) {
    const advice = `write 0${tree.value} if you meant it as octal`
    onNotice(tree.line, `${formatPath(path)}: ${tree.value} is decimal for ${text}; ${advice}.`)
  }
  return { ...tree, text }
}

function isMode(path: Path): boolean {
  return path[0] === 'services' && MODE_PATH.test(formatPath(path.slice(2)))
}

function isMissingZero({ source, text }: Leaf): boolean {
  return source === undefined && LOOKS_OCTAL.test(text ?? '')
}
