/**
 * One build, from an unpacked context to an image for each platform.
 *
 * ```
 *  plan ─► base images ─► rewritten Dockerfile ─► earlier result, or Buildah ─► config and layers
 * ```
 */
import { hash } from 'node:crypto'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { PlainImage } from './build-images.ts'
import { choosePlatform, formatPlatform, type Platform } from '../../image/oci/platform.ts'
import type { Confinement } from '../../runtime/confinement.ts'
import { relabel } from '../../runtime/oci/security/selinux.ts'
import { BaseImages, copyToBuildah, warn } from './base-images.ts'
import type { BaseImage, ImageSources } from './base-images.ts'
import { runSteps } from './build-admission.ts'
import type { BuildCache } from './build-cache.ts'
import { findFile, hashFiles, type BuildContext } from './build-context.ts'
import { BuildLog } from './build-log.ts'
import { buildArguments } from './buildah/build-arguments.ts'
import type { Buildah } from './buildah/buildah.ts'
import { securityOptions } from './buildah/confinement.ts'
import type { DiskGuard } from './disk-guard.ts'
import { dockerfileError, type Dockerfile } from './dockerfile/instructions.ts'
import { rewriteDockerfile } from './dockerfile/rewrite.ts'
import { mayDownload, planBuild, sourcesOf } from './dockerfile/stages.ts'
import type { BuildPlan, Source, Stage } from './dockerfile/stages.ts'
import { finishConfig, stageSettings } from './image-config.ts'
import type { BuildRequest } from './interfaces.ts'

interface BuildComponents extends ImageSources {
  readonly buildah: Buildah
  readonly cache: BuildCache
  readonly guard: DiskGuard
  readonly confinement: Confinement
  readonly context: BuildContext
  readonly dockerfile: Dockerfile
  /** A directory for temporary files, which the caller removes. */
  readonly workDirectory: string
}

type Bases = ReadonlyMap<Source, BaseImage>

export class Build {
  /** The IDs of the images in Buildah's storage that the build has used so far. */
  readonly used = new Set<string>()
  /** Whether Buildah may have written to a cache mount. */
  usedCacheMounts = false
  readonly #components: BuildComponents
  readonly #request: BuildRequest
  readonly #bases: BaseImages
  readonly #fileHashes = new Map<string, Promise<string>>()

  constructor(components: BuildComponents, request: BuildRequest) {
    this.#components = components
    this.#request = request
    this.#bases = new BaseImages(components, request)
  }

