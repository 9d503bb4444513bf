/**
 * Reads and merges the files of a stack. Relative paths are resolved against the first file's
 * directory, except in an included file, where they are resolved against that file's directory. A
 * `.env` file next to the first file supplies variables that are not set in the CLI's environment.
 */
import { dirname, join, resolve } from 'node:path'
import { invalidArgument } from '../base/errors.ts'
import { byName } from '../base/wording.ts'
import { translateStack } from './dialect/translate.ts'
import { emptyFileError, toTypedData } from './document.ts'
import { withEnvironment, withPassedValues } from './environment.ts'
import { extendedServices } from './extends.ts'
import type { FileAccess } from './file-access.ts'
import { externalNotices, ignoredOptionNotices } from './ignored.ts'
import type { Variables } from './interpolate.ts'
import { mergeFiles, withoutRepeats } from './merge.ts'
import {
  absolutePath,
  mapValues,
  resolvePaths,
  withAbsolutePaths,
} from './specs/resolve-content.ts'
import { PathError, type Path } from './errors.ts'
import type { Dialect, Service, Stack, StackFile } from './schema.ts'
import { errorAtPath, readStackSources, type Expansion, type StackSource } from './stack-source.ts'
import { copyVariables, withDotEnv } from './variable-files.ts'

export type { Dialect, Stack }

/** A stack, with notices for the user and helpers for reporting errors. */
export interface LoadedStack {
  readonly stack: Stack
  /** The files' top-level `name`, which `stack deploy` does not use. */
  readonly projectName?: string | undefined
  /** The services that are left out of `stack`, because none of their profiles is on. */
  readonly disabledServices: readonly string[]
  /** The directory of the first file, against which build contexts are resolved. */
  readonly directory: string
  /** The CLI's environment, plus the variables from `.env`. */
  readonly variables: Variables
  /** Reads the files of secrets and configs. */
  readonly access: FileAccess
  /** Notices for the user, such as which options are ignored. */
  readonly notices: readonly string[]
  /** Calls `action` and adds the file and line to any `PathError` that it throws. */
  readonly withLocation: <T>(action: () => T) => T
  /** Builds an error that names the file and line of the value at `path`. */
  readonly errorAt: (path: Path, message: string) => Error
}

interface LoadOptions {
  readonly access: FileAccess
  /** Called for each stack file before the files that it refers to are read. It may throw. */
  readonly onSource?: (source: StackSource) => void
  /** The CLI's environment. */
  readonly environment: Variables
  /** The default is `swarm`. */
  readonly dialect?: Dialect | undefined
  /** Whether `environment` is complete, so that `.env` must not be read. */
  readonly skipDotEnv?: boolean
  /** Whether to leave variables unexpanded. */
  readonly skipInterpolation?: boolean
  readonly expand?: Expansion
}

/** The version that Docker's tools print for files that do not specify one. */
const VERSION_DEFAULT = '3.13'

/** Maximum nesting depth of `include`. */
const INCLUDE_DEPTH_MAX = 16

/** @throws INVALID_ARGUMENT with file and line */
export function loadStack(files: readonly string[], options: LoadOptions): LoadedStack {
  const [first = '-'] = files
  const { access, environment, dialect = 'swarm', skipDotEnv = false } = options
  const directory = dirname(resolve(access.workingDirectory(), first))
  const loader = new Loader(options)
  const variables = skipDotEnv
    ? copyVariables(environment)
    : loader.loadVariables(directory, environment)
  const load = (): Pick<LoadedStack, 'stack' | 'projectName'> => {
    const {
      include: _include,
      models: _models,
      name: projectName,
      ...merged
    } = loader.load(files, {
      directory,
      variables,
    })
    const stack = { ...EMPTY_STACK, ...merged, dialect, extensions: loader.extensions }
    const services = loader.enabledServices(stack.services, variables)
    const complete = loader.withEnvironments(services, { directory, variables })
    const enabled = { ...stack, services: complete }
    if (dialect === 'swarm') return { stack: enabled, projectName }
    return {
      stack: loader.translate(enabled, stack.services, { directory, variables }),
      projectName,
    }
  }
  const { stack, projectName } = loader.withLocation(load)
  return {
    stack,
    projectName,
    disabledServices: loader.disabledServices,
    directory,
    variables,
    access,
    notices: [
      ...loader.notices,
      ...(dialect === 'swarm' ? ignoredOptionNotices(stack.services) : []),
      ...externalNotices(stack),
    ],
    withLocation: (action) => loader.withLocation(action),
    errorAt: (path, message) => loader.errorAt(path, message),
  }
}

