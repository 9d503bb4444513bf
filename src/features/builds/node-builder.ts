/**
 * Builds images on this node with Buildah.
 *
 * Invariants: contexts are received concurrently, but only one build or prune uses Buildah's
 * storage at a time, so whatever is left there afterwards can be removed. Each build has a
 * directory under `work/` until it has cleaned up, so a new daemon notices an interrupted one.
 */
import { mkdir, mkdtemp } from 'node:fs/promises'
import { join } from 'node:path'
import { SwarmError, errorText, isSwarmError, isDiskFullError } from '../../base/errors.ts'
import { Semaphore } from '../../base/semaphore.ts'
import type { PlainImage } from './build-images.ts'
import { isWasmArchitecture } from '../../formats/wasm-platform.ts'
import {
  formatPlatform,
  hostPlatform,
  parsePlatform,
  type Platform,
} from '../../image/oci/platform.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { ImageSources } from './base-images.ts'
import { BuildCache } from './build-cache.ts'
import { CONTEXT_BYTES_MAX, unpackContext, type BuildContext } from './build-context.ts'
import { Build } from './build.ts'
import { Buildah } from './buildah/buildah.ts'
import { DiskGuard, diskFull } from './disk-guard.ts'
import { assertSupported } from './dockerfile/features.ts'
import { parseDockerfile, type Dockerfile } from './dockerfile/instructions.ts'
import { planBuild, type BuildPlan } from './dockerfile/stages.ts'
import type { BuildRequest, Builder, BuiltImage, CachePruning, CacheRecord } from './interfaces.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { cleanUp, type CleanUpComponents } from '../../host/clean-ups.ts'
import { listDirectory } from '../../base/json-file.ts'
import { withTimeLimit } from '../../base/time-limit.ts'
import type { Reclaimer } from '../../host/reclaimer.ts'

/** @limit images Builds on one node that are running, waiting or receiving their context. */
const BUILDS_MAX = 32

interface BuilderComponents extends ClockAndLog, CleanUpComponents, ImageSources {
  readonly diskSpace: Pick<Reclaimer, 'reclaim' | 'retryIfFull'>
  readonly runtimes?: Pick<Runtimes, 'builtin' | 'defaultSandbox'>
}

/** A build whose context has arrived. */
interface Job {
  readonly request: BuildRequest
  readonly context: BuildContext
  readonly dockerfile: Dockerfile
  readonly workDirectory: string
  /** One for each platform. */
  readonly plans: readonly BuildPlan[]
}

export class NodeBuilder implements Builder {
  readonly #components: BuilderComponents
  readonly #buildah: Buildah
  readonly #cache: BuildCache
  readonly #storageLock = new Semaphore(1)
  readonly #builds = new Set<Promise<BuiltImage>>()
  #isStorageBusy = false

  private constructor(components: BuilderComponents, buildah: Buildah, cache: BuildCache) {
    this.#components = components
    this.#buildah = buildah
    this.#cache = cache
  }

