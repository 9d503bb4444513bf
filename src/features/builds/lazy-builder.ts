/** Loads the builder on first use, so that a node that never builds does not pay for it. */
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { Lazy } from '../../base/lazy.ts'
import type { Logger } from '../../base/log.ts'
import type { ImageStore } from '../../image/image-store.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { NodeBuilder } from './node-builder.ts'
import type { BuildRequest, Builder, BuiltImage, CachePruning, CacheRecord } from './interfaces.ts'

interface LazyComponents {
  readonly clock: Clock
  readonly log: Logger
  readonly store: ImageStore
  readonly runtimes?: Pick<Runtimes, 'builtin' | 'defaultSandbox'>
}

/** Returns the directory of the build cache and of the builds in progress. */
export function buildDirectory(dataDirectory: string): string {
  return join(dataDirectory, 'build')
}

export class LazyBuilder implements Builder, AsyncDisposable {
  readonly #components: LazyComponents
  readonly #directory: string
  readonly #builder = new Lazy(() => this.#open())

  /** If the previous daemon was killed during a build, starts cleaning up in the background. */
  constructor(components: LazyComponents, dataDirectory: string) {
    this.#components = components
    this.#directory = buildDirectory(dataDirectory)
    const work = join(this.#directory, 'work')
    if (!existsSync(work) || readdirSync(work).length === 0) return
    this.#builder.get().catch((error: unknown) => {
      components.log.warn({ err: error }, 'failed to clean up after an interrupted build')
    })
  }

  async build(request: BuildRequest): Promise<BuiltImage> {
    return await (await this.#builder.get()).build(request)
  }

  async cacheRecords(): Promise<readonly CacheRecord[]> {
    return existsSync(this.#directory) ? await (await this.#builder.get()).cacheRecords() : []
  }

  async pruneCache(pruning: CachePruning): Promise<readonly CacheRecord[]> {
    return existsSync(this.#directory) ? await (await this.#builder.get()).pruneCache(pruning) : []
  }

  /** The API server must be closed first, which cancels the builds. */
  async [Symbol.asyncDispose](): Promise<void> {
    await (await this.#builder.peek())?.settled()
  }

  async #open(): Promise<NodeBuilder> {
    const { NodeBuilder } = await import('./node-builder.ts')
    const { BuildImages } = await import('./build-images.ts')
    const images = new BuildImages(this.#components.store.commands.components)
    return await NodeBuilder.open({ ...this.#components, images }, this.#directory)
  }
}
