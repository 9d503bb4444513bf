/**
 * A file of YAML as a tree in which every value knows its line. Anchors, aliases and merge keys
 * (`<<`) are resolved. `!reset` and `!override` take away what files before this one say:
 * `cleared` names these paths. Source: compose-spec `13-merge.md`, yaml.org/type/merge.
 */
import { Lexer, LineCounter, isAlias, isMap, isScalar, isSeq, parseDocument } from 'yaml'
import type { Alias, Document, Node, ParsedNode, Scalar as YamlScalar, YAMLMap } from 'yaml'
import { fileProblem, pathText, problem } from './problem.ts'
import type { Path, Place } from './problem.ts'
import { plainScalar } from './scalar.ts'
import type { Scalar } from './scalar.ts'

/** A value with the line where it stands. */
export type Tree = Leaf | List | Mapping

/** A single value. */
export interface Leaf extends Scalar {
  readonly kind: 'leaf'
  readonly line: number
  /** As it is written, where that is not how it reads: `0440`. */
  readonly source?: string
}

/** Values in order. */
interface List {
  readonly kind: 'list'
  readonly line: number
  readonly items: readonly Tree[]
}

/** Values by name, with the line of the name. */
interface Mapping {
  readonly kind: 'mapping'
  readonly line: number
  readonly entries: ReadonlyMap<string, Tree>
}

/** A file. */
export interface Source {
  readonly file: string
  readonly tree: Mapping
  /** What files before this one say here does not count. */
  readonly cleared: readonly Path[]
}

/** Most values, an alias counted each time: a few lines of them can mean billions. */
const VALUES_MAX = 200_000
const TOO_MANY_VALUES = `the file has more than ${VALUES_MAX} values, aliases included`

/** Spaces that look like one and are another character. */
export const NO_BREAK_SPACE = /[\u00A0\u2007\u202F\u3000]/

const MERGE_KEY = '<<'

/** @throws INVALID_ARGUMENT with file and line */
export function parseSource(text: string, file: string): Source {
  if (hasTooManyValues(text)) throw fileProblem(file, TOO_MANY_VALUES)
  const lines = new LineCounter()
  const document = parseDocument(text, {
    schema: 'failsafe',
    lineCounter: lines,
    uniqueKeys: false,
    logLevel: 'error',
    prettyErrors: false,
  })
  const reader = new Reader(document, file, lines)
  const [error] = document.errors
  if (error !== undefined) {
    const place = reader.placeAt(error.pos[0])
    const line = text.split('\n')[place.line - 1] ?? ''
    throw problem(place, syntaxText(error.code, error.message, line))
  }
  const tree = reader.read(document.contents, [])
  if (tree?.kind === 'mapping') return { file, tree, cleared: reader.cleared }
  const isEmpty = tree === undefined || (tree.kind === 'leaf' && tree.text === null)
  const found = isEmpty ? 'is empty' : 'does not begin with a mapping'
  throw problem({ file, line: tree?.line ?? 1 }, `the file ${found}: a stack file has "services:"`)
}

/**
 * A cheap look before parsing, which takes about a kilobyte a value: a file has at least as many
 * values as it has of any one of these indicators.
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

/** What to do about the mistakes that people make most. */
function syntaxText(code: string, message: string, line: string): string {
  if (line.startsWith('```')) return 'a fence of Markdown stands here: remove the line'
  if (NO_BREAK_SPACE.test(line)) {
    return 'the line has a space that is none to YAML, perhaps from a web page: type it again'
  }
  if (code === 'TAB_AS_INDENT') return 'a tab is used for indentation: use spaces'
  if (code === 'MULTIPLE_DOCS') {
    return 'a second document begins here ("---"): give each a file, and each file a -c'
  }
  const text = message.charAt(0).toLowerCase() + message.slice(1)
  return `this is not valid YAML: ${text}`
}

/** Turns the nodes of one document into a tree. */
class Reader {
  readonly #document: Document.Parsed
  readonly #file: string
  readonly #lines: LineCounter
  readonly cleared: Path[] = []
  #count = 0
  /** What aliases stand for: to find it, the library goes through the whole document. */
  readonly #targets = new Map<Node, Node>()

  constructor(document: Document.Parsed, file: string, lines: LineCounter) {
    this.#document = document
    this.#file = file
    this.#lines = lines
  }

