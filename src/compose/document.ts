/**
 * Parses a YAML file into a tree in which every value records its line number. Anchors, aliases and
 * merge keys (`<<`) are resolved. `!reset` and `!override` discard values from earlier files, and
 * `cleared` lists their paths. Source: compose-spec `13-merge.md`, yaml.org/type/merge.
 */
import { Lexer, LineCounter, isAlias, isMap, isScalar, isSeq, parseAllDocuments, visit } from 'yaml'
import type { Alias, Document, Node, ParsedNode, Scalar as YamlScalar, YAMLMap } from 'yaml'
import { indentContinuations } from './continuation-lines.ts'
import { fileError, formatPath, sourceError, type Path, type SourceLocation } from './errors.ts'
import { parsePlainScalar, type Scalar } from './scalar.ts'

/** A YAML value with its line number. */
export type Tree = Leaf | List | Mapping

/** A scalar value. */
export interface Leaf extends Scalar {
  readonly kind: 'leaf'
  readonly line: number
  /** The original text, if it differs from the parsed form (for example, `0440`). */
  readonly source?: string
  /** Set for an unquoted value that the parser of Compose reads in a way of its own. */
  readonly isAmbiguous?: true
}

interface List {
  readonly kind: 'list'
  readonly line: number
  readonly items: readonly Tree[]
}

/** A mapping. Each entry records the line of its key. */
interface Mapping {
  readonly kind: 'mapping'
  readonly line: number
  readonly entries: ReadonlyMap<string, Tree>
}

/** A parsed file, or one of its documents. */
export interface Source {
  readonly file: string
  readonly tree: Mapping
  /** Paths at which values from earlier files are discarded. */
  readonly cleared: readonly Path[]
}

/**
 * Maximum number of values, counting every expansion of an alias. A few lines of nested aliases can
 * expand to billions.
 * @limit deployments Values in a Compose file, after expanding YAML aliases.
 */
const VALUES_MAX = 200_000
const TOO_MANY_VALUES =
  `the file has more than ${VALUES_MAX} values after expanding aliases; ` +
  'move shared variables into an env_file, or split the stack'

/** Unicode spaces that look like an ordinary space. */
export const NO_BREAK_SPACE = /[\u00A0\u2007\u202F\u3000]/