  /** Opens the builder's directory, and cleans up after any build that was interrupted. */
  static async open(components: BuilderComponents, directory: string): Promise<NodeBuilder> {
    const buildah = await Buildah.open(directory)
    const cache = await BuildCache.open(components, buildah)
    const builder = new NodeBuilder(components, buildah, cache)
    await builder.#tidy(async () => {
      await buildah.cleanUp()
      await cache.removeUnsynced()
      await buildah.storage.verify()
    })
    const work = join(directory, 'work')
    for (const name of await listDirectory(work)) await cleanUp(components, join(work, name))
    return builder
  }

  async build(request: BuildRequest): Promise<BuiltImage> {
    if (this.#builds.size >= BUILDS_MAX) {
      const message = `build: ${BUILDS_MAX} builds are already in progress; try again later`
      throw new SwarmError('RESOURCE_EXHAUSTED', message)
    }
    const build = this.#receiveAndBuild(request)
    this.#builds.add(build)
    try {
      return await build
    } catch (error) {
      request.signal.throwIfAborted()
      throw isDiskFullError(error) ? diskFull() : error
    } finally {
      this.#builds.delete(build)
    }
  }

  cacheRecords(): Promise<readonly CacheRecord[]> {
    return this.#cache.records()
  }

  pruneCache(pruning: CachePruning): Promise<readonly CacheRecord[]> {
    return this.#storageLock.run(pruning.signal, () => this.#cache.prune(pruning))
  }

  /** Empties the cache, unless a build is using it. Returns whether it had any records. */
  async reclaimCache(): Promise<boolean> {
    if (!this.#storageLock.hasFreeSlot) return false
    const { signal } = new AbortController()
    return (await this.pruneCache({ matches: () => true, keepBytes: 0, signal })).length > 0
  }

  /** Resolves when the builds in progress have ended and cleaned up. */
  async settled(): Promise<void> {
    await Promise.allSettled(this.#builds)
    await this.#cache.settled()
  }

  async #receiveAndBuild(request: BuildRequest): Promise<BuiltImage> {
    const { signal, dockerfile, target, buildArgs } = request
    const host = hostPlatform()
    const platforms = parsePlatforms(request.platforms, host)
    this.#components.images.validateNames(request.tags)
    const { version } = await this.#buildah.installation()
    const parent = join(this.#buildah.directory, 'work')
    await mkdir(parent, { recursive: true })
    const workDirectory = await mkdtemp(`${parent}/`)
    try {
      const { diskSpace } = this.#components
      const options = { dockerfile, signal, diskSpace, bytesMax: CONTEXT_BYTES_MAX }
      const context = await unpackContext(request.context, join(workDirectory, 'context'), options)
      const parsed = withTimeLimit('Dockerfile', () => parseDockerfile(context.dockerfile))
      const plans = platforms.map((platform) =>
        planBuild(parsed, { target, buildArgs, platform, host }),
      )
      withTimeLimit('Dockerfile', () => plans.forEach((plan) => assertSupported(plan, version)))
      const sandbox = this.#components.runtimes?.defaultSandbox
      if (sandbox !== undefined && plans.some(runsPrograms)) {
        const reason = `builds do not use this node's default runtime, "${sandbox}"`
        request.onOutput(`[Warning] RUN steps use an ordinary container: ${reason}\n`)
      }
      if (this.#isStorageBusy)
        request.onOutput('Waiting for another build on this node to finish\n')
      const job = { request, context, dockerfile: parsed, workDirectory, plans }
      const run = (): Promise<BuiltImage> => this.#storageLock.run(signal, () => this.#run(job))
      return await diskSpace.retryIfFull(run, signal)
    } finally {
      await cleanUp(this.#components, workDirectory)
    }
  }

  async #run({ request, plans, ...job }: Job): Promise<BuiltImage> {
    const [buildah, cache] = [this.#buildah, this.#cache]
    await using guard = await DiskGuard.start(this.#components.clock, buildah.directory)
    const signal = AbortSignal.any([request.signal, guard.signal])
    const { confinement = {} } = this.#components.runtimes?.builtin.capabilities.security ?? {}
    const components = { ...this.#components, ...job, buildah, cache, guard, confinement }
    const build = new Build(components, { ...request, signal })
    this.#isStorageBusy = true
    try {
      const variants: PlainImage[] = []
      for (const plan of plans) {
        if (plans.length > 1) request.onOutput(`Building for ${formatPlatform(plan.platform)}\n`)
        variants.push(await build.run(plan))
      }
      return await this.#components.images.add(variants, request)
    } catch (error) {
      throw await this.#onFailure(guard.signal.aborted ? guard.signal.reason : error)
    } finally {
      await this.#tidy(async () => {
        await buildah.cleanUp()
        await cache.recordUse(build.used, build.usedCacheMounts)
      })
      this.#isStorageBusy = false
    }
  }

  /** Clears the cache if it is damaged or has filled the disk. Returns the error to report. */
  async #onFailure(error: unknown): Promise<unknown> {
    const isDamaged = isSwarmError(error, 'STORAGE_CORRUPT')
    if (isDamaged || isDiskFullError(error)) await this.#cache.clear()
    if (!isDamaged) return error
    const message = `build: ${errorText(error)}; the build cache has been cleared, so try again`
    return new SwarmError('STORAGE_CORRUPT', message)
  }

  /** Runs `cleanUp`, and falls back to clearing the cache, which works even without Buildah. */
  async #tidy(work: () => Promise<void>): Promise<void> {
    try {
      await work()
    } catch (error) {
      this.#components.log.warn({ err: error }, 'cleanup failed; clearing the build cache')
      await this.#cache.clear()
    }
  }
}

/** @throws INVALID_ARGUMENT */
function parsePlatforms(names: readonly string[], host: Platform): readonly Platform[] {
  const platforms = new Map(names.map(parsePlatform).map((entry) => [formatPlatform(entry), entry]))
  for (const [name, { os, architecture }] of platforms) {
    if (os === 'linux' || isWasmArchitecture(architecture)) continue
    throw new SwarmError(
      'INVALID_ARGUMENT',
      `platform "${name}": only Linux and WebAssembly images can be built`,
    )
  }
  return platforms.size === 0 ? [host] : [...platforms.values()]
}

function runsPrograms({ stages }: BuildPlan): boolean {
  return stages.some(({ steps }) => steps.some(({ instruction }) => instruction.keyword === 'RUN'))
}
