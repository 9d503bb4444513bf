/** Exports and imports the images of bundles, and records which bundles were applied. */
import type { Feature } from '../../daemon/feature.ts'
import type { PackComponents } from './pack-routes.ts'

export const bundles: Feature<PackComponents> = {
  routes: [
    {
      areas: ['skein/bundles'],
      dryRunRoutes: ['POST /skein/bundles'],
      load: async () => (await import('./routes.ts')).bundleRoutes,
    },
    { areas: ['skein/packs'], load: async () => (await import('./pack-routes.ts')).packRoutes },
  ],
  open: ({ engine }) => ({ components: { imagePacks: () => engine.images.packs.get() } }),
}