  /** Builds the image for one platform. */
  async run(draft: BuildPlan): Promise<PlainImage> {
    const { buildah, context, workDirectory } = this.#components
    const { storage } = buildah
    await this.#resolveBases(draft)
    const plan = this.#completePlan(draft)
    const bases = await this.#resolveBases(plan)
    warn(this.#request, this.#request.gate?.admitRunSteps(runSteps(plan, bases)))
    this.#checkPlatforms(plan, bases)
    const dockerfile = await rewriteDockerfile(plan, {
      imageIds: new Map([...bases].map(([source, { id }]) => [source, id])),
      buildId: workDirectory,
      findInContext: (path) => findFile(context, path),
      hashContext: (path) => this.#hashContext(path),
    })
    const id = await this.#reuseOrBuild(plan, bases, dockerfile)
    const layers = (await storage.images()).get(id)?.layers
    if (layers === undefined) {
      throw new SwarmError('STORAGE_CORRUPT', `build cache: image ${id} is missing`)
    }
    const isRequested = this.#request.platforms.length > 0
    const platform = isRequested
      ? plan.platform
      : inheritedPlatform(plan.stages.at(-1) as Stage, bases)
    const config = finishConfig(await storage.config(id), platform, this.#request.labels)
    return { platform, config, layers }
  }

  #hashContext(path: string): Promise<string> {
    const result = this.#fileHashes.get(path) ?? hashFiles(this.#components.context, path)
    this.#fileHashes.set(path, result)
    return result
  }

  /** Plans again, with the environment and the working directory of each base image. */
  #completePlan({ platform, host }: BuildPlan): BuildPlan {
    const { target, buildArgs } = this.#request
    return planBuild(this.#components.dockerfile, {
      target,
      buildArgs,
      platform,
      host,
      settingsOf: (reference, wanted) => {
        const image = this.#bases.find(reference, wanted)
        return image && stageSettings(image.config)
      },
    })
  }

  async #resolveBases({ stages }: BuildPlan): Promise<Bases> {
    const bases = new Map<Source, BaseImage>()
    for (const { source, instruction } of stages.flatMap(sourcesOf)) {
      if (source.type !== 'image') continue
      const field = instruction.keyword
      try {
        bases.set(source, await this.#bases.get(source.reference, source.platform, field))
      } catch (error) {
        if (!isSwarmError(error) || this.#request.signal.aborted) throw error
        throw new SwarmError(
          error.code,
          `Dockerfile line ${instruction.line}: ${errorText(error)}`,
          { cause: error },
        )
      }
    }
    return bases
  }

  /** A base for the wrong platform is an error if the user chose one, and a warning otherwise. */
  #checkPlatforms({ stages }: BuildPlan, bases: Bases): void {
    for (const { base, from, platform: wanted } of stages) {
      const image = bases.get(base)
      if (image === undefined || choosePlatform([image], wanted) !== undefined) continue
      const [actual, expected] = [image.platform, wanted].map(formatPlatform)
      const problem = `image "${image.reference}" is for ${actual}, not ${expected}`
      if (from.flags.length > 0 || this.#request.platforms.length > 0) {
        const advice = 'use a base image that has a variant for that platform'
        throw dockerfileError(from.line, `${problem}; ${advice}`)
      }
      this.#request.onOutput(`[Warning] ${problem}\n`)
    }
  }

  /** Returns the ID of the image in Buildah's storage. */
  async #reuseOrBuild(plan: BuildPlan, bases: Bases, dockerfile: string): Promise<string> {
    const { buildah, cache, context } = this.#components
    const { usesCache, onOutput } = this.#request
    const inputs = hash('sha256', JSON.stringify([dockerfile, [...plan.args], context.archiveHash]))
    if (!usesCache) cache.forgetResults()
    const before = await buildah.storage.images()
    let result = cache.findResult(inputs)
    if (result !== undefined && before.has(result.id)) {
      onOutput(`Nothing has changed since an earlier build\n--> Using cache ${result.id}\n`)
    } else {
      const id = await this.#runBuildah(plan, bases, dockerfile)
      const added = [...(await buildah.storage.images()).keys()].filter((key) => !before.has(key))
      result = { inputs, id, uses: [...new Set([...this.used, ...added, id])] }
    }
    for (const id of result.uses) this.used.add(id)
    const instructions = plan.stages.flatMap(({ steps }) => steps.map((step) => step.instruction))
    if (!mayDownload(instructions)) cache.addResult(result)
    return result.id
  }

  async #runBuildah(plan: BuildPlan, bases: Bases, dockerfile: string): Promise<string> {
    const { buildah, guard, confinement, context, workDirectory } = this.#components
    const { signal, onOutput } = this.#request
    for (const image of bases.values()) {
      this.used.add(image.id)
      if ((await buildah.storage.images()).has(image.id)) continue
      onOutput(`Preparing ${image.reference}\n`)
      await copyToBuildah(buildah, image, { directory: join(workDirectory, 'base'), signal })
    }
    const files = {
      directory: buildah.directory,
      context: context.directory,
      dockerfile: join(workDirectory, 'Dockerfile'),
      imageId: join(workDirectory, 'image-id'),
    }
    await writeFile(files.dockerfile, dockerfile)
    this.usedCacheMounts ||= dockerfile.includes('type=cache')
    // Buildah warns about unused arguments, which must not include the predefined ones.
    const args = [...plan.args].filter(
      ([name]) => this.#request.buildArgs.has(name) || dockerfile.includes(name),
    )
    // Buildah does not label the context for the steps that mount it. Its parent is private.
    if (confinement.labels !== undefined && dockerfile.includes('--mount')) {
      await relabel(confinement.labels.files, [context.directory])
    }
    const security = await securityOptions(confinement, workDirectory)
    const log = new BuildLog({ plan, bases, onOutput, onCacheHit: (id) => this.used.add(id) })
    try {
      await buildah.run(buildArguments(this.#request, new Map(args), files, security), {
        signal,
        onLine: (line) => log.write(line),
        fileBytesMax: await guard.availableBytes(),
      })
    } catch (error) {
      throw isSwarmError(error, 'RUNTIME_FAILED') ? log.explain(error) : error
    }
    return (await readFile(files.imageId, 'utf8')).trim().replace('sha256:', '')
  }
}

/** Returns the platform of the image that a stage starts from. */
function inheritedPlatform({ base, platform }: Stage, bases: Bases): Platform {
  if (base.type === 'stage') return inheritedPlatform(base.stage, bases)
  return bases.get(base)?.platform ?? platform
}
