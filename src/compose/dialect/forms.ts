/**
 * Rewrites the values that Compose reads differently from `docker stack`, before the schema sees
 * them. `cluster-tests/compose-answers/` compares the result with the program's.
 */
import { formatGoDuration, parseDuration } from '../../formats/quantity.ts'
import { hasPath, nodeAt, type Leaf, type Tree } from '../document.ts'
import type { Path } from '../errors.ts'
import type { StackFile } from '../schema.ts'
import { mapValues } from '../specs/resolve-content.ts'

const PAIR_OPTIONS = ['environment', 'labels', 'sysctls', 'build.args', 'deploy.labels']

const SHORT_OPTIONS = ['build', 'depends_on', 'networks']

type TextLeaf = Leaf & { readonly text: string }
type Rewrite = (leaf: TextLeaf, notice: (message: string) => void) => Tree

/** The patterns match paths below a service. */
const REWRITES: readonly (readonly [RegExp, Rewrite])[] = [
  [/^(?:command|entrypoint)$/, splitCommand],
  [/^deploy\.restart_policy\.condition$/, condition],
  [/^(?:stop_grace_period|healthcheck\.(?:timeout|start_period|\w*interval))$/, duration],
  [/^deploy\.\w+_(?:policy|config)\.(?:delay|window|monitor)$/, duration],
]

export function withComposeForms(
  tree: Tree,
  onNotice: (path: Path, line: number, message: string) => void,
  path: Path = [],
): Tree {
  if (tree.kind === 'list') {
    const items = tree.items.map((item, n) => withComposeForms(item, onNotice, [...path, n]))
    return { ...tree, items }
  }
  if (tree.kind === 'mapping') {
    const entries = [...tree.entries].map(
      ([name, value]) => [name, withComposeForms(value, onNotice, [...path, name])] as const,
    )
    return { ...tree, entries: new Map(entries) }
  }
  const { text, line } = tree
  if (path[0] !== 'services' || text === null) return tree
  const [, rewrite] = REWRITES.find(([pattern]) => pattern.test(path.slice(2).join('.'))) ?? []
  return rewrite?.({ ...tree, text }, (message) => onNotice(path, line, message)) ?? tree
}

function withText({ line }: Leaf, text: string): Leaf {
  return { kind: 'leaf', line, value: text, text }
}

/** Compose also accepts the values of `restart` here. */
function condition(leaf: TextLeaf): Leaf {
  if (leaf.text === 'always' || leaf.text === 'unless-stopped') return withText(leaf, 'any')
  return leaf.text === 'no' ? withText(leaf, 'none') : leaf
}

/** Compose also accepts days and weeks, and numbers such as `+1`, `.5` and `1.`. */
function duration(leaf: TextLeaf): Leaf {
  const hours = { d: 24, w: 7 * 24 }
  const usual = leaf.text
    .trim()
    .replace(/^\+/, '')
    .replaceAll('\u03BC', 'u')
    .replaceAll(/(\d+\.?\d*|\.\d+)([dw]?)/g, (_, amount: string, unit: 'd' | 'w' | '') =>
      unit === '' ? String(Number(amount)) : `${Number(amount) * hours[unit]}h`,
    )
  const ns = parseDuration(usual)
  return Number.isNaN(ns) ? leaf : withText(leaf, formatGoDuration(ns))
}

/** A quoted string, a command substitution, an escape or an ordinary character. */
const PART = /"(?:[^"\\]|\\.)*"|'[^']*'|`[^`]*`|\$\([^)]*\)|\\.?|[^ \t\r\n"';&|<>]/gs
const WORD = new RegExp(`[ \\t\\r\\n]*((?:${PART.source})+)`, 'gsy')

/** Compose keeps a command substitution in one word, and stops at the first shell operator. */
function splitCommand(leaf: TextLeaf, notice: (message: string) => void): Tree {
  const matches = [...leaf.text.matchAll(WORD)]
  const rest = leaf.text.slice(matches.reduce((length, [text]) => length + text.length, 0))
  const operator = /^\s*([;&|<>]+)/.exec(rest)?.[1]
  // The schema reports an unterminated quote.
  if (operator === undefined && rest.trim() !== '') return leaf
  const words = matches.map(([, word = '']) => word.replaceAll(PART, unquoted))
  // The number in `2>` belongs to the operator.
  if (rest.startsWith('>') && /^\d+$/.test(words.at(-1) ?? '')) words.pop()
  if (operator !== undefined) {
    notice(
      `the command ends before "${operator}", as in Compose, because no shell runs it; ` +
        "quote that word, or write sh -c '…'",
    )
  }
  return { kind: 'list', line: leaf.line, items: words.map((word) => withText(leaf, word)) }
}

function unquoted(part: string): string {
  if (part.startsWith("'")) return part.slice(1, -1)
  const text = part.startsWith('"') ? part.slice(1, -1) : part
  return text.replaceAll(/\\(.)/gs, (_, letter: string) => ({ n: '\n', t: '\t' })[letter] ?? letter)
}

/**
 * Records the notations that matter to a merge: whether `NAME=value` settings are a list or a
 * mapping, which options have their short form, and which logging options are null.
 */
export function withNotations(content: StackFile, tree: Tree): StackFile {
  const services = mapValues(content.services ?? {}, (service, name) => {
    const notations = PAIR_OPTIONS.flatMap((option) => {
      const path = ['services', name, ...option.split('.')]
      return hasPath(tree, path) ? [[option, hasPath(tree, [...path, 0]) ? 'list' : 'mapping']] : []
    })
    const short = SHORT_OPTIONS.filter(
      (option) => nodeAt(tree, ['services', name, option])?.kind !== 'mapping' && option in service,
    )
    const nulls = Object.keys(service.logging?.options ?? {}).filter((option) => {
      const node = nodeAt(tree, ['services', name, 'logging', 'options', option])
      return node?.kind === 'leaf' && node.text === null
    })
    const entries = [
      ...notations,
      ...short.map((option) => [`short ${option}`, 'short']),
      ...nulls.map((option) => [`null ${option}`, 'null']),
    ]
    return { ...service, notations: Object.fromEntries(entries) as Record<string, string> }
  })
  return { ...content, services }
}
