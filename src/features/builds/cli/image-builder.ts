/** Runs each build with the user's Docker or on the node, and says which one and why. */
import { SwarmApi } from '../../../client/swarm-api.ts'
import { registryConfigHeader } from '../../../cli/client/docker-credentials.ts'
import type { BuilderName } from '../../../cli/flags/builder-flag.ts'
import { CommandError, type CommandContext } from '../../../cli/parser/command.ts'
import type { BuildOptions } from './build-api.ts'
import type { BuildSource } from './build-context.ts'
import { BuildOutput } from './build-output.ts'
import { DockerBuilder } from './docker/docker-builder.ts'
import { findDocker, type Docker } from './docker/docker-cli.ts'
import { buildOnNode } from './node-build.ts'
import { platformOf } from './node-platforms.ts'

/** The exit code of a program that Ctrl-C has stopped. */
export const EXIT_INTERRUPTED = 130

export interface BuilderChoice {
  /** Undefined if the command builds on the node by default, which it does not announce. */
  readonly name: BuilderName | undefined
  /** The user's Docker, or the reason why it is not used. */
  readonly docker: Docker | string
}

/** @throws CommandError if Docker is requested and cannot build */
export async function chooseBuilder(
  { environment }: CommandContext,
  name: BuilderName | undefined,
): Promise<BuilderChoice> {
  if (name === undefined || name === 'node') return { name, docker: '--builder is "node"' }
  const docker = await findDocker(environment)
  if (name === 'docker' && typeof docker === 'string') throw cannotUseDocker(docker)
  return { name, docker }
}

/** Explains why an option that needs BuildKit cannot be used. Returns undefined if it can. */
export function buildKitProblem({ name, docker }: BuilderChoice): string | undefined {
  if (typeof docker !== 'string') return undefined
  const advice =
    name === 'auto'
      ? `it needs Docker with BuildKit, but ${docker}`
      : 'pass --builder docker to build with Docker on this computer'
  return `not supported by the node's builder; ${advice}`
}

function cannotUseDocker(reason: string): CommandError {
  const advice = 'To build on the node, pass --builder node.'
  return new CommandError(`Cannot build with Docker, because ${reason}. ${advice}`)
}

interface Build {
  readonly source: BuildSource
  readonly options: BuildOptions
  /** Whether an option rules out the node's builder. */
  readonly needsBuildKit: boolean
  /** The platforms of the nodes that may run the image, for options that name none. */
  readonly nodePlatforms?: readonly string[]
}

/** Builds images, one after the other. Ctrl-C cancels the build that is running. */
export class ImageBuilder implements AsyncDisposable {
  readonly #context: CommandContext
  readonly #quiet: boolean
  readonly #name: BuilderName | undefined
  readonly #docker: DockerBuilder | string
  readonly #interruption: AbortSignal
  #headers: Readonly<Record<string, string>> | undefined

  constructor(context: CommandContext, options: BuilderChoice & { readonly quiet: boolean }) {
    const { docker } = options
    this.#context = context
    this.#quiet = options.quiet
    this.#name = options.name
    this.#interruption = context.interruption()
    this.#docker =
      typeof docker === 'string' ? docker : new DockerBuilder(context, docker, this.#interruption)
  }

  /**
   * Resolves to the ID of the image.
   * @throws CommandError, ApiError, ConnectionError
   */
  async build(build: Build): Promise<string> {
    const output = new BuildOutput(this.#context.console, { quiet: this.#quiet })
    try {
      return await this.#build(build, output)
    } catch (error) {
      output.onFailure()
      if (!this.#interruption.aborted) throw error
      throw new CommandError('The build was cancelled.', { exitCode: EXIT_INTERRUPTED })
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (typeof this.#docker !== 'string') await this.#docker[Symbol.asyncDispose]()
  }

  async #build(build: Build, output: BuildOutput): Promise<string> {
    const { source, options, nodePlatforms = [] } = build
    const docker = this.#docker
    if (typeof docker === 'string') return await this.#buildOnNode(build, docker, output)
    const known = [options.platforms, nodePlatforms].find(({ length }) => length > 0)
    const platforms = known ?? [await this.#ownPlatform()]
    const plan =
      source.location === undefined
        ? 'the build context comes from stdin'
        : await docker.plan(source.location, { ...options, platforms })
    if (typeof plan === 'string') return await this.#buildOnNode(build, plan, output)
    return await docker.build(plan, output)
  }

  /** `reason` says why Docker is not used. */
  async #buildOnNode(build: Build, reason: string, output: BuildOutput): Promise<string> {
    const { client, console, environment } = this.#context
    const { source, options } = build
    if (build.needsBuildKit || !('archive' in source)) {
      throw new CommandError(`This build needs Docker with BuildKit, but ${reason}.`)
    }
    if (this.#name === 'docker') throw cannotUseDocker(reason)
    if (this.#name !== undefined) output.print(`Using the node's builder, because ${reason}`)
    const platforms = await this.#platformsOnNode(build, output)
    this.#headers ??= registryConfigHeader(environment, (warning) =>
      console.writeError(`WARNING: ${warning}\n`),
    )
    const call = { client, output, headers: this.#headers, signal: this.#interruption }
    return await buildOnNode(call, source, { ...options, platforms })
  }

  /** Few nodes have an emulator, so a node builds only for itself if that is of any use. */
  async #platformsOnNode(
    { options, nodePlatforms = [] }: Build,
    output: BuildOutput,
  ): Promise<readonly string[]> {
    if (options.platforms.length > 0 || nodePlatforms.length === 0) return options.platforms
    const own = await this.#ownPlatform()
    if (!nodePlatforms.includes(own)) return nodePlatforms
    const others = nodePlatforms.filter((platform) => platform !== own).join(', ')
    const advice = 'to include them, list every platform in "build.platforms"'
    if (others !== '') output.warn(`the image is not built for the ${others} nodes; ${advice}`)
    return []
  }

  async #ownPlatform(): Promise<string> {
    const info = await new SwarmApi(this.#context.client).info(this.#interruption)
    return platformOf(info.Architecture)
  }
}