  placeAt(offset: number): Place {
    return { file: this.#file, line: Math.max(1, this.#lines.linePos(offset).line) }
  }

  /** Undefined: the value is to be as if nobody had written it (`!reset`). */
  read(node: Node | ParsedNode | null, path: Path): Tree | undefined {
    if (node === null) return { kind: 'leaf', line: 1, value: null, text: null }
    const place = this.placeAt(node.range?.[0] ?? 0)
    if (++this.#count > VALUES_MAX) {
      throw problem(place, TOO_MANY_VALUES)
    }
    if (isAlias(node)) return this.read(this.#targetOf(node, place), path)
    if (node.tag === '!reset' || node.tag === '!override') {
      if (path.some((part) => typeof part === 'number')) {
        throw problem(place, `${node.tag} works on named values only, not inside a list`)
      }
      this.cleared.push(path)
      if (node.tag === '!reset') return undefined
    }
    if (isMap(node)) return this.#mapping(node, path, place)
    if (isSeq(node)) {
      const items = node.items.map((item, index) => this.read(item as Node, [...path, index]))
      return { kind: 'list', line: place.line, items: items.filter((item) => item !== undefined) }
    }
    return { kind: 'leaf', line: place.line, ...scalarOf(node, place) }
  }

  #targetOf(node: Alias, place: Place): Node {
    const target = this.#targets.get(node) ?? node.resolve(this.#document)
    if (target === undefined) throw problem(place, `there is no anchor &${node.source}`)
    // An anchor stands before its aliases, so it contains those that begin before its end.
    if ((node.range?.[0] ?? 0) < (target.range?.[1] ?? 0)) {
      throw problem(place, `*${node.source} is inside its own anchor: move it out`)
    }
    this.#targets.set(node, target)
    return target
  }

  #mapping(node: YAMLMap, path: Path, place: Place): Mapping {
    const entries = new Map<string, Tree>()
    const merged: Mapping[] = []
    for (const pair of node.items) {
      const key = pair.key as Node | null
      const at = key?.range === undefined || key.range === null ? place : this.placeAt(key.range[0])
      if (!isScalar(key)) throw problem(at, 'a name must be a text')
      const name = String(key.value)
      if (name === MERGE_KEY && key.type === 'PLAIN') {
        merged.push(...this.#merged(pair.value as Node | null, path, at))
        continue
      }
      const before = entries.get(name)
      if (before !== undefined) {
        const first = `the first is in line ${before.line}`
        throw problem(at, `${pathText([...path, name])} stands here a second time; ${first}`)
      }
      const value = this.read(pair.value as Node | null, [...path, name])
      if (value !== undefined) entries.set(name, { ...value, line: at.line })
    }
    // What is nearer counts: own names, then the mappings in their order.
    for (const one of merged) {
      for (const [name, value] of one.entries) if (!entries.has(name)) entries.set(name, value)
    }
    return { kind: 'mapping', line: place.line, entries }
  }

  #merged(node: Node | null, path: Path, place: Place): readonly Mapping[] {
    const tree = this.read(node, path)
    const found = tree?.kind === 'list' ? tree.items : [tree]
    return found.map((one) => {
      if (one?.kind === 'mapping') return one
      throw problem(place, '"<<" takes a mapping, such as *common, or a list of them')
    })
  }
}

function scalarOf(node: YamlScalar, place: Place): Omit<Leaf, 'kind' | 'line'> {
  const text = String(node.value)
  if (node.tag === '!!binary' || node.tag === 'tag:yaml.org,2002:binary') {
    throw problem(place, 'binary values are not supported')
  }
  const isText = node.type !== 'PLAIN' || /(?:^!!|:)str$/.test(node.tag ?? '')
  if (isText && !/(?:^!!|:)(?:int|float|bool)$/.test(node.tag ?? '')) return { value: text, text }
  const scalar = plainScalar(text)
  const isChanged = typeof scalar.value === 'number' && scalar.text !== text
  return isChanged ? { ...scalar, source: text } : scalar
}

/** The line of the value at a path, or of what is nearest above it. */
export function lineOf(tree: Tree, path: Path): number {
  const [first, ...rest] = path
  const next =
    tree.kind === 'mapping'
      ? tree.entries.get(String(first))
      : tree.kind === 'list'
        ? tree.items[Number(first)]
        : undefined
  return first === undefined || next === undefined ? tree.line : lineOf(next, rest)
}

/** Whether a value stands at a path. */
export function hasPath(tree: Tree, path: Path): boolean {
  const [first, ...rest] = path
  if (first === undefined) return true
  if (tree.kind === 'leaf') return false
  const next = tree.kind === 'mapping' ? tree.entries.get(String(first)) : tree.items[Number(first)]
  return next !== undefined && hasPath(next, rest)
}

/** Plain data in which all single values are texts, or null. */
export function textData(tree: Tree): unknown {
  if (tree.kind === 'leaf') return tree.text
  if (tree.kind === 'list') return tree.items.map(textData)
  return Object.fromEntries([...tree.entries].map(([name, value]) => [name, textData(value)]))
}

/** Plain data with numbers and booleans. */
export function typedData(tree: Tree): unknown {
  if (tree.kind === 'leaf') return tree.value
  if (tree.kind === 'list') return tree.items.map(typedData)
  return Object.fromEntries([...tree.entries].map(([name, value]) => [name, typedData(value)]))
}