const EMPTY_STACK = {
  version: VERSION_DEFAULT,
  services: {},
  networks: {},
  volumes: {},
  secrets: {},
  configs: {},
}

/** The directory and variables against which a file is resolved. */
interface FileScope {
  readonly directory: string
  readonly variables: Variables
  /** Nesting depth of `include`. */
  readonly depth?: number
}

/** Reads files and keeps their sources, so that errors can name a file and line. */
class Loader {
  readonly #options: LoadOptions
  readonly #sources: StackSource[] = []
  /** The variables of the first file that defines each service. An included file has its own. */
  readonly #serviceVariables = new Map<string, Variables>()
  readonly disabledServices: string[] = []
  readonly notices = new Set<string>()
  readonly extensions: Record<string, unknown> = {}
  readonly #notice = (message: string): void => void this.notices.add(message)

  constructor(options: LoadOptions) {
    this.#options = options
  }

  /**
   * Adds the variables from the directory's `.env` to `outer`, unless `.env` is missing or is a
   * directory (such as a Python venv).
   */
  loadVariables(directory: string, outer: Variables): Variables {
    const path = join(directory, '.env')
    const isFile = this.#options.access.kindOf(path) === 'file'
    return isFile ? this.#withDotEnv(path, outer) : copyVariables(outer)
  }

