/** Loads the builder on first use, so that a node that never builds does not pay for it. */
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Clock } from '../base/clock.ts'
import type { Logger } from '../base/log.ts'
import type { ImageStore } from '../image/image-store.ts'
import type { NodeBuilder } from './node-builder.ts'
import type {
  BuildRequest,
  Builder,
  BuiltImage,
  CachePruning,
  CacheRecord,
} from '../api/build/ports.ts'

interface LazyComponents {
  readonly clock: Clock
  readonly log: Logger
  readonly store: ImageStore
}

/** Returns the directory of the build cache and of the builds in progress. */
export function buildDirectory(dataDirectory: string): string {
  return join(dataDirectory, 'build')
}

export class LazyBuilder implements Builder, AsyncDisposable {
  readonly #components: LazyComponents
  readonly #directory: string
  #builder: Promise<NodeBuilder> | undefined

  /** If the previous daemon was killed during a build, starts cleaning up in the background. */
  constructor(components: LazyComponents, dataDirectory: string) {
    this.#components = components
    this.#directory = buildDirectory(dataDirectory)
    const work = join(this.#directory, 'work')
    if (!existsSync(work) || readdirSync(work).length === 0) return
    this.#load().catch((error: unknown) => {
      components.log.warn({ err: error }, 'failed to clean up after an interrupted build')
    })
  }

  async build(request: BuildRequest): Promise<BuiltImage> {
    return await (await this.#load()).build(request)
  }

  async cacheRecords(): Promise<readonly CacheRecord[]> {
    return existsSync(this.#directory) ? await (await this.#load()).cacheRecords() : []
  }

  async pruneCache(pruning: CachePruning): Promise<readonly CacheRecord[]> {
    return existsSync(this.#directory) ? await (await this.#load()).pruneCache(pruning) : []
  }

  /** The API server must be closed first, which cancels the builds. */
  async [Symbol.asyncDispose](): Promise<void> {
    const [loaded] = await Promise.allSettled([this.#builder])
    if (loaded.status === 'fulfilled') await loaded.value?.settled()
  }

  #load(): Promise<NodeBuilder> {
    this.#builder ??= this.#open().catch((error: unknown) => {
      this.#builder = undefined
      throw error
    })
    return this.#builder
  }

  async #open(): Promise<NodeBuilder> {
    const { NodeBuilder } = await import('./node-builder.ts')
    const { BuildImages } = await import('../image/build-images.ts')
    const images = new BuildImages(this.#components.store.commands.components)
    return await NodeBuilder.open({ ...this.#components, images }, this.#directory)
  }
}
