/**
 * Assembles a service's environment after all files have been merged, so that `environment` takes
 * precedence over `env_file` whichever stack file each comes from.
 */
import { isAbsolute, relative } from 'node:path'
import { ownValue } from '../base/reserved-key.ts'
import { PathError, readAt } from './errors.ts'
import type { FileAccess } from './file-access.ts'
import type { Variables } from './interpolate.ts'
import type { Dialect, Service, StackFile } from './schema.ts'
import type { EnvironmentFile } from './service-schema.ts'
import { absolutePath, mapValues, type PathScope } from './specs/resolve-content.ts'
import type { Expansion } from './stack-source.ts'
import { parseComposeEnvFile, parseEnvFile, type EnvFileEntry } from './variable-files.ts'

type Environment = NonNullable<Service['environment']>

interface Scope extends PathScope {
  readonly dialect: Dialect
  readonly expand?: Expansion | undefined
  readonly access: FileAccess
  readonly notice: (message: string) => void
}

/** Syntax that Compose interprets in an `env_file`, but that `docker stack` passes on. */
const COMPOSE_SYNTAX = [
  { pattern: /^\s*["']/, kept: 'quotes' },
  { pattern: /^(?!\s*["']).*\s#|["']\s+#/, kept: 'trailing comments' },
  { pattern: /\s$/, kept: 'trailing spaces' },
  { pattern: /^(?!').*\$\{\w/, kept: '${…} references' },
] as const

/** Maximum number of variables named in a notice. The rest are only counted. */
const NAMES_MAX = 5

/**
 * Returns the service with its complete environment. A name without a value takes it from the CLI's
 * environment, and stays null if it is not set there. An empty value stays empty.
 * @throws PathError, INVALID_ARGUMENT
 */
export function withEnvironment(service: Service, name: string, scope: Scope): Service {
  const { environment: declared = {} } = service
  const environment = {
    ...readFiles(service, name, 'env_file', scope),
    ...passed(declared, scope.variables),
  }
  if (scope.dialect === 'compose') {
    const labels = { ...readFiles(service, name, 'label_file', scope), ...service.labels }
    return { ...service, environment, labels }
  }
  for (const [variable, value] of Object.entries(environment)) {
    if (value !== '' || (scope.variables[variable] ?? '') === '') continue
    scope.notice(
      `Service ${name}: ${variable} stays empty, although it is set in the shell or .env. ` +
        `To use that value, as docker stack does, write ${variable} without a value.`,
    )
  }
  return Object.keys(environment).length === 0 ? service : { ...service, environment }
}

/** In Compose, the variables of an included file fill in a list in `environment`, and no more. */
export function withPassedValues(content: StackFile, variables: Variables): StackFile {
  const services = mapValues(content.services ?? {}, (service: Service) => {
    const { environment = {}, notations } = service
    if (notations?.['environment'] !== 'list') return service
    return { ...service, environment: passed(environment, variables) }
  })
  return { ...content, services }
}

function passed(environment: Environment, variables: Variables): Environment {
  return mapValues(environment, (value, name) => value ?? variables[name] ?? null)
}

/** Reads a service's files of variables or labels. Later files override earlier ones. */
function readFiles(
  service: Service,
  name: string,
  key: 'env_file' | 'label_file',
  scope: Scope,
): Record<string, string> {
  const { [key]: files = [], environment: declared = {} } = service
  const found = new Map<string, string>()
  // In Compose, a reference in a file of labels sees only labels, and prefers an earlier file's.
  const isLabels = key === 'label_file'
  const { variables, expand } = isLabels ? { variables: {}, expand: undefined } : scope
  for (const { path, required, format } of listedFiles(files, scope)) {
    const file = absolutePath(path, scope)
    if (scope.access.kindOf(file) === undefined) {
      if (required === false) continue
      throw new PathError(['services', name, key], `file not found: ${file}`)
    }
    const syntax = format ?? scope.dialect
    const text = readAt(['services', name, key], () =>
      scope.access.readText(file, { keepsCrLf: syntax === 'compose' }),
    )
    const earlier = Object.fromEntries(found)
    const outer = isLabels ? earlier : { ...definedValues(declared), ...variables }
    const entries =
      syntax === 'compose'
        ? parseComposeEnvFile({ file, text }, { outer, earlier }, scope.notice, expand)
        : parseEnvFile(text, file)
    const used = entries.filter((item) => !Object.hasOwn(declared, item.name))
    if (syntax === 'swarm') for (const notice of syntaxNotices(file, used)) scope.notice(notice)
    for (const item of entries) {
      const value = item.value ?? ownValue(variables, item.name)
      if (value !== undefined) found.set(item.name, value)
    }
  }
  return Object.fromEntries(found)
}

/** Compose reads a file only at its first position, unless its path is spelled differently. */
function listedFiles(
  files: readonly EnvironmentFile[],
  scope: Scope,
): (Exclude<EnvironmentFile, string> & { readonly path: string })[] {
  const listed = files.map((entry) =>
    typeof entry === 'string' ? { path: entry } : { path: '', ...entry },
  )
  const spelling = (path: string): string =>
    isAbsolute(path) ? relative(scope.directory, path) : path
  if (scope.dialect !== 'compose') return listed
  return [...new Map(listed.map((entry) => [spelling(entry.path), entry])).values()]
}

function definedValues(environment: Environment): Variables {
  return Object.fromEntries(
    Object.entries(environment).filter((entry): entry is [string, string] => entry[1] !== null),
  )
}

/** The notices name the variables but not their values, which may be passwords. */
function syntaxNotices(file: string, entries: readonly EnvFileEntry[]): string[] {
  return COMPOSE_SYNTAX.flatMap(({ pattern, kept }) => {
    const found = entries.filter(({ value }) => pattern.test(value ?? ''))
    if (found[0] === undefined) return []
    const names = found.slice(0, NAMES_MAX).map(({ name }) => name)
    const more = found.length > NAMES_MAX ? ` and ${found.length - NAMES_MAX} more` : ''
    return [
      `${file}:${found[0].line}: ${names.join(', ')}${more}: ${kept} stay in the value, as with ` +
        'docker stack. Remove them, use skein deploy, or set "format: raw" on the env_file if that is intended.',
    ]
  })
}
