/**
 * Builds the images of a stack. Every build is prepared before the first one starts, so a mistake
 * in the last service does not cost the time of the builds before it.
 */
import { isDeepStrictEqual } from 'node:util'
import { isSwarmError } from '../../../base/errors.ts'
import { serviceBuilds, type ServiceBuild } from '../../../compose/builds.ts'
import type { LoadedStack } from '../../../compose/load.ts'
import { taggedImage } from '../../../compose/specs/container-spec.ts'
import type { ImageBuilds } from '../../../stack/deploy-context.ts'
import { buildSource, type BuildSource } from './build-context.ts'
import { EXIT_INTERRUPTED, ImageBuilder, buildKitProblem } from './image-builder.ts'
import type { BuilderChoice } from './image-builder.ts'
import { dockerfileNeeds, imageKey } from './dockerfile-needs.ts'
import { eligiblePlatforms } from './node-platforms.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { hostPlatform } from '../../../image/oci/platform.ts'
import { BuildApi } from './build-api.ts'
import { ApiError } from '../../../client/connection.ts'
import { CommandError, type CommandContext } from '../../../cli/parser/command.ts'

/** One build, and the services that share it. */
interface Job {
  readonly services: [ServiceBuild, ...ServiceBuild[]]
  readonly source: BuildSource
}

type Options = BuilderChoice & { readonly quiet: boolean }

/** The builds of one deployment. */
export class StackBuilds implements ImageBuilds {
  readonly #context: CommandContext
  readonly #loaded: LoadedStack
  readonly #options: Options
  readonly #jobs: Job[] = []
  /** The digests of the images that have been built, by name. */
  readonly #digests = new Map<string, string>()

  /** @throws INVALID_ARGUMENT with file and line */
  constructor(context: CommandContext, loaded: LoadedStack, options: Options) {
    this.#context = context
    this.#loaded = loaded
    this.#options = options
    const builds = loaded.withLocation(() => serviceBuilds(loaded, buildKitProblem(options)))
    for (const build of builds) this.#add(build)
    if (builds.length === 0) this.#warn('Nothing to build: no service has a "build" section.')
    const ignored = builds.flatMap(({ service, ignored: names }) =>
      names.map((name) => `${name} (${service})`),
    )
    if (ignored.length > 0) this.#warn(`Ignoring unsupported build options: ${ignored.join(', ')}`)
  }

  /** @throws CommandError if a build fails */
  async run(): Promise<void> {
    if (this.#jobs.length === 0) return
    // Unless a builder is chosen, the node builds for its own platform.
    const api = new SwarmApi(this.#context.client)
    const nodes = this.#options.name === undefined ? [] : await api.nodes()
    await using builder = new ImageBuilder(this.#context, this.#options)
    for (const { services, source } of basesFirst(this.#jobs)) {
      const [{ recipe, needsBuildKit }] = services
      const platforms = services.flatMap(({ constraints }) => eligiblePlatforms(nodes, constraints))
      const nodePlatforms = [...new Set(platforms)].toSorted()
      const names = services.map(({ service }) => service).join(', ')
      const tags = [...new Set(services.flatMap(imageNames))]
      this.#context.console.write(`Building ${names}\n`)
      const id = await builder
        .build({ source, options: { ...recipe, tags }, needsBuildKit, nodePlatforms })
        .catch((error: unknown) => Promise.reject(buildFailure(error, names)))
      for (const tag of tags) this.#digests.set(tag, await this.#resolve(tag, id))
    }
  }

  /** Says what a dry run assumes instead of building. */
  skip(): void {
    const names = this.#jobs.flatMap(({ services }) => services.map(({ service }) => service))
    if (names.length === 0) return
    this.#warn(`A dry run builds nothing. It assumes new images for ${names.join(', ')}.`)
  }

  /** Whether this deployment builds an image with this name. */
  includes(image: string): boolean {
    return this.#jobs.some(({ services }) => services.flatMap(imageNames).includes(image))
  }

  digestOf(image: string): string | undefined {
    return this.#digests.get(image)
  }

  /** An image has a digest for each platform and for its index. Its name says which one counts. */
  async #resolve(image: string, id: string): Promise<string> {
    const api = new BuildApi(this.#context.client)
    const [digests, digest] = await Promise.all([api.localDigests(id), api.resolveDigest(image)])
    if (digests.includes(digest)) return digest
    throw new CommandError(
      `image ${image} was replaced after it was built, probably by another build or deployment. ` +
        'Run this command again.',
    )
  }

  #add(build: ServiceBuild): void {
    const path = ['services', build.service, 'build']
    const shared = this.#jobs.find(({ services }) =>
      isDeepStrictEqual(services[0].recipe, build.recipe),
    )
    const others = this.#jobs.filter((job) => job !== shared).flatMap(({ services }) => services)
    for (const name of imageNames(build)) {
      const rival = others.find((other) => imageNames(other).includes(name))
      if (rival === undefined) continue
      const message = `service ${rival.service} builds a different image that is also named ${name}`
      throw this.#loaded.errorAt(path, `${message}; give each image its own name`)
    }
    if (shared !== undefined) {
      shared.services.push(build)
      return
    }
    try {
      const { context, dockerfile } = build.recipe
      this.#jobs.push({ services: [build], source: buildSource(context, dockerfile) })
    } catch (error) {
      if (!(error instanceof CommandError) && !isSwarmError(error)) throw error
      throw this.#loaded.errorAt(path, error.message)
    }
  }

  #warn(message: string): void {
    this.#context.console.writeError(`${message}\n`)
  }
}

/** Keeps the order of the file, except that an image is built before those that start from it. */
function basesFirst(jobs: readonly Job[]): Job[] {
  const platforms = { platform: hostPlatform(), host: hostPlatform() }
  const visited = new Set<Job>()
  const visit = (job: Job): Job[] => {
    if (visited.has(job)) return []
    visited.add(job)
    const dockerfile = job.source.location?.content
    const { images } = dockerfileNeeds(dockerfile, job.services[0].recipe, platforms)
    const isNeeded = (name: string): boolean => images.some(({ key }) => key === imageKey(name))
    const bases = jobs.filter(({ services }) => services.flatMap(imageNames).some(isNeeded))
    return [...bases.flatMap(visit), job]
  }
  return jobs.flatMap(visit)
}

function imageNames({ image, tags }: ServiceBuild): string[] {
  return [image, ...tags].map(taggedImage)
}

function buildFailure(error: unknown, services: string): unknown {
  if (!(error instanceof CommandError) && !(error instanceof ApiError)) return error
  if (error instanceof CommandError && error.exitCode === EXIT_INTERRUPTED) {
    return new CommandError(`${error.message} Nothing was deployed.`, error)
  }
  return new CommandError(`${error.message}\nFailed to build ${services}. Nothing was deployed.`)
}