  /** A later file overrides an earlier one. In Compose, it can also refer to it. */
  #withFiles(files: readonly string[], outer: Variables): Variables {
    return this.#options.dialect === 'compose'
      ? files.reduce((earlier, file) => this.#withDotEnv(file, outer, earlier), outer)
      : files.reduceRight((later, file) => this.#withDotEnv(file, later), outer)
  }

  #withDotEnv(file: string, outer: Variables, earlier?: Variables): Variables {
    const { access, dialect } = this.#options
    const text = access.readText(file, { keepsCrLf: dialect === 'compose' })
    return withDotEnv({ file, text, dialect }, outer, this.#notice, earlier)
  }

  load(files: readonly string[], scope: FileScope): StackFile {
    const { access, skipInterpolation = false, onSource, expand, dialect } = this.#options
    const variables = skipInterpolation ? undefined : scope.variables
    const reading = { access, variables, onNotice: this.#notice, expand, dialect }
    let merged: StackFile = {}
    for (const source of files.flatMap((path) => readStackSources(path, reading))) {
      onSource?.(source)
      this.#sources.push(source)
      for (const [name, value] of source.tree.entries) {
        if (name.startsWith('x-')) this.extensions[name] = toTypedData(value)
      }
      const included = this.#loadIncludes(source, scope)
      // Compose merges an included service with its namesake before it resolves `extends`.
      const { services: bases = {} } = dialect === 'compose' ? included : {}
      const others = Object.entries(included.services ?? {}).filter(
        ([name]) =>
          !Object.hasOwn(bases, name) || !Object.hasOwn(source.content.services ?? {}, name),
      )
      merged = mergeFiles(merged, { ...included, services: Object.fromEntries(others) }, [])
      const { services, cleared } = extendedServices(source, scope, {
        included: bases,
        dialect,
        exists: (file) => access.kindOf(file) !== undefined,
        read: (file, service) => readStackSources(file, reading, service),
      })
      for (const name of Object.keys(services)) {
        if (!this.#serviceVariables.has(name)) this.#serviceVariables.set(name, scope.variables)
      }
      const content = { ...resolvePaths(source.content, scope), services }
      merged = mergeFiles(merged, content, [...source.cleared, ...cleared])
    }
    if (this.#sources.length === 0) throw emptyFileError(files[0] ?? '-')
    return merged
  }

  #loadIncludes({ content: { include = [] } }: StackSource, scope: FileScope): StackFile {
    const { depth = 0 } = scope
    if (include.length > 0 && depth >= INCLUDE_DEPTH_MAX) {
      throw new PathError(['include'], 'includes are circular or nested too deeply')
    }
    return include.reduce<StackFile>((merged, item) => {
      const files = (item.path ?? []).map((path) => absolutePath(path, scope))
      const directory = absolutePath(item.project_directory ?? dirname(files[0] ?? '.'), scope)
      const variableFiles = item.env_file?.map((path) => absolutePath(path, scope))
      const variables =
        variableFiles === undefined
          ? this.loadVariables(directory, scope.variables)
          : this.#withFiles(variableFiles, scope.variables)
      const inner = { directory, variables, depth: depth + 1 }
      const content = withAbsolutePaths(this.load(files, inner), inner, '.')
      const isCompose = this.#options.dialect === 'compose'
      return mergeFiles(merged, isCompose ? withPassedValues(content, variables) : content, [])
    }, {})
  }

  /** Leaves out the services whose profiles are not enabled. */
  enabledServices(
    services: Readonly<Record<string, Service>>,
    variables: Variables,
  ): Record<string, Service> {
    const enabled = (variables['COMPOSE_PROFILES'] ?? '').split(',').map((item) => item.trim())
    const isEnabled = ([name, { profiles = [] }]: readonly [string, Service]): boolean => {
      const isAlwaysEnabled = profiles.length === 0 || enabled.includes('*')
      if (isAlwaysEnabled || profiles.some((profile) => enabled.includes(profile))) return true
      const state = this.#options.dialect === 'compose' ? 'enabled' : 'in COMPOSE_PROFILES'
      const reason = `none of its profiles (${profiles.join(', ')}) is ${state}`
      this.notices.add(`Skipping service ${name}: ${reason}.`)
      this.disabledServices.push(name)
      return false
    }
    return Object.fromEntries(Object.entries(services).filter(isEnabled))
  }

  withEnvironments(services: Stack['services'], scope: FileScope): Stack['services'] {
    return mapValues(services, (service, name) => {
      const { access, expand, dialect = 'swarm' } = this.#options
      const variables = (dialect === 'swarm' && this.#serviceVariables.get(name)) || scope.variables
      return withEnvironment(service, name, {
        ...scope,
        access,
        dialect,
        expand,
        variables,
        notice: this.#notice,
      })
    })
  }

  /** Gives the stack its meaning in Compose. @throws INVALID_ARGUMENT with a line per problem */
  translate(stack: Stack, declared: Stack['services'], scope: FileScope): Stack {
    const problems: string[] = []
    const report = {
      refuse: (path: Path, text: string) => void problems.push(this.errorAt(path, text).message),
      notice: (path: Path, text: string) => this.#notice(this.errorAt(path, text).message),
    }
    const { access } = this.#options
    const services = mapValues(stack.services, withoutRepeats)
    const translated = translateStack(
      { ...stack, services },
      { ...scope, access, declared, report },
    )
    if (problems.length === 0) return translated
    throw invalidArgument(problems.toSorted(byName).join('\n'))
  }

  withLocation<T>(action: () => T): T {
    try {
      return action()
    } catch (error) {
      throw error instanceof PathError ? this.errorAt(error.path, error.message) : error
    }
  }

  errorAt(path: Path, message: string): Error {
    return errorAtPath(this.#sources, path, message)
  }
}
