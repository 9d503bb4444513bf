/** Records the bundles that were applied to the swarm. */
import type { Feature } from '../../daemon/feature.ts'

export const bundles: Feature = {
  routes: [
    {
      areas: ['skein/bundles'],
      load: async () => (await import('./routes.ts')).bundleRoutes,
    },
  ],
}
