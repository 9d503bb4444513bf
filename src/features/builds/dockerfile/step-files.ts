/**
 * The files that rewritten steps copy and mount. Besides stages and images, they come from two
 * directories that Buildah knows by name: `context`, and `generated` for here-documents.
 */
import { assert } from '../../../base/assert.ts'
import { cacheKey, withCacheKey } from './cache-keys.ts'
import type { Source } from './stages.ts'
import { quoteWord } from './variables.ts'

/** A path in `generated` that always exists. */
export const EMPTY_DIRECTORY = 'empty'

export type NamedDirectory = 'context' | 'generated'

export interface ContextFiles {
  /** Resolves the links in a path. Returns undefined if it does not exist. */
  readonly find: (path: string) => Promise<string | undefined>
  /** Returns a hash of the files at a path. */
  readonly hash: (path: string) => Promise<string>
  readonly match: (pattern: string) => Promise<readonly { isFile: boolean; mode: number }[]>
}

interface GeneratedFile {
  readonly content: string
  readonly mode: number
}

/** The mount that replaces a placeholder when the step starts. */
export interface PlannedMount {
  readonly target: string
  readonly isWritable: boolean
  /** Without a directory, `path` is in the stage or image that the placeholder mounts. */
  readonly bind?: { readonly directory?: NamedDirectory; readonly path: string }
  /** Makes the step delete files, instead of mounting anything and running its command. */
  readonly exclusion?: Exclusion
}

/** The process of a RUN step, which replaces Buildah's when the step starts. */
export interface PlannedProcess {
  readonly args: readonly string[]
  /** Each is `NAME=value`. */
  readonly variables: readonly string[]
  readonly user: string
  readonly directory: string
}

/** The `--exclude` flags of a COPY, for one of its sources. */
export interface Exclusion {
  readonly source: string
  readonly patterns: readonly string[]
}

export interface Destination {
  /** Ends with a slash if it must be a directory. */
  readonly path: string
  readonly line: number
  /** Whether `--chown` or USER decides who owns new directories. */
  readonly hasOwner?: boolean
}

export class StepFiles {
  readonly context: ContextFiles
  /** By path. */
  readonly generated = new Map<string, GeneratedFile>()
  /** Keyed by the target of the placeholder. */
  readonly mounts = new Map<string, PlannedMount>()
  /** Keyed by the cache key in the first word of the command that Buildah is given. */
  readonly processes = new Map<string, PlannedProcess>()
  /** Keyed by the cache keys of their steps. */
  readonly destinations = new Map<string, Destination>()
  /** The instructions of the stages that only serve `--exclude`, by name. */
  readonly filters = new Map<string, readonly string[]>()
  readonly #linkTargets: ReadonlyMap<string, string>
  readonly #images: ReadonlyMap<Source, { readonly id: string }>

  /** `linkTargets` replaces the `destinations` that an earlier attempt found to be links. */
  constructor(
    context: ContextFiles,
    images: ReadonlyMap<Source, { readonly id: string }>,
    linkTargets: ReadonlyMap<string, string> = new Map(),
  ) {
    this.#linkTargets = linkTargets
    this.context = context
    this.#images = images
  }

  /** Images go by their IDs in Buildah's storage, so Buildah never has a name to look up. */
  nameOf(source: Source): string {
    if (source.type === 'scratch') return 'scratch'
    if (source.type === 'stage') return `stage-${source.stage.index}`
    const image = this.#images.get(source)
    assert(image !== undefined, 'every image has been resolved')
    return image.id
  }

  /** Returns the file's path, which changes with its content. */
  generate(name: string, file: GeneratedFile): string {
    const path = `${cacheKey(file)}/${name}`
    this.generated.set(path, file)
    return path
  }

  /** Returns the command of a RUN, whose first word changes with the rest of `process`. */
  command(process: PlannedProcess): readonly string[] {
    const [program = '', ...rest] = process.args
    const key = cacheKey(process)
    this.processes.set(key, process)
    return [withCacheKey(program, key), ...rest]
  }

  /** Returns the last word of a COPY, which changes with `inputs`. */
  destination(destination: Destination, inputs: unknown): string {
    const { path } = destination
    let key = cacheKey([path, inputs])
    while (this.destinations.has(key)) key = cacheKey(key)
    this.destinations.set(key, destination)
    return withCacheKey(quoteWord(this.#linkTargets.get(key) ?? path), key)
  }

  /** Returns the name of a new stage that runs `lines` and then deletes the excluded files. */
  filter(base: string, lines: readonly string[], exclusion: Exclusion): string {
    const name = `filter-${cacheKey([base, exclusion])}`
    const flag = this.placeholder(['type=tmpfs'], { target: '/', isWritable: true, exclusion })
    this.filters.set(name, [`FROM ${base} AS ${name}`, ...lines, `RUN ${flag} ["true"]`])
    return name
  }

  /** Returns the flag for a placeholder, whose target changes with `mount` and with `contents`. */
  placeholder(options: readonly string[], mount: PlannedMount, contents?: unknown): string {
    const target = `/.mount-${cacheKey([mount, contents])}`
    this.mounts.set(target, mount)
    return `--mount=${options.join(',')},target=${target}`
  }
}
