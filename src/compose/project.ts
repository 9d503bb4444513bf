/** Finds the files, variables and name of a Compose project, by the rules of Docker Compose. */
import { basename, delimiter, dirname, join, relative, resolve } from 'node:path'
import { invalidArgument } from '../base/errors.ts'
import { parseSources } from './document.ts'
import type { FileAccess, TextOptions } from './file-access.ts'
import { interpolateText, type Variables } from './interpolate.ts'
import { loadStack, type LoadedStack } from './load.ts'
import { copyVariables, withDotEnv } from './variable-files.ts'

/** In each list, the first file that exists is used. */
const FILE_NAMES = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml']
const OVERRIDE_NAMES = ['compose', 'docker-compose'].flatMap((stem) => [
  `${stem}.override.yml`,
  `${stem}.override.yaml`,
])

/** What the user has chosen. Whatever is missing or empty is looked up. */
export interface ProjectOptions {
  readonly access: FileAccess
  readonly environment: Variables
  readonly name?: string | undefined
  readonly files?: readonly string[]
  /** Files that replace `.env`. */
  readonly envFiles?: readonly string[]
  readonly profiles?: readonly string[]
}

export interface Project {
  readonly name: string
  readonly files: readonly string[]
  readonly variables: Variables
  readonly notices: readonly string[]
}

/** @throws INVALID_ARGUMENT */
export function loadProject(
  options: ProjectOptions,
): Pick<Project, 'name' | 'files'> & { readonly loaded: LoadedStack } {
  const access = readingOnce(options.access)
  const { name, files, variables: environment, notices } = findProject({ ...options, access })
  const loaded = loadStack(files, { access, environment, dialect: 'compose', skipDotEnv: true })
  return { name, files, loaded: { ...loaded, notices: [...notices, ...loaded.notices] } }
}

/** @throws INVALID_ARGUMENT */
export function findProject(options: ProjectOptions): Project {
  const { access, environment, files: given = [], envFiles = [], profiles = [] } = options
  const notices = new Set<string>()
  const named = envFiles.length > 0 ? envFiles : split(environment['COMPOSE_ENV_FILES'], ',')
  const withFiles = (paths: readonly string[], outer: Variables): Variables =>
    paths.reduce<Variables>(
      (earlier, file) =>
        withDotEnv(
          { file, text: access.readText(file, { keepsCrLf: true }), dialect: 'compose' },
          outer,
          (text) => notices.add(text),
          earlier,
        ),
      copyVariables(outer),
    )
  const dotEnvIn = (directory: string): string[] =>
    named.length > 0 ? [] : existingFiles(access, directory, ['.env'])

  // The working directory's `.env` may set COMPOSE_FILE, so it is read before the project's own.
  const first = given.length > 0 ? [] : dotEnvIn(access.workingDirectory())
  const outer = withFiles([...named, ...first], environment)
  const files = given.length > 0 ? given : defaultFiles(access, outer, notices)
  const directory = dirname(resolve(access.workingDirectory(), files[0] ?? '-'))
  const variables = copyVariables(withFiles(dotEnvIn(directory), outer))
  const name = options.name ?? defaultName(access, { files, variables }, directory)
  variables['COMPOSE_PROJECT_NAME'] = name
  if (profiles.length > 0) variables['COMPOSE_PROFILES'] = profiles.join(',')
  return { name, files, variables, notices: [...notices] }
}

function defaultFiles(access: FileAccess, variables: Variables, notices: Set<string>): string[] {
  const listed = split(variables['COMPOSE_FILE'], variables['COMPOSE_PATH_SEPARATOR'] || delimiter)
  if (listed.length > 0) return listed
  let directory = access.workingDirectory()
  while (existingFiles(access, directory, FILE_NAMES).length === 0) {
    if (dirname(directory) === directory) {
      throw invalidArgument(
        `no Compose file found in ${access.workingDirectory()} or its parent directories ` +
          `(looked for ${FILE_NAMES.join(', ')}); name one with --compose-file`,
      )
    }
    directory = dirname(directory)
  }
  return [FILE_NAMES, OVERRIDE_NAMES].flatMap((names) => {
    const [chosen, ...others] = existingFiles(access, directory, names)
    if (others.length > 0) notices.add(`Using ${chosen}, and ignoring ${others.join(', ')}.`)
    return chosen ?? []
  })
}

/** Returns paths that are relative to the working directory, which keeps messages short. */
function existingFiles(access: FileAccess, directory: string, names: readonly string[]): string[] {
  return names
    .map((name) => relative(access.workingDirectory(), join(directory, name)))
    .filter((path) => access.kindOf(path) === 'file')
}

function defaultName(
  access: FileAccess,
  { files, variables }: Pick<Project, 'files' | 'variables'>,
  directory: string,
): string {
  const declared = (path: string): string[] => {
    const file = path === '-' ? 'standard input' : path
    // The loader reports unset variables.
    const options = { variables, dialect: 'compose', onMissing: () => undefined } as const
    return parseSources(access.readText(path), file).flatMap(({ tree }) => {
      const leaf = tree.entries.get('name')
      if (leaf?.kind !== 'leaf') return []
      return interpolateText(leaf.text ?? '', { file, line: leaf.line, subject: 'name' }, options)
    })
  }
  const text =
    variables['COMPOSE_PROJECT_NAME'] ||
    files.flatMap(declared).findLast(Boolean) ||
    basename(directory)
  const name = text
    .toLowerCase()
    .replaceAll(/[^\w-]/g, '')
    .replace(/^[_-]+/, '')
  if (name !== '') return name
  throw invalidArgument(
    `cannot make a project name from "${text}", which has no ASCII letter or digit; ` +
      'set "name" in the Compose file, or pass a name',
  )
}

function split(text: string | undefined, separator: string): string[] {
  return (text ?? '')
    .split(separator)
    .map((item) => item.trim())
    .filter(Boolean)
}

/** A deployment reads its files several times, but a pipe can be read only once. */
function readingOnce(access: FileAccess): FileAccess {
  return {
    ...access,
    readText: memoized((path, options) => access.readText(path, options)),
    readBytes: memoized((path) => access.readBytes(path)),
  }
}

function memoized<T>(read: (path: string, options?: TextOptions) => T): typeof read {
  const contents = new Map<string, T>()
  return (path, options) => {
    const content = contents.get(path) ?? read(path, options)
    contents.set(path, content)
    return content
  }
}
