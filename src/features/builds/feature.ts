/** Builds images with Buildah. */
import { LazyBuilder } from './lazy-builder.ts'
import type { BuilderComponents } from './interfaces.ts'
import type { Feature } from '../../daemon/feature.ts'

export const builds: Feature<BuilderComponents> = {
  routes: [
    {
      areas: ['build'],
      load: async () => (await import('./routes.ts')).buildRoutes,
    },
  ],
  open({ base, options, started, api, engine: { images, runtimes } }) {
    const builder = started.use(
      new LazyBuilder({ ...base, store: images, runtimes }, options.dataDirectory),
    )
    return {
      components: { builder },
      buildCache: async () =>
        (await import('./cache-routes.ts')).buildCacheUsage({ ...api, builder }),
    }
  },
}
