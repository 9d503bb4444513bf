/** Builds images with Buildah. */
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { Lazy } from '../../base/lazy.ts'
import type { Builder, BuilderComponents } from './interfaces.ts'
import type { Feature, FeatureNode } from '../../daemon/feature.ts'

/** Unless something needs the room, the cache is kept for this long after a build or a start. */
const IDLE_MS = 24 * 3_600_000

export const builds: Feature<BuilderComponents> = {
  routes: [
    {
      areas: ['build'],
      load: async () => (await import('./routes.ts')).buildRoutes,
    },
  ],
  open(node) {
    const builder = openBuilder(node)
    return {
      components: { builder },
      buildCache: async () => (await import('./cache-routes.ts')).buildCacheUsage(builder),
      async pruneBuildCache(request) {
        const { pruneBuildCache } = await import('./cache-routes.ts')
        return (await pruneBuildCache({ ...node.api, builder }, request)).body
      },
    }
  },
}

/** Returns the directory of the build cache and of the builds in progress. */
export function buildDirectory(dataDirectory: string): string {
  return join(dataDirectory, 'build')
}

function openBuilder({ base, options, started, engine }: FeatureNode): Builder {
  const directory = buildDirectory(options.dataDirectory)
  const builder = new Lazy(async () => {
    const { NodeBuilder } = await import('./node-builder.ts')
    const { BuildImages } = await import('./build-images.ts')
    const { images: store, runtimes, diskSpace } = engine
    const images = new BuildImages(store.commands.components)
    return await NodeBuilder.open({ ...base, store, runtimes, images, diskSpace }, directory)
  })
  // The API server closes first, which cancels the builds.
  started.defer(async () => await (await builder.peek())?.settled())
  // If the previous daemon was killed during a build, opening the builder cleans up.
  const work = join(directory, 'work')
  if (existsSync(work) && readdirSync(work).length > 0) {
    builder.get().catch((error: unknown) => {
      base.log.warn({ err: error }, 'failed to clean up after an interrupted build')
    })
  }
  let lastBuildMs = base.clock.monotonicMs()
  engine.diskSpace.register('build cache', async ({ isUrgent }) => {
    const isIdle = base.clock.monotonicMs() - lastBuildMs >= IDLE_MS
    return (isUrgent || isIdle) && existsSync(directory) && (await builder.get()).reclaimCache()
  })
  return {
    async build(request) {
      lastBuildMs = base.clock.monotonicMs()
      return await (await builder.get()).build(request)
    },
    cacheRecords: async () => (existsSync(directory) ? (await builder.get()).cacheRecords() : []),
    pruneCache: async (pruning) =>
      existsSync(directory) ? (await builder.get()).pruneCache(pruning) : [],
  }
}
