/**
 * Builds images with the user's Docker and sends them to the swarm. Each platform is built and
 * saved separately, because Docker's classic image store cannot hold several under one name.
 */
import { randomUUID } from 'node:crypto'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { errorText, hasErrno } from '../../../../base/errors.ts'
import { CommandError, type CommandContext } from '../../../../cli/parser/command.ts'
import { sha256 } from '../../../../image/oci/digest.ts'
import { choosePlatform, formatPlatform, parsePlatform } from '../../../../image/oci/platform.ts'
import type { Platform } from '../../../../image/oci/platform.ts'
import { canonicalTag, familiarName, parseReference } from '../../../../image/oci/reference.ts'
import { BuildApi, type BuildOptions } from '../build-api.ts'
import type { SourceLocation } from '../build-context.ts'
import type { BuildOutput } from '../build-output.ts'
import { dockerfileNeeds, type DockerfileNeeds } from '../dockerfile-needs.ts'
import { buildxArguments } from './buildx-arguments.ts'
import type { Docker } from './docker-cli.ts'
import { ImageUpload } from './image-upload.ts'
import { extract, readSavedImage, type SavedImage } from './saved-image.ts'
import { LOCAL_HOST, copyToDocker, findSwarmBases, type SwarmBase } from './swarm-bases.ts'

/** The part of a build for one platform. */
interface Variant extends DockerfileNeeds {
  readonly platform: Platform
  readonly bases: readonly SwarmBase[]
}

export interface DockerPlan {
  readonly location: SourceLocation
  readonly options: BuildOptions
  /** The canonical names of the result. */
  readonly names: readonly string[]
  readonly variants: readonly Variant[]
}

export class DockerBuilder implements AsyncDisposable {
  readonly #context: CommandContext
  readonly #docker: Docker
  readonly #signal: AbortSignal
  /** The names of the results in Docker, where they stay for later builds to start from. */
  readonly #temporaryNames: string[] = []
  readonly #namesByManifest = new Map<string, string>()

  constructor(context: CommandContext, docker: Docker, signal: AbortSignal) {
    this.#context = context
    this.#docker = docker
    this.#signal = signal
  }

