/** Decodes, interpolates and validates one stack file, keeping the line number of every value. */
import {
  NO_BREAK_SPACE,
  hasPath,
  lineOf,
  parseSource,
  parseSources,
  toStringData,
} from './document.ts'
import type { Leaf, Source, Tree } from './document.ts'
import { withComposeForms, withNotations } from './dialect/forms.ts'
import { findRefusedForms } from './dialect/refused-forms.ts'
import type { FileAccess } from './file-access.ts'
import { describeIssue } from './fields.ts'
import { withOctalModes } from './file-modes.ts'
import { FORBIDDEN, deployHint } from './ignored.ts'
import { interpolate, type InterpolationOptions, type Variables } from './interpolate.ts'
import { formatPath, sourceError, type Path } from './errors.ts'
import { stackFile, type StackFile, type Dialect } from './schema.ts'
import { markLocalMounts, withRelativeSources } from './local-mounts.ts'
import { RESERVED_KEY_RULE, findReservedKey } from '../base/reserved-key.ts'

/** Maximum number of problems listed in one error. */
const ISSUES_MAX = 10

/** A parsed file with its validated content. */
export interface StackSource extends Source {
  readonly content: StackFile
}

interface ReadOptions {
  readonly access: FileAccess
  /** If undefined, variables are left unexpanded. */
  readonly variables: Variables | undefined
  readonly onNotice: (message: string) => void
  readonly expand: Expansion | undefined
  readonly dialect: Dialect | undefined
}

/** Replaces interpolation, for a caller that does not have every variable. */
export type Expansion = (tree: Tree, options: InterpolationOptions) => Tree

/**
 * Compose merges the documents of a file like separate files, and skips an empty file.
 * @throws INVALID_ARGUMENT with file and line
 */
