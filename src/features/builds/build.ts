/**
 * One build, from an unpacked context to an image for each platform.
 *
 * ```
 *  plan ─► base images ─► rewritten Dockerfile ─► earlier result, or Buildah ─► config and layers
 * ```
 */
import { hash } from 'node:crypto'
import { chmod, mkdir, readFile, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { PlainImage } from './build-images.ts'
import { choosePlatform, formatPlatform } from '../../image/oci/platform.ts'
import type { Confinement } from '../../runtime/confinement.ts'
import { relabel } from '../../runtime/oci/security/selinux.ts'
import { BaseImages, copyToBuildah, warn } from './base-images.ts'
import type { BaseImage, ImageSources } from './base-images.ts'
import { runSteps } from './build-admission.ts'
import type { BuildCache } from './build-cache.ts'
import { findFile, hashFiles, matchFiles, type BuildContext } from './build-context.ts'
import { BuildLog } from './build-log.ts'
import { buildArguments } from './buildah/build-arguments.ts'
import type { Buildah } from './buildah/buildah.ts'
import { securityOptions } from './buildah/confinement.ts'
import { checkDestinations } from './buildah/destinations.ts'
import { StepHooks } from './buildah/step-hooks.ts'
import type { DiskGuard } from './disk-guard.ts'
import { assertSupported } from './dockerfile/features.ts'
import { dockerfileError, type Dockerfile } from './dockerfile/instructions.ts'
import { rewriteDockerfile, type Rewritten } from './dockerfile/rewrite.ts'
import { lineageOf, planBuild, sourcesOf } from './dockerfile/stages.ts'
import type { BuildPlan, Source, Stage } from './dockerfile/stages.ts'
import { EMPTY_DIRECTORY, StepFiles } from './dockerfile/step-files.ts'
import { finishConfig } from './image-config.ts'
import type { BuildRequest } from './interfaces.ts'
import { withTimeLimit } from '../../base/time-limit.ts'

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
    const { buildah } = this.#components
    const { storage } = buildah
    let plan = draft
    while (plan.isDraft) {
      await this.#resolveBases(plan)
      plan = this.#completePlan(plan)
    }
    const { version } = await buildah.installation()
    withTimeLimit('Dockerfile', () => assertSupported(plan, version))
    const bases = await this.#resolveBases(plan)
    warn(this.#request, this.#request.gate?.admitRunSteps(runSteps(plan)))
    this.#checkPlatforms(plan, bases)
    const rewritten = await this.#rewrite(plan, bases)
    const id = await this.#reuseOrBuild(plan, bases, rewritten)
    const layers = (await storage.images()).get(id)?.layers
    if (layers === undefined) {
      throw new SwarmError('STORAGE_CORRUPT', `build cache: image ${id} is missing`)
    }
    const { platforms, labels } = this.#request
    const stage = plan.stages.at(-1) as Stage
    const inherited = bases.get(lineageOf(stage)[0].base)?.platform ?? stage.platform
    const platform = platforms.length > 0 ? plan.platform : inherited
    const { origins } = rewritten
    const config = finishConfig(await storage.config(id), { stage, origins, platform, labels })
    return { platform, config, layers }
  }

  #rewrite(
    plan: BuildPlan,
    bases: Bases,
    linkTargets?: ReadonlyMap<string, string>,
  ): Promise<Rewritten> {
    const { context, workDirectory } = this.#components
    const contextFiles = {
      find: (path: string) => findFile(context, path),
      hash: (path: string) => this.#hashContext(path),
      match: (pattern: string) => matchFiles(context, pattern),
    }
    return rewriteDockerfile(plan, new StepFiles(contextFiles, bases, linkTargets), workDirectory)
  }

  #hashContext(path: string): Promise<string> {
    const result = this.#fileHashes.get(path) ?? hashFiles(this.#components.context, path)
    this.#fileHashes.set(path, result)
    return result
  }

  /** Plans again, with the settings of the base images. They may lead to further images. */
  #completePlan({ platform, host }: BuildPlan): BuildPlan {
    const { target, buildArgs } = this.#request
    return planBuild(this.#components.dockerfile, {
      target,
      buildArgs,
      platform,
      host,
      settingsOf: (reference, wanted) => this.#bases.find(reference, wanted)?.settings,
    })
  }

  async #resolveBases({ stages, isDraft }: BuildPlan): Promise<Bases> {
    const bases = new Map<Source, BaseImage>()
    for (const { source, instruction } of stages.flatMap(sourcesOf)) {
      const field = instruction.keyword
      if (source.type !== 'image' || (isDraft && field !== 'FROM')) continue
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
  async #reuseOrBuild(plan: BuildPlan, bases: Bases, rewritten: Rewritten): Promise<string> {
    const { buildah, cache, context } = this.#components
    const { usesCache, onOutput } = this.#request
    const inputs = hash('sha256', JSON.stringify([rewritten.text, context.archiveHash]))
    if (!usesCache) cache.forgetResults()
    const before = await buildah.storage.images()
    let result = cache.findResult(inputs)
    if (result !== undefined && before.has(result.id)) {
      onOutput(`Nothing has changed since an earlier build\n--> Using cache ${result.id}\n`)
    } else {
      const id = await this.#build(plan, bases, rewritten)
      result = { inputs, id, uses: [...new Set([...this.used, id])] }
    }
    for (const id of result.uses) this.used.add(id)
    if (!rewritten.hasDownloads) cache.addResult(result)
    return result.id
  }

  /** Runs Buildah, and does so again if a COPY step has replaced a link that it should follow. */
  async #build(plan: BuildPlan, bases: Bases, first: Rewritten): Promise<string> {
    const { storage } = this.#components.buildah
    const linkTargets = new Map<string, string>()
    for (let rewritten = first; ; rewritten = await this.#rewrite(plan, bases, linkTargets)) {
      const before = await storage.images()
      const steps = new Set<string>()
      const onStep = (image: string): void => {
        steps.add(image)
        this.used.add(image)
      }
      const id = await this.#runBuildah(plan, bases, rewritten, onStep)
      for (const image of (await storage.images()).keys()) if (!before.has(image)) onStep(image)
      const unchecked = [...rewritten.files.destinations].filter(([key]) => !linkTargets.has(key))
      const found = await checkDestinations(storage, steps, new Map(unchecked), (text) =>
        warn(this.#request, [text]),
      )
      if (found.size === 0) return id
      for (const [key, target] of found) linkTargets.set(key, target)
      this.#request.onOutput('Building again, because the destination of a COPY step is a link\n')
    }
  }

  async #runBuildah(
    plan: BuildPlan,
    bases: Bases,
    rewritten: Rewritten,
    onCacheHit: (id: string) => void,
  ): Promise<string> {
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
      generated: join(workDirectory, 'generated'),
      dockerfile: join(workDirectory, 'Dockerfile'),
      imageId: join(workDirectory, 'image-id'),
    }
    const { text, origins } = rewritten
    const { mounts: planned, processes } = rewritten.files
    await writeFile(files.dockerfile, text)
    await writeGenerated(files.generated, rewritten.files)
    this.usedCacheMounts ||= text.includes('type=cache')
    // Buildah does not label the context for the steps that mount it. Its parent is private.
    if (confinement.labels !== undefined && planned.size > 0) {
      await relabel(confinement.labels.files, [files.context, files.generated])
    }
    const security = await securityOptions(confinement, workDirectory)
    const log = new BuildLog({ plan, origins, bases, onOutput, onCacheHit })
    const { proxies } = plan
    try {
      await buildah.run(buildArguments(this.#request, plan.unusedArgs, files, security), {
        signal,
        hooks: new StepHooks({ planned, processes, directories: files, proxies, signal }),
        onLine: (line) => log.write(line),
        fileBytesMax: await guard.availableBytes(),
      })
    } catch (error) {
      throw isSwarmError(error, 'RUNTIME_FAILED')
        ? withTimeLimit('Dockerfile', () => log.explain(error))
        : error
    }
    log.finishStage()
    return (await readFile(files.imageId, 'utf8')).trim().replace('sha256:', '')
  }
}

async function writeGenerated(directory: string, { generated }: StepFiles): Promise<void> {
  await mkdir(join(directory, EMPTY_DIRECTORY), { recursive: true })
  for (const [name, { content, mode }] of generated) {
    const path = join(directory, name)
    await mkdir(dirname(path), { recursive: true })
    await writeFile(path, content)
    await chmod(path, mode)
  }
}
