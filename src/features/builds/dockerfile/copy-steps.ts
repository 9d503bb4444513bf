/** Rewrites COPY, ADD and WORKDIR as steps that give the same files in Buildah as in BuildKit. */
import { posix } from 'node:path'
import { contentOf, dockerfileError, isHereDocument, unsupported } from './instructions.ts'
import { parseList, workingDirectoryOf } from './stage-state.ts'
import type { Step } from './stages.ts'
import { EMPTY_DIRECTORY, type Destination, type Exclusion, type StepFiles } from './step-files.ts'
import { expandDocument, expandWord, quoteWord, splitAssignment } from './variables.ts'
import { withTimeLimit } from '../../../base/time-limit.ts'
import { IgnoreRules } from '../../../compose/ignore-rules.ts'

export const GIT_URL = /^(?:git@|git:\/\/|ssh:\/\/|https?:\/\/.+\.git(?:#|$))/
const REMOTE = /^(?:git@|(?:https?|git|ssh):\/\/)/
const SET_ID_BITS = 0o6000

/** Sources that one instruction can copy. */
interface Batch {
  /** The keyword, and the flags that depend on the kind of source. */
  readonly command: string
  readonly sources: string[]
}

/** The sources do not include here-documents. @throws INVALID_ARGUMENT */
export function copyPaths({ instruction, scope, settings }: Step): {
  readonly sources: readonly string[]
  readonly destination: string
} {
  const { keyword, rest, line, hereDocuments } = instruction
  const words = parseList(
    hereDocuments.length > 0 ? rest.replaceAll(/(?<=<<-?)\s+/g, '') : rest,
    scope,
  )
  const sources = words
    .filter((word) => !isHereDocument(word))
    .map((word) => expandWord(word, scope))
  const last = sources.pop()
  if (last === undefined || words.length < 2) {
    throw dockerfileError(line, `expected ${keyword} SOURCE... DESTINATION`)
  }
  const path = posix.resolve(workingDirectoryOf(settings), last)
  return {
    sources,
    destination: /(?:^|\/)\.?$/.test(last) ? posix.join(path, '/') : path,
  }
}

/** Whether the step fetches a URL, whose content can change while the Dockerfile stays the same. */
export function downloads(step: Step): boolean {
  const isAdd = step.instruction.keyword === 'ADD'
  return isAdd && copyPaths(step).sources.some((source) => REMOTE.test(source))
}

/** Buildah's WORKDIR leaves the directory to the next step, which may give it another owner. */
export function rewriteWorkdir({ settings, instruction }: Step, files: StepFiles): string[] {
  const directory = workingDirectoryOf(settings)
  if (directory === '/') return []
  const user = settings.User ?? ''
  const flags = user === '' ? [] : [formatFlag('--chown', user, instruction.line)]
  const batch = { command: 'COPY --from=generated', sources: [EMPTY_DIRECTORY] }
  return [formatCopy(batch, flags, { path: `${directory}/`, line: instruction.line }, files)]
}

/** @throws INVALID_ARGUMENT */
export async function rewriteCopy(step: Step, files: StepFiles): Promise<string[]> {
  const subject = `Dockerfile line ${step.instruction.line}`
  const { sources, destination } = withTimeLimit(subject, () => copyPaths(step))
  const flags = withTimeLimit(subject, () => copyFlags(step, sources))
  const patterns = isFiltered(step, sources) ? withTimeLimit(subject, () => exclusions(step)) : []
  const batches: Batch[] = []
  const add = (command: string, source: string): void => {
    const last = batches.at(-1)
    // Given several sources, Buildah would make the destination a directory.
    if (last?.command === command && destination.endsWith('/')) last.sources.push(source)
    else batches.push({ command, sources: [source] })
  }
  for (const source of sources) {
    const command =
      (await filteredCommand({ source, patterns }, step, files)) ??
      (await commandFor(source, step, files))
    const isLiteral = REMOTE.test(source) || flags.includes('--parents')
    if (command !== undefined) add(command, isLiteral ? source : posix.resolve('/', source))
  }
  for (const document of step.instruction.hereDocuments) {
    const written = contentOf(document)
    const content = document.isQuoted
      ? written
      : withTimeLimit(subject, () => expandDocument(written, step.scope))
    add('COPY --from=generated', files.generate(document.name, { content, mode: 0o644 }))
  }
  return batches.map((batch) =>
    formatCopy(batch, flags, { path: destination, line: step.instruction.line }, files),
  )
}

/** Buildah's own `--exclude` is as recent as these two features, and is needed only with them. */
function isFiltered({ instruction }: Step, sources: readonly string[]): boolean {
  const hasParents = instruction.flags.some((flag) => flag.startsWith('--parents'))
  return !hasParents && !sources.some((source) => GIT_URL.test(source))
}

/** @throws INVALID_ARGUMENT for a malformed pattern */
function exclusions({ instruction, scope }: Step): string[] {
  const patterns = instruction.flags
    .map(splitAssignment)
    .flatMap(([name, text = '']) => (name === '--exclude' && expandWord(text, scope)) || [])
    .map((pattern) => pattern.replace(/^#/, String.raw`\#`))
  // The padding gives an error the right line number.
  for (const pattern of patterns)
    IgnoreRules.parse('\n'.repeat(instruction.line - 1) + pattern, 'Dockerfile')
  return patterns
}

/**
 * Copies from a stage that lacks the excluded files. As in BuildKit, patterns apply inside each
 * directory that the source names, and never to a file that it names.
 */
async function filteredCommand(
  exclusion: Exclusion,
  { instruction: { keyword, line }, inputs }: Step,
  files: StepFiles,
): Promise<string | undefined> {
  const { source, patterns } = exclusion
  if (patterns.length === 0 || REMOTE.test(source)) return undefined
  const from = inputs[0]?.source
  if (from !== undefined) return `COPY --from=${files.filter(files.nameOf(from), [], exclusion)}`
  if ((await files.context.match(`${source}/*`)).length === 0) return undefined
  const isPattern = /[*?[]/.test(source)
  const matches = keyword === 'ADD' && isPattern ? await files.context.match(source) : []
  if (matches.some(({ isFile }) => isFile)) {
    const reason = `ADD --exclude needs files or directories, but ${source} matches both`
    throw unsupported(line, reason, 'use COPY, or separate steps')
  }
  const path = quoteWord(isPattern ? '/' : posix.resolve('/', source))
  const copy = `COPY --from=context ${JSON.stringify([path, path])}`
  return `COPY --from=${files.filter('scratch', [copy], exclusion)} --chown=0:0`
}

/** Returns undefined for a pattern that matches nothing, which only Buildah treats as an error. */
async function commandFor(
  source: string,
  { instruction, inputs }: Step,
  files: StepFiles,
): Promise<string | undefined> {
  const { keyword, flags } = instruction
  const from = inputs[0]?.source
  if (from !== undefined) return `COPY --from=${files.nameOf(from)}`
  if (GIT_URL.test(source)) return `${keyword} --exclude=.git`
  if (REMOTE.test(source) || flags.some((flag) => flag.startsWith('--parents'))) return keyword
  const matches = await files.context.match(source)
  if (matches.length === 0 && /[*?[]/.test(source)) return undefined
  const mayUnpack = matches.some(({ isFile, mode }) => isFile && (mode & SET_ID_BITS) === 0)
  // Buildah clears the setuid and setgid bits, unless it copies from a named context.
  return keyword === 'ADD' && mayUnpack ? 'ADD' : 'COPY --from=context --chown=0:0'
}

/** Leaves out `--link`, which is meant to change only how the step is cached. */
function copyFlags(step: Step, sources: readonly string[]): string[] {
  const { instruction, scope } = step
  const { flags, line } = instruction
  return flags.map(splitAssignment).flatMap(([name, text]) => {
    if (name === '--link' || name === '--from') return []
    if (name === '--exclude' && isFiltered(step, sources)) return []
    if (text === undefined) return [name]
    const value = expandWord(text, scope)
    if (value === '') return []
    if (name === '--chmod' && !/^[0-7]+$/.test(value)) {
      throw unsupported(line, `Buildah does not support --chmod=${value}`, 'use an octal mode')
    }
    const isAtRoot = sources.every((source) => posix.resolve('/', source) === '/')
    if (name === '--exclude' && !isAtRoot && !value.startsWith('**/')) {
      const reason = 'Buildah applies --exclude to the whole context rather than to the source'
      throw unsupported(line, reason, 'start the pattern with **/')
    }
    return [formatFlag(name, value, line)]
  })
}

function formatFlag(name: string, value: string, line: number): string {
  // Buildah would interpret these characters a second time.
  if (/[\s$"'\\]/.test(value)) {
    const reason = `${JSON.stringify(value)} contains a space, quote, dollar sign or backslash`
    throw unsupported(line, reason, 'use another value')
  }
  // BuildKit knows root even in an image without /etc/passwd.
  return `${name}=${name === '--chown' ? value.replaceAll(/(?<=^|:)root(?=:|$)/g, '0') : value}`
}

function formatCopy(
  { command, sources }: Batch,
  flags: string[],
  destination: Destination,
  files: StepFiles,
): string {
  const hasOwner = flags.some((flag) => flag.startsWith('--chown='))
  const paths = [
    ...sources.map(quoteWord),
    files.destination({ ...destination, hasOwner }, [flags, sources]),
  ]
  return [command, ...flags, JSON.stringify(paths)].join(' ')
}
