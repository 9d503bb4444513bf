/**
 * Converts the `build` sections of a stack to builds. A section is validated only when it is about
 * to be built, so a stack whose images come from another builder may use any option of that
 * builder. Source: compose-spec `build.md`.
 */
import * as z from 'zod'
import { BUILDKIT_FIELDS, buildKitOptions, type BuildKitOptions } from './buildkit-options.ts'
import { PathError, type Path } from './errors.ts'
import * as field from './fields.ts'
import type { LoadedStack, Stack } from './load.ts'
import { extraHosts, ulimits, type Service } from './service-schema.ts'
import { buildUlimits } from './specs/container-spec.ts'
import { absolutePath, contextPath, isRemoteContext } from './specs/resolve-content.ts'

/** The build of one service's image. */
export interface ServiceBuild {
  readonly service: string
  /** The name under which the service is deployed. */
  readonly image: string
  /** Further names for the image. */
  readonly tags: readonly string[]
  /** Two services with equal recipes share one build. */
  readonly recipe: Recipe
  /** Options that are set but have no effect. */
  readonly ignored: readonly string[]
  readonly needsBuildKit: boolean
  /** The service's placement constraints. */
  readonly constraints: readonly string[]
}

interface Recipe extends BuildSettings {
  /** An absolute path or a URL. */
  readonly context: string
  /** An absolute path, a path in a remote context, inline content, or undefined for the default. */
  readonly dockerfile: string | Uint8Array | undefined
}

/** The options of a build that `skein build` and a `build` section have in common. */
export interface BuildSettings {
  readonly args: Readonly<Record<string, string>>
  readonly labels: Readonly<Record<string, string>>
  /** Empty for the platform of the daemon's node. */
  readonly platforms: readonly string[]
  /** Entries of the form `NAME:ADDRESS`. */
  readonly extraHosts: readonly string[]
  readonly target: string | undefined
  readonly network: string | undefined
  /** The size of `/dev/shm` in RUN steps. */
  readonly sharedMemoryBytes: number | undefined
  readonly ulimits: ReturnType<typeof buildUlimits>
  readonly noCache: boolean
  readonly pull: boolean
  readonly buildKit: BuildKitOptions
}

/** Options that do not affect the content of the image. */
const IGNORED = ['cache_to', 'isolation', 'provenance', 'sbom']

const buildSection = field.mapping({
  context: field.text,
  dockerfile: field.text,
  dockerfile_inline: field.text,
  args: field.variables,
  labels: field.labels,
  platforms: field.stringList,
  tags: field.stringList,
  extra_hosts: extraHosts,
  target: field.text,
  network: field.text,
  shm_size: field.size,
  ulimits,
  no_cache: field.flag,
  pull: field.flag,
  cache_from: field.stringList,
  ...BUILDKIT_FIELDS,
  ...Object.fromEntries(IGNORED.map((name) => [name, z.unknown()])),
})

const buildPaths = z
  .object({ context: field.text, dockerfile: field.text, dockerfile_inline: field.text })
  .partial()

/** The names that are tried, in this order, if no Dockerfile is specified. */
export const DOCKERFILE_NAMES = ['Dockerfile', 'dockerfile', 'Containerfile']

/** Names the image of each service that has `build` but no `image`, as Compose does. */
export function withBuiltImageNames(stack: Stack, stackName: string): Stack {
  const services = Object.entries(stack.services).map(([name, service]) => {
    if (service.build === undefined || (service.image ?? '') !== '') return [name, service] as const
    // An image name is in lower case, and has its separators only between letters and digits.
    const image = `${stackName}-${name}`
      .toLowerCase()
      .replaceAll(/[._-]{2,}/g, '-')
      .replace(/[._-]$/, '')
    return [name, { ...service, image }] as const
  })
  return { ...stack, services: Object.fromEntries(services) }
}

/**
 * Returns the builds of a stack whose images have been named.
 * @param buildKitProblem the error for options that need BuildKit, or undefined if it is available
 * @throws PathError
 */
