/**
 * Reads the files of a stack and merges them. Relative paths begin at the first file's directory,
 * those of an included file at its own. `.env` beside the first file sets variables that the client
 * does not have.
 */
import { existsSync, statSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { typedData } from './document.ts'
import { ignoredMessages } from './ignored.ts'
import type { Variables } from './interpolate.ts'
import { mergeFiles } from './merge.ts'
import { absolutePath, placeContent } from './specs/placement.ts'
import { PathError } from './problem.ts'
import type { Path } from './problem.ts'
import type { Service, StackFile } from './schema.ts'
import { problemAt, readStackSource } from './stack-source.ts'
import type { StackSource } from './stack-source.ts'
import { copyVariables, withDotEnv } from './variable-files.ts'

/** A stack as its files say. */
export interface Stack extends Required<Omit<StackFile, 'name' | 'include'>> {
  /** `x-…` at the top of the files. */
  readonly extensions: Readonly<Record<string, unknown>>
}

/** A stack and what its user should know. */
export interface LoadedStack {
  readonly stack: Stack
  /** The client's variables, and those of `.env`. */
  readonly variables: Variables
  /** Messages, such as which options have no effect. */
  readonly notices: readonly string[]
  /** Adds file and line to a `PathError` of what it calls. @throws INVALID_ARGUMENT */
  readonly located: <T>(act: () => T) => T
  /** A refusal that names the file and line of a path. */
  readonly fault: (path: Path, message: string) => Error
}

/** How files are read. */
interface LoadOptions {
  /** The client's variables. */
  readonly environment: Variables
  /** Leaves variables as they are written. */
  readonly skipInterpolation?: boolean
}

/** What Docker's tools print for files without a version. */
const VERSION_DEFAULT = '3.13'

/** Files that may include each other, one in the other. */
const DEPTH_MAX = 16

/** @throws INVALID_ARGUMENT with file and line */
export function loadStack(files: readonly string[], options: LoadOptions): LoadedStack {
  const [first = '-'] = files
  const directory = first === '-' ? process.cwd() : dirname(resolve(first))
  const loader = new Loader(options.skipInterpolation === true)
  const variables = loader.variablesIn(directory, options.environment)
  const load = (): Stack => {
    const {
      include: _include,
      name: _name,
      ...merged
    } = loader.load(files, {
      directory,
      variables,
    })
    const stack = { ...EMPTY, ...merged, extensions: loader.extensions }
    return { ...stack, services: loader.chosenServices(stack.services, variables) }
  }
  const stack = loader.located(load)
  return {
    stack,
    variables,
    notices: [...loader.notices, ...ignoredMessages(stack.services)],
    located: (act) => loader.located(act),
    fault: (path, message) => loader.fault(path, message),
  }
}

const EMPTY = {
  version: VERSION_DEFAULT,
  services: {},
  networks: {},
  volumes: {},
  secrets: {},
  configs: {},
}

/** Where a file's own names begin. */
interface Surroundings {
  readonly directory: string
  readonly variables: Variables
  /** How many files include it. */
  readonly depth?: number
}

/** Reads files and remembers where everything stands. */
class Loader {
  readonly #keepsVariables: boolean
  readonly #sources: StackSource[] = []
  readonly notices = new Set<string>()
  readonly extensions: Record<string, unknown> = {}
  readonly #notice = (message: string): void => void this.notices.add(message)

  constructor(keepsVariables: boolean) {
    this.#keepsVariables = keepsVariables
  }

  /** `outer` and the directory's `.env`, if that is not missing or a directory (a Python venv). */
  variablesIn(directory: string, outer: Variables): Variables {
    const path = join(directory, '.env')
    const isFile = existsSync(path) && !statSync(path).isDirectory()
    return isFile ? withDotEnv(path, outer, this.#notice) : copyVariables(outer)
  }

  load(files: readonly string[], at: Surroundings): StackFile {
    let merged: StackFile = {}
    for (const path of files) {
      const variables = this.#keepsVariables ? undefined : at.variables
      const source = readStackSource(path, variables, this.#notice)
      this.#sources.push(source)
      for (const [name, value] of source.tree.entries) {
        if (name.startsWith('x-')) this.extensions[name] = typedData(value)
      }
      merged = mergeFiles(merged, this.#included(source, at), [])
      merged = mergeFiles(
        merged,
        placeContent(source.content, { ...at, notice: this.#notice }),
        source.cleared,
      )
    }
    return merged
  }

  #included({ content: { include = [] } }: StackSource, at: Surroundings): StackFile {
    const { depth = 0 } = at
    if (include.length > 0 && depth >= DEPTH_MAX) {
      throw new PathError(['include'], 'files include each other without end')
    }
    return include.reduce<StackFile>((merged, one) => {
      const files = (one.path ?? []).map((path) => absolutePath(path, at))
      const directory = absolutePath(one.project_directory ?? dirname(files[0] ?? '.'), at)
      const variableFiles = one.env_file?.map((path) => absolutePath(path, at))
      const variables =
        variableFiles?.reduceRight(
          (outer, path) => withDotEnv(path, outer, this.#notice),
          at.variables,
        ) ?? this.variablesIn(directory, at.variables)
      return mergeFiles(merged, this.load(files, { directory, variables, depth: depth + 1 }), [])
    }, {})
  }

  /** Without those that only some deployments want. */
  chosenServices(
    services: Readonly<Record<string, Service>>,
    variables: Variables,
  ): Record<string, Service> {
    const wanted = (variables['COMPOSE_PROFILES'] ?? '').split(',').map((one) => one.trim())
    const isChosen = ([name, { profiles = [] }]: readonly [string, Service]): boolean => {
      const found = profiles.length === 0 || wanted.includes('*')
      if (found || profiles.some((profile) => wanted.includes(profile))) return true
      const why = `COMPOSE_PROFILES names none of its profiles (${profiles.join(', ')})`
      this.notices.add(`Leaving out service ${name}: ${why}.`)
      return false
    }
    return Object.fromEntries(Object.entries(services).filter(isChosen))
  }

  located<T>(act: () => T): T {
    try {
      return act()
    } catch (error) {
      throw error instanceof PathError ? this.fault(error.path, error.message) : error
    }
  }

  fault(path: Path, message: string): Error {
    return problemAt(this.#sources, path, message)
  }
}