  /** Returns the plan for a build, or the reason why Docker cannot do it. */
  async plan(location: SourceLocation, options: BuildOptions): Promise<DockerPlan | string> {
    const { client } = this.#context
    const { platform: host, runnable } = this.#docker
    const names = [...new Set(options.tags.map(parseName))]
    if (!(await new ImageUpload(client, { signal: this.#signal }).isSupported())) {
      return "the node's release of Skein is too old to receive a build from Docker"
    }
    const variants = new Map<string, Variant>()
    for (const platform of options.platforms.map(parsePlatform)) {
      const needs = dockerfileNeeds(location.content, options, { platform, host })
      const foreign = needs.runsOn.find(
        (needed) => !runnable.some(({ architecture }) => architecture === needed.architecture),
      )
      if (foreign !== undefined) {
        const advice = 'the package qemu-user-static has one'
        return `Docker has no emulator for RUN steps on ${platformText(foreign)} (${advice})`
      }
      // An image that is named like its base must not be built on its own previous version.
      const others = needs.images.filter(({ key }) => !names.includes(key))
      const bases = await findSwarmBases(client, others, this.#signal)
      if (typeof bases === 'string') return bases
      variants.set(formatPlatform(platform), { ...needs, platform, bases })
    }
    return { location, options, names, variants: [...variants.values()] }
  }

  /** Resolves to the ID of the image. @throws CommandError, ApiError, ConnectionError */
  async build(plan: DockerPlan, output: BuildOutput): Promise<string> {
    const { client } = this.#context
    await using directory = await mkdtempDisposable(join(tmpdir(), 'skein-build-'))
    const images: SavedImage[] = []
    for (const variant of plan.variants) {
      const name = await this.#buildVariant(plan, variant, output)
      images.push(await this.#save(name, variant.platform, directory.path))
    }
    output.beginUpload('the parts of the image that the swarm lacks')
    const { digest, sentBytes, warnings } = await new ImageUpload(client, {
      signal: this.#signal,
      onSent: (totalBytes) => output.onSent(totalBytes, { isComplete: false }),
    }).send(images, plan.names)
    output.onSent(sentBytes, { isComplete: true })
    for (const warning of warnings) output.warn(warning)
    const id = await new BuildApi(client).imageId(digest)
    output.print(`Successfully built ${plan.names.map(familiarName).join(', ') || id}`)
    return id
  }

  /** The steps stay in Docker's build cache. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#temporaryNames.length === 0) return
    await this.#docker.cli.run(['rmi', ...this.#temporaryNames]).catch((error: unknown) => {
      this.#context.console.writeError(`WARNING: temporary images remain: ${errorText(error)}\n`)
    })
  }

  /** Resolves to the name of the result in Docker. */
  async #buildVariant(
    { location, options }: DockerPlan,
    variant: Variant,
    output: BuildOutput,
  ): Promise<string> {
    const { cli, context, version } = this.#docker
    const { buildKit } = options
    const platform = platformText(variant.platform)
    output.print(
      `Using Docker ${version} (context ${context}), which has BuildKit, for ${platform}`,
    )
    const contexts = { ...buildKit.contexts, ...(await this.#provideBases(variant, output)) }
    // BuildKit's own --pull would look for the swarm's images in a registry too.
    const pull = options.pull && variant.bases.length === 0
    if (options.pull && !pull) await this.#pullOtherBases(variant, output)
    const name = `${LOCAL_HOST}/build:${randomUUID()}`
    const own = { tags: [name], platforms: [platform], pull, buildKit: { ...buildKit, contexts } }
    const args = buildxArguments(location, { ...options, ...own })
    await cli.run(['buildx', 'build', `--builder=${context}`, ...args], {
      signal: this.#signal,
      input: location.file === undefined && location.content ? [location.content] : [],
      variables: { ...buildKit.variables, BUILDX_NO_DEFAULT_ATTESTATIONS: '1' },
      onProgress: (stream) => output.onMessage({ stream }),
    })
    this.#temporaryNames.push(name)
    return name
  }

  /** Returns the named contexts that replace the swarm's images with their copies in Docker. */
  async #provideBases(
    { bases, problem }: Variant,
    output: BuildOutput,
  ): Promise<Record<string, string>> {
    if (problem !== undefined) output.warn(`base images are not taken from the swarm: ${problem}`)
    const ends = { client: this.#context.client, cli: this.#docker.cli }
    const contexts: Record<string, string> = {}
    for (const base of bases) {
      output.print(`Taking ${familiarName(base.key)} from the swarm`)
      const built = this.#namesByManifest.get(base.manifest)
      const name = built ?? (await copyToDocker(ends, base, this.#signal))
      contexts[base.name] = `docker-image://${name}`
    }
    return contexts
  }

  async #pullOtherBases({ images, bases }: Variant, output: BuildOutput): Promise<void> {
    for (const { key, platform } of images.filter((image) => !image.key.startsWith('sha256:'))) {
      if (bases.some((base) => base.key === key)) {
        const advice = 'update it with "skein image pull"'
        output.warn(`${familiarName(key)} is not pulled, because the swarm has it; ${advice}`)
      } else {
        const args = ['pull', `--platform=${platformText(platform)}`, '--', key]
        output.onMessage({ stream: await this.#docker.cli.run(args, { signal: this.#signal }) })
      }
    }
  }

  async #save(name: string, platform: Platform, directory: string): Promise<SavedImage> {
    const signal = this.#signal
    const image = await this.#docker.cli
      .read(['save', name], (tar) => extract(tar, directory), { signal })
      .then((members) => readSavedImage(members, signal))
      .catch((error: unknown) => {
        if (!hasErrno(error, 'ENOSPC', 'EDQUOT')) throw error
        throw new CommandError(
          `${tmpdir()} has no room for the image; set TMPDIR to another folder`,
        )
      })
    if (choosePlatform([image], platform) === undefined) {
      throw new CommandError(
        `Docker built an image for ${platformText(image.platform)} instead of ` +
          `${platformText(platform)}; name the platforms that its base image supports`,
      )
    }
    this.#namesByManifest.set(sha256(image.manifest), name)
    return image
  }
}

/** With the default variant of arm64 spelled out, Docker could set TARGETVARIANT. */
function platformText(platform: Platform): string {
  return formatPlatform(platform).replace('arm64/v8', 'arm64')
}

function parseName(tag: string): string {
  const reference = parseReference(tag)
  if (reference.digest === undefined) return canonicalTag(reference)
  throw new CommandError(`${tag}: the name of an image that is built cannot include a digest`)
}