export function serviceBuilds(
  loaded: LoadedStack,
  buildKitProblem: string | undefined,
): ServiceBuild[] {
  return Object.entries(loaded.stack.services).flatMap(([service, settings]) => {
    const { build, image = '', platform, deploy } = settings
    if (build === undefined) return []
    const path = ['services', service, 'build']
    if (image.includes('@')) {
      const message = 'the name of an image that is built cannot include a digest'
      throw new PathError(['services', service, 'image'], message)
    }
    const buildKitKey = Object.keys(BUILDKIT_FIELDS).find((option) => isSet(build[option]))
    if (buildKitProblem !== undefined && buildKitKey !== undefined) {
      throw new PathError([...path, buildKitKey], buildKitProblem)
    }
    const unused = buildKitProblem === undefined ? IGNORED : ['cache_from', ...IGNORED]
    const ignored = unused.filter((option) => isSet(build[option]))
    const used = Object.entries(build).filter(([option, value]) =>
      option in BUILDKIT_FIELDS ? isSet(value) : !unused.includes(option),
    )
    const section = parseSection(Object.fromEntries(used), path)
    const platforms = loaded.stack.dialect === 'compose' ? platformList(platform) : []
    const recipe = toRecipe({ platforms, ...section }, loaded, path)
    if (buildKitProblem !== undefined && isRemoteContext(recipe.context)) {
      throw new PathError([...path, 'context'], `URLs are ${buildKitProblem}`)
    }
    const needsBuildKit = buildKitKey !== undefined
    const constraints = deploy?.placement?.constraints ?? []
    return [
      { service, image, tags: section.tags ?? [], recipe, ignored, needsBuildKit, constraints },
    ]
  })
}

/** Returns the path of a service's local context or Dockerfile, if that does not exist. */
export function missingSource(loaded: LoadedStack, build: Service['build']): string | undefined {
  const {
    context = '.',
    dockerfile,
    dockerfile_inline: inline,
  } = buildPaths.safeParse(build).data ?? {}
  const { access, variables } = loaded
  const directory = contextPath(context, loaded)
  if (build === undefined || isRemoteContext(directory)) return undefined
  const isMissing = (path: string): boolean => access.kindOf(path) === undefined
  if (isMissing(directory)) return directory
  const names = dockerfile ? [dockerfile] : DOCKERFILE_NAMES
  const paths = names.map((name) => absolutePath(name, { directory, variables }))
  return inline === undefined && paths.every(isMissing) ? paths[0] : undefined
}

type BuildSection = z.output<typeof buildSection>

/** @throws PathError */
function parseSection(build: Readonly<Record<string, unknown>>, path: Path): BuildSection {
  const result = buildSection.safeParse(build)
  if (!result.success) {
    const [issue] = result.error.issues
    const message = issue === undefined ? 'invalid' : field.describeIssue(issue)
    throw new PathError([...path, ...((issue?.path ?? []) as Path)], message)
  }
  if (result.data.dockerfile !== undefined && result.data.dockerfile_inline !== undefined) {
    const message = 'conflicts with "dockerfile"; remove one of them'
    throw new PathError([...path, 'dockerfile_inline'], message)
  }
  return result.data
}

function platformList(platform: unknown): string[] {
  return typeof platform === 'string' && platform !== '' ? [platform] : []
}

function isSet(value: unknown): boolean {
  if (typeof value === 'object' && value !== null) return Object.keys(value).length > 0
  return typeof value === 'string' && value !== '' && field.flag.safeParse(value).data !== false
}

function toRecipe(section: BuildSection, loaded: LoadedStack, path: Path): Recipe {
  const { directory, variables } = loaded
  const { dockerfile, dockerfile_inline: inline } = section
  const context = contextPath(section.context ?? '.', { directory, variables })
  const file = isRemoteContext(context)
    ? dockerfile
    : dockerfile && absolutePath(dockerfile, { directory: context, variables })
  // An argument without a value takes it from the environment, or else from the Dockerfile.
  const args = Object.entries(section.args ?? {}).flatMap(([name, declared]) => {
    const value = declared ?? variables[name]
    return value === undefined ? [] : [[name, value] as const]
  })
  return {
    context,
    dockerfile: inline === undefined ? file || undefined : Buffer.from(inline),
    args: Object.fromEntries(args),
    labels: section.labels ?? {},
    platforms: section.platforms ?? [],
    extraHosts: section.extra_hosts ?? [],
    target: section.target,
    network: section.network,
    sharedMemoryBytes: section.shm_size,
    ulimits: buildUlimits(section.ulimits),
    noCache: section.no_cache ?? false,
    pull: section.pull ?? false,
    buildKit: buildKitOptions(section, loaded, path),
  }
}