export function readStackSources(
  path: string,
  options: ReadOptions,
  /** If given, the rest of the file is left out. */
  onlyService?: string,
): StackSource[] {
  const { access, onNotice, dialect } = options
  const file = path === '-' ? 'standard input' : path
  const text = access.readText(path)
  const documents = dialect === 'compose' ? parseSources(text, file) : [parseSource(text, file)]
  for (const [index, line] of text.split('\n').entries()) {
    if (!NO_BREAK_SPACE.test(line.replace(/(^|\s)#.*/, ''))) continue
    onNotice(
      `${file}:${index + 1}: this line contains a non-breaking space, which does not separate words.`,
    )
  }
  return documents.map((source) => {
    const tree = onlyService === undefined ? source.tree : selectService(source.tree, onlyService)
    return validated({ ...source, tree }, options)
  })
}

function validated(
  parsed: Source,
  { variables, onNotice, expand = interpolate, dialect }: ReadOptions,
): StackSource {
  const { file } = parsed
  const onMissing = (name: string): void =>
    onNotice(`The variable ${name} is not set. Defaulting to an empty string.`)
  const hasLocalMounts = dialect === 'compose'
  const selected = hasLocalMounts ? withRelativeSources(parsed.tree) : parsed.tree
  const expanded =
    variables === undefined
      ? selected
      : expand(selected, { file, variables, dialect, onMissing, onNotice })
  const onForm = (path: Path, line: number, message: string): void =>
    onNotice(`${file}:${line}: ${formatPath(path)}: ${message}`)
  const rewritten = dialect === 'compose' ? withComposeForms(expanded, onForm) : expanded
  const onMode = (line: number, message: string): void => onNotice(`${file}:${line}: ${message}`)
  const tree = withOctalModes(rewritten, onMode) as Source['tree']
  const source = { ...parsed, tree, cleared: [...parsed.cleared, ...findNullCommands(tree)] }
  const forbidden = dialect === 'compose' ? findRefusedForms(parsed) : findForbiddenOptions(tree)
  if (forbidden.length > 0) throw combinedError(source, forbidden)
  for (const { path: numberPath, leaf } of findChangedNumbers(tree)) {
    onNotice(
      `${file}:${leaf.line}: ${formatPath(numberPath)}: the number ${leaf.source} becomes ${leaf.text}, ` +
        'as in Docker; quote it to keep it as written.',
    )
  }
  const data = toStringData(tree)
  const reserved = findReservedKey(data, /^x-/)
  if (reserved !== undefined) throw combinedError(source, [[reserved, RESERVED_KEY_RULE]])
  const result = stackFile.safeParse(data)
  if (result.success)
    return {
      ...source,
      content: hasLocalMounts
        ? withNotations(markLocalMounts(result.data, tree), tree)
        : result.data,
    }
  const issues = result.error.issues.map(
    (issue) => [issue.path as Path, describeIssue(issue)] as const,
  )
  throw combinedError(source, issues)
}

export type Issue = readonly [path: Path, message: string]

/** Builds one error with a line for each of the first few issues. */
export function combinedError(source: Source, found: readonly Issue[]): Error {
  const [first, ...others] = found
    .slice(0, ISSUES_MAX)
    .map(([path, message]) => errorAtPath([source], path, message))
  if (first === undefined || others.length === 0)
    return first ?? errorAtPath([source], [], 'invalid')
  first.message = [first, ...others].map((error) => error.message).join('\n')
  return first
}

/**
 * Builds an error for the value at `path`, with its location in the last file that contains that
 * path.
 */
export function errorAtPath(sources: readonly Source[], path: Path, message: string): Error {
  for (let length = path.length; length >= 0; length--) {
    const source = sources.findLast(({ tree }) => hasPath(tree, path.slice(0, length)))
    if (source === undefined) continue
    // A service without `environment` has its variables from files.
    const written = length === 2 && path[2] === 'environment' ? path.with(2, 'env_file') : path
    const location = { file: source.file, line: lineOf(source.tree, written) }
    return sourceError(location, path.length === 0 ? message : `${formatPath(path)}: ${message}`)
  }
  throw new Error('no source file for the error', { cause: message })
}

function servicesOf(tree: Source['tree']): readonly (readonly [string, Tree])[] {
  const services = tree.entries.get('services')
  return services?.kind === 'mapping' ? [...services.entries] : []
}

function selectService(tree: Source['tree'], name: string): Source['tree'] {
  const entries = new Map(servicesOf(tree).filter(([other]) => other === name))
  return { ...tree, entries: new Map([['services', { ...tree, entries }]]) }
}

/** A null `command` or `entrypoint` selects the image's, even if an earlier file sets one. */
function findNullCommands(tree: Source['tree']): Path[] {
  return servicesOf(tree).flatMap(([name, service]) =>
    ['command', 'entrypoint'].flatMap((option) => {
      const found = service.kind === 'mapping' ? service.entries.get(option) : undefined
      return found?.kind === 'leaf' && found.text === null ? [['services', name, option]] : []
    }),
  )
}

function findForbiddenOptions(tree: Source['tree']): Issue[] {
  return servicesOf(tree).flatMap(([name, service]) =>
    Object.entries(FORBIDDEN).flatMap(([option, reason]) =>
      hasPath(service, [option])
        ? [[['services', name, option], reason + deployHint([option])] as const]
        : [],
    ),
  )
}

/** Finds unquoted numbers in `environment` whose text changes when they are parsed. */
function findChangedNumbers(tree: Source['tree']): { readonly path: Path; readonly leaf: Leaf }[] {
  return servicesOf(tree).flatMap(([name, service]) => {
    const found = service.kind === 'mapping' ? service.entries.get('environment') : undefined
    if (found?.kind !== 'mapping') return []
    return [...found.entries].flatMap(([variable, leaf]) =>
      leaf.kind === 'leaf' && leaf.source !== undefined
        ? [{ path: ['services', name, 'environment', variable], leaf }]
        : [],
    )
  })
}