/** A value such as `[::1]:80`, which YAML takes for a list. */
const UNQUOTED_IPV6 = /(?:^|[\s,[])\[[\da-f]*:[\da-f]*:[\da-f:/]*\][:/]\d/i

const DATE = /^\d{4}-(?:0?[1-9]|1[0-2])-[0-3]?\d(?:$|[Tt ] *\d\d?:\d\d?:\d)/
const SPECIAL_WORD = /^(?:<<|-0|[-+]?\.inf|\.nan)$/i

const MERGE_KEY = '<<'

/** The rules and parts of error messages that depend on the kind of file. */
export interface FileKind {
  /** The keys that the file should start with. */
  readonly expected: string
  /** What to do instead of putting several documents in one file. */
  readonly severalDocuments: string
  /** Whether a `|` or `>` block lacks its last line break if the file does, as in Go's parser. */
  readonly endsAsWritten?: boolean
}

const STACK_FILE: FileKind = {
  expected: 'a "services:" key',
  severalDocuments: 'use separate files, each with its own -c',
}

const COMPOSE_FILE: FileKind = { ...STACK_FILE, endsAsWritten: true }

/** Parses a file that must have exactly one document. @throws INVALID_ARGUMENT */
export function parseSource(text: string, file: string, kind: FileKind = STACK_FILE): Source {
  const [first, second] = parseSources(text, file, kind)
  if (first === undefined) throw emptyFileError(file, kind)
  if (second === undefined) return first
  const message = `a second YAML document starts here ("---"): ${kind.severalDocuments}`
  throw sourceError({ file, line: second.line }, message)
}

export function emptyFileError(file: string, kind: FileKind = STACK_FILE): Error {
  return sourceError({ file, line: 1 }, `the file is empty: expected ${kind.expected}`)
}

/** Parses the documents of a file, apart from empty ones. @throws INVALID_ARGUMENT */
export function parseSources(
  text: string,
  file: string,
  kind: FileKind = COMPOSE_FILE,
): (Source & { readonly line: number })[] {
  if (hasTooManyValues(text)) throw fileError(file, TOO_MANY_VALUES)
  const lines = new LineCounter()
  const indented = indentContinuations(text)
  const documents = parseAllDocuments(indented, {
    schema: 'failsafe',
    lineCounter: lines,
    uniqueKeys: false,
    logLevel: 'error',
    prettyErrors: false,
  })
  const reader = new Reader(file, lines)
  return documents.flatMap((document) => {
    // Go's parser does not require a space between a closing quote or bracket and a comment.
    const error = document.errors.find(({ message }) => !message.startsWith('Comments must be'))
    if (error !== undefined) {
      const location = reader.locationAt(error.pos[0])
      const line = text.split('\n')[location.line - 1] ?? ''
      throw sourceError(location, syntaxMessage(error.code, error.message, line))
    }
    if (kind.endsAsWritten === true) trimLastBlock(document, indented)
    const { tree, cleared } = reader.readDocument(document)
    const { line } = reader.locationAt(document.range[0])
    if (tree?.kind === 'mapping') return { file, line, tree, cleared }
    if (tree === undefined || (tree.kind === 'leaf' && tree.text === null)) return []
    const message = `the file does not contain a mapping: expected ${kind.expected}`
    throw sourceError({ file, line: tree.line }, message)
  })
}

function trimLastBlock(document: Document.Parsed, text: string): void {
  const lastLine = text.slice(text.lastIndexOf('\n') + 1)
  if (lastLine === '') return
  // A line of spaces is part of the value only if it is indented further than the block.
  const lineBreak = /^ +$/.test(lastLine) ? /(?<=\n +)\n$/ : /\n$/
  visit(document, {
    Scalar(_key, node) {
      if (node.type?.startsWith('BLOCK') !== true || node.range?.[1] !== text.length) return
      node.value = String(node.value).replace(lineBreak, '')
    },
  })
}

/**
 * A cheap check that runs before parsing, because the parser needs about a kilobyte of memory per
 * value. Counts each YAML indicator separately: a file has at least as many values as it has
 * occurrences of any one indicator.
 */
function hasTooManyValues(text: string): boolean {
  if (text.length <= VALUES_MAX) return false
  const counts = new Map(['-', '?', ':', ',', '[', '{'].map((indicator) => [indicator, 0]))
  for (const token of new Lexer().lex(text)) {
    const count = counts.get(token)
    if (count === VALUES_MAX) return true
    if (count !== undefined) counts.set(token, count + 1)
  }
  return false
}

/** Rewords a YAML syntax error, with advice for the most common mistakes. */
function syntaxMessage(code: string, message: string, line: string): string {
  if (line.startsWith('```')) return 'this line is a Markdown code fence: remove it'
  if (NO_BREAK_SPACE.test(line)) {
    return 'this line contains a non-breaking space, perhaps copied from a web page: retype it'
  }
  if (UNQUOTED_IPV6.test(line)) return 'an IPv6 address in brackets must be in quotes'
  if (code === 'TAB_AS_INDENT') return 'a tab is used for indentation: use spaces'
  const text = message.charAt(0).toLowerCase() + message.slice(1)
  return `invalid YAML: ${text}`
}

/** Turns the nodes of a file's documents into trees. */
class Reader {
  readonly #file: string
  readonly #lines: LineCounter
  #cleared: Path[] = []
  #count = 0
  /** The targets of all aliases. The library would scan the whole document for each one. */
  readonly #targets = new Map<Node, Node | undefined>()

  constructor(file: string, lines: LineCounter) {
    this.#file = file
    this.#lines = lines
  }

  readDocument(document: Document.Parsed): { tree: Tree | undefined; cleared: readonly Path[] } {
    this.#cleared = []
    const anchors = new Map<string, Node>()
    visit(document, {
      Node: (_key, node) => {
        if (isAlias(node)) this.#targets.set(node, anchors.get(node.source))
        else if (node.anchor !== undefined) anchors.set(node.anchor, node)
      },
    })
    return { tree: this.read(document.contents, []), cleared: this.#cleared }
  }

  locationAt(offset: number): SourceLocation {
    return { file: this.#file, line: Math.max(1, this.#lines.linePos(offset).line) }
  }

  /** Returns undefined for a value that is tagged `!reset`, as if it had not been written. */
  read(node: Node | ParsedNode | null, path: Path): Tree | undefined {
    if (node === null) return { kind: 'leaf', line: 1, value: null, text: null }
    const location = this.locationAt(node.range?.[0] ?? 0)
    if (++this.#count > VALUES_MAX) {
      throw sourceError(location, TOO_MANY_VALUES)
    }
    if (isAlias(node)) return this.read(this.#resolveAlias(node, location), path)
    if (node.tag === '!reset' || node.tag === '!override') {
      if (path.some((part) => typeof part === 'number')) {
        throw sourceError(
          location,
          `${node.tag} can be used only on mapping values, not inside a list`,
        )
      }
      this.#cleared.push(path)
      if (node.tag === '!reset') return undefined
    }
    if (isMap(node)) return this.#readMapping(node, path, location)
    if (isSeq(node)) {
      const items = node.items.map((item, index) => this.read(item as Node, [...path, index]))
      return {
        kind: 'list',
        line: location.line,
        items: items.filter((item) => item !== undefined),
      }
    }
    return { kind: 'leaf', line: location.line, ...toScalar(node, location) }
  }

  #resolveAlias(node: Alias, location: SourceLocation): Node {
    const target = this.#targets.get(node)
    if (target === undefined) throw sourceError(location, `anchor &${node.source} is not defined`)
    // An alias always follows the start of its anchored node, so an alias that starts before that
    // node ends is inside it.
    if ((node.range?.[0] ?? 0) < (target.range?.[1] ?? 0)) {
      throw sourceError(location, `*${node.source} is inside its own anchor: move it out`)
    }
    return target
  }

  #readMapping(node: YAMLMap, path: Path, location: SourceLocation): Mapping {
    const entries = new Map<string, Tree>()
    const merged: Mapping[] = []
    for (const pair of node.items) {
      const key = pair.key as Node | null
      const keyLocation =
        key?.range === undefined || key.range === null ? location : this.locationAt(key.range[0])
      if (!isScalar(key)) throw sourceError(keyLocation, 'a key must be a string')
      const name = String(key.value)
      if (name === MERGE_KEY && key.type === 'PLAIN') {
        merged.push(...this.#readMergeSources(pair.value as Node | null, path, keyLocation))
        continue
      }
      const duplicate = entries.get(name)
      if (duplicate !== undefined) {
        const first = `first defined on line ${duplicate.line}`
        throw sourceError(keyLocation, `${formatPath([...path, name])} is defined twice; ${first}`)
      }
      const value = this.read(pair.value as Node | null, [...path, name])
      if (value !== undefined) entries.set(name, { ...value, line: keyLocation.line })
    }
    // The mapping's own keys take precedence, followed by the merged mappings in order.
    for (const item of merged) {
      for (const [name, value] of item.entries) if (!entries.has(name)) entries.set(name, value)
    }
    return { kind: 'mapping', line: location.line, entries }
  }

  #readMergeSources(node: Node | null, path: Path, location: SourceLocation): readonly Mapping[] {
    // The items of a list are read at the path of the mapping, where their `!reset` tags apply.
    const trees = (isSeq(node) ? node.items : [node]).map((item) => this.read(item as Node, path))
    const found = trees.flatMap<Tree | undefined>((tree) =>
      tree?.kind === 'list' ? tree.items : [tree],
    )
    return found.map((item) => {
      if (item?.kind === 'mapping') return item
      throw sourceError(location, '"<<" requires a mapping, such as *common, or a list of mappings')
    })
  }
}

function toScalar(node: YamlScalar, location: SourceLocation): Omit<Leaf, 'kind' | 'line'> {
  const text = String(node.value)
  if (node.tag === '!!binary' || node.tag === 'tag:yaml.org,2002:binary') {
    throw sourceError(location, 'binary values are not supported')
  }
  const isText = node.type !== 'PLAIN' || /(?:^!!|:)str$/.test(node.tag ?? '')
  if (isText && !/(?:^!!|:)(?:int|float|bool|null)$/.test(node.tag ?? ''))
    return { value: text, text }
  const scalar = parsePlainScalar(text)
  const isChanged = typeof scalar.value === 'number' && scalar.text !== text
  const isAmbiguous =
    DATE.test(text) ||
    SPECIAL_WORD.test(text) ||
    (scalar.text !== text && node.tag?.startsWith('!'))
  return { ...scalar, ...(isChanged && { source: text }), ...(isAmbiguous && { isAmbiguous }) }
}

/** Returns the line of the value at a path, or of its nearest existing ancestor. */
export function lineOf(tree: Tree, path: Path): number {
  const [first, ...rest] = path
  const next = first === undefined ? undefined : childOf(tree, first)
  return next === undefined ? tree.line : lineOf(next, rest)
}

/** In a list, a name selects the last item of the form `NAME=value`. */
function childOf(tree: Tree, key: Path[number]): Tree | undefined {
  if (tree.kind === 'leaf') return undefined
  if (tree.kind === 'mapping') return tree.entries.get(String(key))
  return (
    tree.items[Number(key)] ??
    tree.items.findLast(
      (item) => item.kind === 'leaf' && item.text?.startsWith(`${String(key)}=`) === true,
    )
  )
}

/** Returns whether there is a value at a path. */
export function hasPath(tree: Tree, path: Path): boolean {
  return nodeAt(tree, path) !== undefined
}

export function nodeAt(tree: Tree, path: Path): Tree | undefined {
  return path.reduce<Tree | undefined>((node, key) => node && childOf(node, key), tree)
}

/** Converts a tree to plain data in which every scalar is a string or null. */
export function toStringData(tree: Tree): unknown {
  if (tree.kind === 'leaf') return tree.text
  if (tree.kind === 'list') return tree.items.map(toStringData)
  return Object.fromEntries([...tree.entries].map(([name, value]) => [name, toStringData(value)]))
}

/** Converts a tree to plain data, keeping numbers and booleans. */
export function toTypedData(tree: Tree): unknown {
  if (tree.kind === 'leaf') return tree.value
  if (tree.kind === 'list') return tree.items.map(toTypedData)
  return Object.fromEntries([...tree.entries].map(([name, value]) => [name, toTypedData(value)]))
}
